//! The library `cjson` and its settings.
//!
//! `serde_json` does not fit: Lua's strings are any bytes, and scripts rely on how `cjson` writes
//! numbers and escapes.

use std::cell::Cell;
use std::ops::RangeInclusive;

use mlua::{AppDataRef, Lua, Result, Table, Value};

use super::budget::MAX_DEPTH;
use super::native::{Native, define};

mod decode;
mod encode;

/// The bytes that have a short escape, and the letters of these escapes.
const ESCAPED: &[u8] = b"\"\\/\x08\x0c\n\r\t";
const ESCAPES: &[u8] = b"\"\\/bfnrt";
/// The highest value of a numeric setting.
const MAX: usize = i32::MAX as usize;

/// The settings of one run.
pub(super) struct Settings {
    encode_depth: Cell<usize>,
    decode_depth: Cell<usize>,
    digits: Cell<usize>,
    encode_invalid: Cell<Switch>,
    decode_invalid: Cell<Switch>,
    sparse_as_object: Cell<Switch>,
    sparse_ratio: Cell<usize>,
    sparse_safe: Cell<usize>,
}

#[derive(Clone, Copy, PartialEq)]
enum Switch {
    Off,
    On,
    Null,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            encode_depth: MAX_DEPTH.into(),
            decode_depth: MAX_DEPTH.into(),
            digits: 14.into(),
            encode_invalid: Switch::Off.into(),
            decode_invalid: Switch::On.into(),
            sparse_as_object: Switch::Off.into(),
            sparse_ratio: 2.into(),
            sparse_safe: 10.into(),
        }
    }
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let json = lua.create_table_from([("null", Value::NULL)])?;
    let convert = |name, with: fn(&Native<'_>, &Settings) -> Result<Value>| {
        define(lua, &json, name, move |call| match call.args.len() {
            1 => with(call, &settings(call)),
            _ => call.bad(1, "expected 1 argument"),
        })
    };
    convert("encode", encode::encode)?;
    convert("decode", decode::decode)?;
    let setting = |name, with: fn(&Native<'_>, &Settings) -> Result<Value>| {
        define(lua, &json, name, move |call| with(call, &settings(call)))
    };
    setting("encode_max_depth", |call, all| {
        number(call, 1, &all.encode_depth, 1..=MAX)
    })?;
    setting("decode_max_depth", |call, all| {
        number(call, 1, &all.decode_depth, 1..=MAX)
    })?;
    setting("encode_number_precision", |call, all| {
        number(call, 1, &all.digits, 1..=14)
    })?;
    setting("encode_invalid_numbers", |call, all| {
        switch(call, &all.encode_invalid)
    })?;
    setting("decode_invalid_numbers", |call, all| {
        switch(call, &all.decode_invalid)
    })?;
    setting("encode_keep_buffer", |call, _| switch(call, &Switch::On.into()))?;
    define(lua, &json, "encode_sparse_array", |call| {
        let all = settings(call);
        let ratio = number(call, 2, &all.sparse_ratio, 0..=MAX)?;
        let safe = number(call, 3, &all.sparse_safe, 0..=MAX)?;
        Ok((switch(call, &all.sparse_as_object)?, ratio, safe))
    })?;
    Ok(json)
}

fn settings<'a>(call: &Native<'a>) -> AppDataRef<'a, Settings> {
    call.lua.app_data_ref().expect("each run begins with settings")
}

/// Changes a setting unless the argument is nil, and returns it.
fn number(
    call: &Native<'_>,
    at: usize,
    setting: &Cell<usize>,
    range: RangeInclusive<usize>,
) -> Result<Value> {
    match usize::try_from(call.integer_or(at, setting.get() as i64)?) {
        Ok(value) if range.contains(&value) => setting.set(value),
        _ => {
            return call.bad(
                at,
                format!("expected integer between {} and {}", range.start(), range.end()),
            );
        }
    }
    call.lua.pack(setting.get())
}

/// As [`number`], for a switch in the first argument.
fn switch(call: &Native<'_>, setting: &Cell<Switch>) -> Result<Value> {
    setting.set(match call.arg(1) {
        Value::Nil => setting.get(),
        Value::Boolean(false) => Switch::Off,
        Value::Boolean(true) => Switch::On,
        Value::String(word) if *word == "off" => Switch::Off,
        Value::String(word) if *word == "on" => Switch::On,
        Value::String(word) if *word == "null" => Switch::Null,
        _ => return call.bad(1, "invalid option"),
    });
    match setting.get() {
        Switch::Null => call.string(b"null"),
        other => Ok(Value::Boolean(other == Switch::On)),
    }
}
