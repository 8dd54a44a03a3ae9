//! The bounds, the sandbox and the cache. `tests/server/scripts.rs` compares replies with Redis.

use std::time::Duration;

use outlive_pair::{Moment, Service};

use super::budget::Bounds;
use super::cache::{Digest, MAX_CODE_BYTES, MAX_SCRIPTS};
use super::states::MAX_KEPT_BYTES;
use crate::{Kv, request};

fn bounded(time_ms: u64, memory_bytes: usize) -> Kv {
    let (kv, time) = (Kv::default(), Duration::from_millis(time_ms));
    kv.local()
        .scripts
        .with(|cache, _| cache.bounds = Bounds { time, memory_bytes });
    kv
}

/// Has enough time on any machine.
fn patient() -> Kv {
    bounded(600_000, Bounds::default().memory_bytes)
}

fn ask(kv: &mut Kv, words: &[&str]) -> String {
    let reply = kv.apply(&request::encode(words), Moment { unix_ms: 1 });
    String::from_utf8_lossy(&reply).into_owned()
}

#[track_caller]
fn check(kv: &mut Kv, script: &str, expected: &str) {
    let reply = ask(kv, &["EVAL", script, "0"]);
    assert!(reply.contains(expected), "{script}: {reply:.300}");
}

fn is_known(kv: &mut Kv, script: &str) -> bool {
    let digest = Digest::of(script.as_bytes()).as_ref().escape_ascii().to_string();
    ask(kv, &["SCRIPT", "EXISTS", &digest]) == "*1\r\n:1\r\n"
}

/// A table `t` with 30 entries whose length is 2²⁹.
fn sparse() -> String {
    let entries: Vec<_> = (0..30).map(|power| format!("[{}]=1", 1 << power)).collect();
    format!("local t = {{{}}}", entries.join(","))
}

#[test]
fn no_script_outlasts_its_time() {
    let mut kv = bounded(30, usize::MAX / 4);
    for script in [
        "spin()",
        "while true do pcall(spin) end",
        "pcall(spin) return 1",
        "while true do xpcall(spin, spin) end",
        "xpcall(error, spin)",
        "local function f() pcall(f) return f() end f()",
        "pcall(error, setmetatable({}, {__index = spin}))",
        "loadstring('while true do end')()",
        "while true do redis.pcall('get', 'key') end",
        "pcall(string.find, ('a'):rep(100), ('a*'):rep(50) .. 'b')",
        "('a'):rep(100):match(('a-'):rep(50) .. 'b')",
        "('a'):rep(100):gmatch(('a?'):rep(90) .. 'b')()",
        "('('):rep(1e6):gsub('%b()', '')",
        "('a'):gsub('a', spin)",
        "while true do (''):rep(2 ^ 31 - 1) end",
        "table.sort({1, 2}, spin)",
        &format!("{} table.foreachi(t, redis.debug)", sparse()),
        "local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)",
        "local t = {} for i = 1, 60 do t[i] = t end cmsgpack.pack(t)",
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
    ] {
        let script = format!("local function spin() while true do end end; {script}");
        check(&mut kv, &script, "-ERR the script ran for more than 30ms");
        assert!(is_known(&mut kv, &script));
    }
}

#[test]
fn a_script_that_writes_much_gets_more_time() {
    let (script, value) = (
        "redis.call('set', 'key', ARGV[1]) while true do end",
        "x".repeat(1 << 20),
    );
    let reply = ask(&mut bounded(1000, 16 << 20), &["EVAL", script, "0", &value]);
    assert!(reply.contains("ran for more than 2s"), "{reply}");
}

#[test]
fn no_script_exceeds_its_memory() {
    let mut kv = bounded(600_000, 1 << 20);
    ask(&mut kv, &["SET", "long", &"x".repeat(2 << 20)]);
    for script in [
        "while true do s = s .. s end",
        "while true do t = {t} end",
        "pcall(function() while true do s = s .. s end end)",
        "xpcall(function() while true do t = {t} end end, tostring)",
        "while true do t = {t, pcall(redis.call, 'time')} end",
        "local function f() t = {t, cmsgpack.unpack(s:sub(1, 900))} f() end f()",
        "pcall(string.rep, s, 2 ^ 60)",
        "table.concat(t)",
        "s:gsub('.', s)",
        "cjson.encode(t)",
        "cjson.encode_sparse_array(false, 0) cjson.encode({[2 ^ 30] = 1})",
        "cjson.decode('[' .. ('[],'):rep(5e4) .. '1]')",
        "cmsgpack.pack(t)",
        r"cmsgpack.unpack('\221\255\255\255\255' .. ('\144'):rep(1e5))",
        "struct.pack(('s'):rep(#t), unpack(t))",
        "redis.pcall('get', 'long')",
        "redis.pcall('rpush', unpack(t))",
    ] {
        let script = format!("local s, t = ('x'):rep(1e5), {{}} for i = 1, 99 do t[i] = s end {script}");
        check(&mut kv, &script, "-ERR the script needed more than 1048576 bytes");
        assert_eq!(kv.local().scripts.heap_bytes(), 0);
    }
    check(
        &mut kv,
        "for i = 1, 1000 do local garbage = ('x'):rep(1e4) .. i end return 1",
        ":1",
    );
}

#[test]
fn a_reply_is_bounded_and_garbage_is_freed() {
    let mut kv = patient();
    let script = "local t = {('x'):rep(2 ^ 20)} for i = 2, 65 do t[i] = t[1] end return t";
    check(&mut kv, script, "-ERR the script returned more than");
    check(&mut kv, "KEYS[1] = ('x'):rep(1e7) return #KEYS[1]", ":10000000");
    assert!(kv.local().scripts.heap_bytes() < 1 << 20);
}

/// Keys with one hash come out of a table in an order that depends only on that of their insertion.
#[test]
fn strings_that_differ_in_any_byte_have_different_hashes() {
    let script = "local function order(first) \
            local jobs, numbers = {}, {} \
            for n = 10, 73 do jobs[first .. n .. ('x'):rep(1000)] = n end \
            for _, n in pairs(jobs) do numbers[#numbers + 1] = n end \
            return table.concat(numbers) \
        end \
        return order('a') == order('b') and 'alike' or 'different'";
    check(&mut patient(), script, "different");
}

/// A test's thread has the 2 MiB of stack that a member's threads have.
#[test]
fn recursion_and_extreme_arguments_are_errors() {
    let mut kv = patient();
    for (script, expected) in [
        ("local function f() f() end f()", "stack overflow"),
        ("local function f() ('a'):gsub('a', f) end f()", "stack overflow"),
        (
            "local function f() table.sort({1, 2}, f) end f()",
            "stack overflow",
        ),
        ("assert(loadstring(('('):rep(1e4)))", "too many syntax levels"),
        ("assert(loadstring((' '):rep(1e5)))", "too long"),
        (
            "string.find(('a'):rep(1e5), ('a?'):rep(1e5))",
            "pattern too complex",
        ),
        (
            "cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e5))",
            "too many nested",
        ),
        (
            "local t = {} t.t = t cjson.encode_max_depth(1e9) cjson.encode(t)",
            "excessive nesting",
        ),
        (r"cmsgpack.unpack(('\145'):rep(1e5))", "Too many nested"),
        ("cmsgpack.unpack(('1'):rep(1e5))", "too many results"),
        ("local t = {} t.map = {t} return t", "reached lua stack limit"),
        ("unpack({}, 0, 2 ^ 31 - 1)", "out of range"),
        ("unpack({}, 1, 1e6)", "too many results"),
        ("table.insert({}, -2 ^ 29, 1)", "too many items"),
        (&format!("{} table.remove(t, 1)", sparse()), "too many items"),
        ("return bit.tohex(255, -2 ^ 31)", "000000FF"),
        ("struct.unpack('c99999999999', '')", "overflow"),
        ("struct.unpack('!d', '', 2 ^ 62)", "too short"),
        (
            "error(setmetatable({}, {__index = error, __tostring = error}))",
            "-ERR unknown error",
        ),
    ] {
        // Each runs near the end of Lua's own limit on the C stack.
        let deep = "local function deep(n, r) if n == 0 then return body() end
            table.sort({1, 2}, function() r = deep(n - 1) end) return r end return deep(180)";
        check(
            &mut kv,
            &format!("local function body() {script} end {deep}"),
            expected,
        );
    }
}

#[test]
fn scripts_reach_no_files_processes_or_bytecode() {
    let mut kv = patient();
    let names = "io os package require module debug dofile loadfile load print getfenv setfenv newproxy coroutine recover";
    for name in names.split(' ') {
        check(&mut kv, &format!("return {name}"), "nonexistent global");
        check(
            &mut kv,
            &format!("return loadstring('return {name}')()"),
            "nonexistent global",
        );
    }
    check(
        &mut kv,
        "assert(loadstring(string.dump(function() end)))",
        "binary chunk",
    );
    check(&mut kv, "\x1bLuaQ", "binary chunk");
    check(
        &mut kv,
        "redis.call('outlive.exec', 0, 3, 'eval', '', 0)",
        "Unknown Redis command",
    );
}

#[test]
fn no_script_affects_a_later_one() {
    let mut kv = patient();
    let tables = "_G redis string table math bit struct cjson cmsgpack getmetatable(_G) getmetatable('') \
        getmetatable('').__index rawget(_G,'string')";
    for table in tables.split(' ') {
        for write in [
            "t.len = 1",
            "rawset(t, 1, 1)",
            "table.insert(t, 1)",
            "setmetatable(t, nil)",
        ] {
            check(&mut kv, &format!("local t = {table} {write}"), "readonly table");
        }
    }
    let settings = "cjson.encode_number_precision(1) redis.setresp(3) math.randomseed(1) \
        redis.call('select', 1) redis.call('set', 'key', 1) ARGV[1] = 1 collectgarbage('stop') return 1";
    for unchanged in [
        "return cjson.encode(123) == '123' and redis.call('get', 'key') == false and #ARGV == 0",
        "local first = math.random() math.randomseed(1) return first ~= math.random()",
        "for i = 1, 300 do local garbage = ('x'):rep(1e4) .. i end return gcinfo() < 2000",
    ] {
        check(&mut kv, settings, ":1\r\n");
        check(&mut kv, unchanged, ":1\r\n");
    }
}

#[test]
fn the_cache_is_bounded_and_keeps_loaded_and_recent_scripts() {
    let mut kv = patient();
    ask(&mut kv, &["SCRIPT", "LOAD", "return 'loaded'"]);
    for number in 0..MAX_SCRIPTS {
        check(&mut kv, &format!("return {number}"), &format!(":{number}\r\n"));
        if number == 100 {
            check(&mut kv, "return 0", ":0");
        }
    }
    assert_eq!(kv.local().scripts.count(), MAX_SCRIPTS);
    assert!(is_known(&mut kv, "return 0") && !is_known(&mut kv, "return 1"));
    for number in 0..5 {
        check(
            &mut kv,
            &format!("return {number} --{}", "x".repeat(MAX_CODE_BYTES / 4)),
            ":",
        );
    }
    assert_eq!(kv.local().scripts.count(), 4);
    assert!(is_known(&mut kv, "return 'loaded'"));
}

#[test]
fn a_script_is_known_on_every_thread_and_a_state_ends_with_its_thread() {
    let mut kv = patient();
    let loaded = ask(&mut kv, &["SCRIPT", "LOAD", "return 7"]);
    let one_bytes = kv.local().scripts.heap_bytes();
    let other = std::thread::spawn(move || {
        assert_eq!(ask(&mut kv, &["EVALSHA", &loaded[5..45], "0"]), ":7\r\n");
        assert!(kv.local().scripts.heap_bytes() > one_bytes);
        ask(&mut kv, &["SCRIPT", "FLUSH"]);
        check(&mut kv, "return 8", ":8");
        kv
    });
    let mut kv = other.join().expect("the thread ends");
    assert_eq!(kv.local().scripts.heap_bytes(), one_bytes);
    assert!(!is_known(&mut kv, "return 7"));
}

#[test]
fn compiled_code_is_bounded() {
    for (scripts, bytes) in [(2 * MAX_SCRIPTS, 0), (16, MAX_KEPT_BYTES / 16)] {
        let mut kv = patient();
        assert!((0..scripts).any(|number| {
            let script = format!("return '{number}{}'", "x".repeat(bytes));
            ask(&mut kv, &["SCRIPT", "LOAD", &script]);
            kv.local().scripts.heap_bytes() == 0
        }));
    }
}

#[test]
fn the_service_keeps_its_auto_traits_and_begins_without_lua() {
    fn kept<T: Send + Sync + Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe>(_: &T) {}
    let mut kv = Kv::default();
    kept(&kv);
    assert!(!is_known(&mut kv, "return 1"));
    assert_eq!(kv.local().scripts.heap_bytes(), 0);
}
