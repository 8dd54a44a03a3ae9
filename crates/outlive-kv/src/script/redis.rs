//! The library `redis`, except for `call` and `pcall`: see `calls.rs`.

use mlua::{Error, Lua, Result, Table, Value};

use super::cache::Digest;
use super::native::{Native, define};
use super::replies::tagged;
use crate::commands::Command;
use crate::error::CommandError;
use crate::server::{REDIS_VERSION, is_local_command};

/// A longer message of `redis.log` is cut, and ends with dots.
const MAX_LOG_BYTES: usize = 4 << 10;

const CONSTANTS: [(&str, u8); 9] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
];

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let redis = lua.create_table_from(CONSTANTS)?;
    let parts = REDIS_VERSION.split('.').flat_map(str::parse::<u32>);
    redis.set("REDIS_VERSION", REDIS_VERSION)?;
    let version = parts.fold(0, |number, part| number << 8 | part);
    redis.set("REDIS_VERSION_NUM", version)?;
    define(lua, &redis, "log", log)?;
    define(lua, &redis, "status_reply", |call| {
        reply(call, "ok", <[u8]>::to_vec)
    })?;
    define(lua, &redis, "error_reply", |call| {
        reply(call, "err", |text| {
            let text = text.strip_prefix(b"-").unwrap_or(text);
            let code: &[u8] = if text.contains(&b' ') { b"" } else { b"ERR " };
            [code, text].concat()
        })
    })?;
    define(lua, &redis, "sha1hex", |call| {
        if call.args.len() != 1 {
            return refuse("ERR wrong number of arguments");
        }
        // Redis takes any other type as the empty string, such as the `false` of a missing key.
        let text = call.bytes(1);
        let text = text.as_deref().unwrap_or_default();
        call.spend(text.len())?;
        call.string(Digest::of(text).as_ref())
    })?;
    define(lua, &redis, "setresp", |call| {
        match (call.args.len(), call.integer(1)) {
            (1, Ok(version @ (2 | 3))) => {
                call.choices.resp3.set(version == 3);
                Ok(())
            }
            (1, _) => refuse("ERR RESP version must be 2 or 3."),
            _ => refuse("ERR redis.setresp() requires one argument."),
        }
    })?;
    // Every write is journalled whatever these say. Otherwise, the members would differ.
    define(lua, &redis, "replicate_commands", |_| Ok(true))?;
    define(lua, &redis, "set_repl", |call| match call.integer(1)? {
        0..=3 => Ok(()),
        _ => refuse("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."),
    })?;
    define(lua, &redis, "acl_check_cmd", |call| {
        let name = call.bytes(1)?;
        match Command::find(&name).is_some_and(|it| it.is_ordinary()) || is_local_command(&name) {
            true => Ok(true),
            false => refuse("ERR Invalid command passed to redis.acl_check_cmd()"),
        }
    })?;
    // These do nothing without a debugger.
    define(lua, &redis, "debug", |_| Ok(()))?;
    define(lua, &redis, "breakpoint", |_| Ok(false))?;
    Ok(redis)
}

fn reply(call: &Native<'_>, tag: &str, word: fn(&[u8]) -> Vec<u8>) -> Result<Value> {
    match (call.args.len(), call.arg(1)) {
        (1, Value::String(text)) => tagged(call, tag, call.string(&word(&text.as_bytes()))?),
        _ => tagged(
            call,
            "err",
            call.string(b"ERR wrong number or type of arguments")?,
        ),
    }
}

fn log(call: &Native<'_>) -> Result<()> {
    if call.args.len() < 2 {
        return refuse("ERR redis.log() requires two arguments or more.");
    }
    let mut line = Vec::new();
    for part in (2..=call.args.len()).flat_map(|at| call.bytes(at)) {
        line.extend(b" ".iter().chain(&part).take(MAX_LOG_BYTES - line.len()));
    }
    let dots = if line.len() == MAX_LOG_BYTES { "..." } else { "" };
    let line = String::from_utf8_lossy(&line).replace(char::is_control, " ") + dots;
    match call.integer(1) {
        Ok(0 | 1) => tracing::debug!("a script says:{line}"),
        Ok(2) => tracing::info!("a script says:{line}"),
        Ok(3) => tracing::warn!("a script says:{line}"),
        Ok(_) => return refuse("ERR Invalid debug level."),
        Err(_) => return refuse("ERR First argument must be a number (log level)."),
    }
    Ok(())
}

fn refuse<T>(text: &'static str) -> Result<T> {
    Err(Error::external(CommandError::text(text)))
}
