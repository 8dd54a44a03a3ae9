-- Builds the globals that scripts see, and the function that runs a script. This file keeps Lua's
-- original globals, to which interpreter.rs has added `fail`, `recover` and `script_line`.
--
-- The hook that enforces the time limit runs only between Lua's instructions. So no function in C
-- may loop for longer than it takes to walk the memory of a script.

local select, type, tonumber = select, type, tonumber
local find, gsub, sub = string.find, string.gsub, string.sub
local insert, remove, sort = table.insert, table.remove, table.sort

-- Most items that `table.insert` and `table.remove` move. No longer array fits into a script's
-- memory, but a sparse table can have any length.
local MAX_MOVED = 2 ^ 23
-- Longest code for `loadstring`. Lua's compiler cannot be interrupted.
local MAX_LOADED_BYTES = 2 ^ 16
-- Larger indexes overflow the arithmetic of Lua's C code.
local MAX_INDEX = 2 ^ 30

local visible = {
  _VERSION = _VERSION, assert = assert, error = error, gcinfo = gcinfo,
  getmetatable = getmetatable, ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal,
  select = select, tonumber = tonumber, tostring = tostring, type = type,
}

-- Scripts reach a shared table only through an empty proxy. This maps each proxy to its table.
local shared = {}

local function refuse()
  fail("Attempt to modify a readonly table")
end

local function read_only(contents)
  local proxy = {}
  shared[proxy] = contents
  return setmetatable(proxy, { __index = contents, __newindex = refuse, __metatable = proxy })
end

function visible.rawset(...)
  return shared[...] and refuse() or rawset(...)
end

function visible.setmetatable(...)
  return shared[...] and refuse() or setmetatable(...)
end

function visible.rawget(source, ...)
  return rawget(shared[source] or source, ...)
end

-- An error names the line of the function's caller, which may be a wrapper in this file. This
-- names the script's line instead, if it is known.
local function caught(failure, line)
  failure = recover(failure)
  if type(failure) ~= "string" then return failure end
  return (gsub(failure, "^library:%d+: ", line and "user_script:" .. line .. ": " or ""))
end

-- As in Redis, `pcall` returns the error of a command as a string.
local function after_pcall(ok, ...)
  if ok then return true, ... end
  local failure = caught((...))
  return false, type(failure) == "table" and type(failure.err) == "string" and failure.err or failure
end

function visible.pcall(...)
  return after_pcall(pcall(...))
end

-- The handler runs after the stack has been unwound. Lua would call it with the hook switched off
-- if the hook has raised the error.
local function after_xpcall(handler, ok, ...)
  if ok then return true, ... end
  return false, (select(2, visible.pcall(handler, caught((...)))))
end

function visible.xpcall(body, handler)
  return after_xpcall(handler, pcall(body))
end

function visible.loadstring(code, name)
  if string.byte(code) == 27 then return nil, "attempt to load a binary chunk" end
  if string.len(code) > MAX_LOADED_BYTES then return nil, "the chunk is too long" end
  local loaded, failure = loadstring(code, name)
  return loaded, recover(failure)
end

-- The other options would change the collector for later scripts.
function visible.collectgarbage(option)
  if option == nil or option == "collect" or option == "count" or option == "step" then
    return collectgarbage(option)
  end
  return 0
end

local function index(number)
  number = tonumber(number) or 1
  return -MAX_INDEX < number and number < MAX_INDEX and number or fail("index out of range")
end

function visible.unpack(list, first, last)
  if first == nil and last == nil then return unpack(list) end
  index(first)
  index(last or #list)
  return unpack(list, first, last)
end

local function check_move(list, position)
  if type(list) == "table" and #list - index(position) > MAX_MOVED then
    fail("too many items to move")
  end
end

function table.insert(list, ...)
  if shared[list] then refuse() end
  if select("#", ...) > 1 then check_move(list, (...)) end
  return insert(list, ...)
end

function table.remove(list, position)
  if position then check_move(list, position) end
  return remove(list, position)
end

-- These loops call a function in Lua for each item, even if the script passes one in C.
local function hooked(callback)
  return type(callback) == "function" and function(a, b) return callback(a, b) end or callback
end

function table.sort(list, is_less)
  sort(list, is_less == nil and function(a, b) return a < b end or hooked(is_less))
end

local foreach, foreachi = table.foreach, table.foreachi
function table.foreach(list, callback) return foreach(list, hooked(callback)) end
function table.foreachi(list, callback) return foreachi(list, hooked(callback)) end

-- Returns a function that passes the next match to `visit`: its two ends, then its captures.
local function matches(text, pattern, visit)
  local from, limit = 1, string.len(text) + 1
  local function advance(first, last, ...)
    if not first then return end
    from = (last < first and first or last) + 1
    if ... then return visit(first, last, ...) end
    return visit(first, last, sub(text, first, last))
  end
  return function()
    if from <= limit then return advance(find(text, pattern, from)) end
  end
end

function string.gmatch(text, pattern)
  if sub(pattern, 1, 1) == "^" then pattern = "%" .. pattern end
  return matches(text, pattern, function(_, _, ...) return ... end)
end
string.gfind = string.gmatch

function string.gsub(text, pattern, with, most)
  local kind = type(with)
  if kind ~= "function" and kind ~= "table" then return gsub(text, pattern, with, most) end
  local parts, copied, count = {}, 0, 0
  local replace_next = matches(text, pattern, function(first, last, ...)
    local value
    if kind == "table" then value = with[...] else value = with(...) end
    if type(value) == "string" or type(value) == "number" then
      parts[#parts + 1], copied = sub(text, copied + 1, first - 1) .. value, last
    elseif value then
      fail("invalid replacement value (a " .. type(value) .. ")")
    end
    return true
  end)
  most = math.min(most or math.huge, sub(pattern, 1, 1) == "^" and 1 or math.huge)
  while count + 1 <= most and replace_next() do count = count + 1 end
  return table.concat(parts) .. sub(text, copied + 1), count
end

for _, name in ipairs { "bit", "cjson", "cmsgpack", "math", "redis", "string", "struct", "table" } do
  visible[name] = read_only(_G[name])
end
getmetatable("").__metatable = read_only { __index = visible.string }
visible._G = read_only(setmetatable(visible, {
  __index = function(_, name)
    fail("Script attempted to access nonexistent global variable '" .. name .. "'")
  end,
}))

local failed_line

local function note_line(failure)
  failed_line = script_line()
  return failure
end

-- Returns the script's result, or its error as a table and the line of the error.
local function run(script, keys, arguments, call, protected_call)
  visible.KEYS, visible.ARGV, redis.call, redis.pcall = keys, arguments, call, protected_call
  failed_line = nil
  local ok, result = xpcall(script, note_line)
  visible.KEYS, visible.ARGV = false, false
  if ok then return result end
  result = caught(result, failed_line)
  if type(result) ~= "table" then return { err = "ERR " .. tostring(result) }, failed_line end
  local text = rawget(result, "err")
  return { err = type(text) == "string" and text or "ERR unknown error" }, failed_line
end

return run, visible._G
