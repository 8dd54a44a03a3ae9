//! The library `cjson` and its settings.
//!
//! `serde_json` does not fit: Lua's strings are any bytes, and scripts rely on how `cjson` writes
//! numbers and escapes.

use std::cell::Cell;

use mlua::{Lua, MultiValue, Result, Table, Value};

use self::Setting::*;
use super::budget::MAX_DEPTH;
use super::native::{Native, define};

mod decode;
mod encode;

/// The bytes that have a short escape, and the letters of these escapes.
const ESCAPED: &[u8] = b"\"\\/\x08\x0c\n\r\t";
const ESCAPES: &[u8] = b"\"\\/bfnrt";
/// The highest value of a numeric setting.
const MAX: usize = i32::MAX as usize;
/// The values of a switch, and their names.
const OFF: usize = 0;
const ON: usize = 1;
const NULL: usize = 2;
const SWITCH: [&str; 3] = ["off", "on", "null"];

/// The functions that change and return settings, with the setting of each argument.
const SETTERS: [(&str, &[Setting]); 7] = [
    ("encode_max_depth", &[EncodeDepth]),
    ("decode_max_depth", &[DecodeDepth]),
    ("encode_number_precision", &[Digits]),
    ("encode_invalid_numbers", &[EncodeInvalid]),
    ("decode_invalid_numbers", &[DecodeInvalid]),
    ("encode_sparse_array", &[SparseAsObject, SparseRatio, SparseSafe]),
    ("encode_keep_buffer", &[KeepBuffer]),
];

/// The value of each [`Setting`] that the script has changed.
pub(super) type Settings = [Cell<Option<usize>>; KeepBuffer as usize + 1];

#[derive(Clone, Copy)]
enum Setting {
    EncodeDepth,
    DecodeDepth,
    Digits,
    EncodeInvalid,
    DecodeInvalid,
    SparseAsObject,
    SparseRatio,
    SparseSafe,
    KeepBuffer,
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let json = lua.create_table_from([("null", Value::NULL)])?;
    let convert = |name, with: fn(&Native<'_>) -> Result<Value>| {
        define(lua, &json, name, move |call| match call.args.len() {
            1 => with(call),
            _ => call.bad(1, "expected 1 argument"),
        })
    };
    convert("encode", encode::encode)?;
    convert("decode", decode::decode)?;
    for (name, settings) in SETTERS {
        define(lua, &json, name, move |call| -> Result<MultiValue> {
            (1..).zip(settings).map(|(at, it)| it.change(call, at)).collect()
        })?;
    }
    Ok(json)
}

impl Setting {
    fn of(self, call: &Native<'_>) -> usize {
        call.choices.json[self as usize].get().unwrap_or(match self {
            EncodeDepth | DecodeDepth => MAX_DEPTH,
            Digits => 14,
            EncodeInvalid | SparseAsObject => OFF,
            DecodeInvalid | KeepBuffer => ON,
            SparseRatio => 2,
            SparseSafe => 10,
        })
    }

    /// Takes the value from an argument unless that is nil, and returns it.
    fn change(self, call: &Native<'_>, at: usize) -> Result<Value> {
        let range = match self {
            EncodeDepth | DecodeDepth => Some((1, MAX)),
            Digits => Some((1, 14)),
            SparseRatio | SparseSafe => Some((0, MAX)),
            EncodeInvalid | DecodeInvalid | SparseAsObject | KeepBuffer => None,
        };
        let value = match (call.arg(at), range) {
            (Value::Nil, _) => self.of(call),
            (_, Some((low, high))) => match usize::try_from(call.integer(at)?) {
                Ok(value) if (low..=high).contains(&value) => value,
                _ => return call.bad(at, format!("expected integer between {low} and {high}")),
            },
            (Value::Boolean(yes), None) => usize::from(*yes),
            (Value::String(word), None) if let Some(value) = SWITCH.iter().position(|it| word == it) => value,
            _ => return call.bad(at, "invalid option"),
        };
        call.choices.json[self as usize].set(Some(value));
        match (value, range) {
            (NULL, None) => call.string(b"null"),
            (_, None) => Ok(Value::Boolean(value == ON)),
            _ => call.lua.pack(value),
        }
    }
}
