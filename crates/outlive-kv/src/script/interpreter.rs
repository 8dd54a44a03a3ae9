//! One Lua state, in which scripts run in turn. `sandbox.lua` decides what they see.

use std::cell::RefCell;
use std::collections::HashMap;

use mlua::chunk::ChunkMode;
use mlua::{
    Error, Function, HookTriggers, Lua, LuaOptions, LuaString, MultiValue, RegistryKey, Result, StdLib,
    Value, VmState,
};

use super::budget::{Bounds, Budget};
use super::cache::{Digest, MAX_SCRIPTS};
use super::calls::Caller;
use super::native::{Choices, Native, SOURCE, define, enter, running, script_line};
use super::{bit, json, math, msgpack, redis, replies, strings, structs};
use crate::commands::{Args, Outcome};
use crate::error::CommandError;
use crate::memory::Share;
use crate::reply::Reply;

/// Instructions between two readings of the clock. They are few, because one instruction can copy
/// megabytes.
const CHECK_INSTRUCTIONS: u32 = 100;
/// A run that leaves this much more garbage is followed by a full collection. Lua itself would keep
/// it until later scripts have allocated as much again.
const MAX_GARBAGE_BYTES: usize = 4 << 20;

pub(super) struct Interpreter {
    /// In Lua's registry, because `mlua` has only 8,000 handles, which long commands need.
    compiled: HashMap<Digest, RegistryKey>,
    /// The function that `sandbox.lua` returns.
    runner: Function,
    lua: Lua,
    /// A stopped script leaves its memory behind, and perhaps an interrupted call into `mlua`.
    was_stopped: bool,
}

impl Interpreter {
    pub(super) fn new() -> Self {
        Self::try_new().expect("the sandbox does not depend on any input")
    }

    fn try_new() -> Result<Self> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::new())?;
        let globals = lua.globals();
        strings::replace_in(&lua, &globals.get("string")?)?;
        math::replace_in(&lua, &globals.get("math")?)?;
        globals.set("bit", bit::library(&lua)?)?;
        globals.set("cjson", json::library(&lua)?)?;
        globals.set("cmsgpack", msgpack::library(&lua)?)?;
        globals.set("redis", redis::library(&lua)?)?;
        globals.set("struct", structs::library(&lua)?)?;
        define(&lua, &globals, "recover", recover)?;
        define(&lua, &globals, "script_line", |call| Ok(script_line(call.lua)))?;
        define(&lua, &globals, "fail", |call| {
            Err::<(), _>(Error::runtime(call.arg(1).to_string()?))
        })?;
        let (runner, visible) = lua
            .load(include_str!("sandbox.lua"))
            .set_name("=library")
            .call(())?;
        lua.set_globals(visible)?;
        let often = HookTriggers::new().every_nth_instruction(CHECK_INSTRUCTIONS);
        lua.set_global_hook(often, |lua, _| running(lua).0.check().map(|()| VmState::Continue))?;
        Ok(Self {
            compiled: HashMap::new(),
            runner,
            lua,
            was_stopped: false,
        })
    }

    /// Does nothing if the script is compiled already.
    pub(super) fn compile(&mut self, digest: &Digest, code: &[u8]) -> std::result::Result<(), CommandError> {
        if !self.compiled.contains_key(digest) {
            let chunk = self.lua.load(code).set_name(SOURCE).set_mode(ChunkMode::Text);
            let key = chunk.into_function().and_then(|it| self.lua.convert(it));
            let why = |error| format!("ERR Error compiling script (new function): {}", message(&error));
            let key = key.map_err(why).map_err(CommandError::formatted)?;
            self.compiled.insert(*digest, key);
        }
        Ok(())
    }

    /// A state also ends when it has compiled many scripts that the cache no longer has.
    pub(super) fn is_reusable(&self) -> bool {
        !self.was_stopped && self.compiled.len() < 2 * MAX_SCRIPTS
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    /// Runs a script. Its own errors are replies.
    ///
    /// # Errors
    /// The reason for which it was stopped.
    pub(super) fn run(
        &mut self,
        digest: &Digest,
        code: &[u8],
        caller: Caller<'_, '_>,
        bounds: Bounds,
    ) -> Outcome {
        self.compile(digest, code)?;
        let share = Share::set_aside(bounds.memory_bytes);
        self.lua
            .set_app_data((Budget::begin(&self.lua, bounds, &share), Choices::default()));
        let (budget, _) = &*running(&self.lua);
        self.try_run(digest, caller, budget).map_err(|error| {
            self.was_stopped = true;
            let reason = budget.reason_for(&message(&error));
            tracing::warn!(script = %digest.as_ref().escape_ascii(), "a script was stopped: {reason}");
            reason
        })
    }

    fn try_run(&self, digest: &Digest, caller: Caller<'_, '_>, budget: &Budget) -> Result<Reply> {
        let (lua, resp3, before_bytes) = (&self.lua, caller.resp3, self.heap_bytes());
        let table = |words: Args<'_>| lua.create_sequence_from(words.iter().map(LuaString::wrap));
        let (keys, arguments) = (table(caller.keys)?, table(caller.arguments)?);
        let caller = RefCell::new(caller);
        let (value, failed_line): (Value, Option<usize>) = lua.scope(|scope| {
            let call = scope
                .create_function(|lua, args| enter(lua, "call", args, |it| caller.borrow_mut().call(it)))?;
            let pcall = scope
                .create_function(|lua, args| enter(lua, "pcall", args, |it| caller.borrow_mut().pcall(it)))?;
            lua.set_memory_limit(budget.heap_bytes)?;
            let result = self
                .runner
                .call((&self.compiled[digest], keys, arguments, call, pcall));
            lua.set_memory_limit(0).and(result)
        })?;
        let mut reply = enter(lua, "return", MultiValue::new(), |call| {
            replies::from_lua(call, value, resp3)
        })?;
        if let (Reply::Error(text), Some(line)) = (&mut reply, failed_line) {
            *text += &format!(" script: {}, on {SOURCE}:{line}.", digest.as_ref().escape_ascii());
        }
        if self.heap_bytes() > before_bytes + MAX_GARBAGE_BYTES {
            lua.gc_collect()?;
        }
        budget.check().map(|()| reply)
    }
}

/// Converts an error that was caught into the value that a script may see. Fails again if the
/// script has exceeded a bound.
fn recover(call: &Native<'_>) -> Result<Value> {
    call.budget.check()?;
    let value = match call.arg(1) {
        Value::Error(error) => match error.downcast_ref::<CommandError>() {
            Some(error) => replies::to_lua(call, error.clone().into())?,
            None => call.string(message(error).as_bytes())?,
        },
        other => other.clone(),
    };
    match value {
        Value::String(text) if text == super::budget::NO_MEMORY => Err(call.budget.out_of_memory()),
        value => Ok(value),
    }
}

/// The text of an error, without what `mlua` adds.
fn message(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => message(cause),
        Error::RuntimeError(text) | Error::MemoryError(text) | Error::SyntaxError { message: text, .. } => {
            text.clone()
        }
        other => other.to_string(),
    }
}
