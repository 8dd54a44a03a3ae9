//! The library `cmsgpack`: converts between Lua's values and MessagePack.

use mlua::{Error, ExternalResult, Lua, MultiValue, Result, Table, Value};
use rmp::{Marker, decode, encode};

use super::budget::{MAX_DEPTH, VALUE_WORK};
use super::native::{Native, define, fail};
use super::numbers::single;

/// A table at this depth is packed as nil, as in Redis. This ends cycles.
const MAX_PACKED_DEPTH: usize = 16;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let library = lua.create_table()?;
    define(lua, &library, "pack", |call| {
        if call.args.is_empty() {
            return call.bad(0, "MessagePack pack needs input.");
        }
        let mut out = Vec::new();
        call.args
            .iter()
            .try_for_each(|value| write(call, &mut out, value, 0))?;
        call.string(&out)
    })?;
    define(lua, &library, "unpack", |call| unpack(call, 0, 0))?;
    define(lua, &library, "unpack_one", |call| {
        unpack(call, 1, call.integer_or(2, 0)?)
    })?;
    define(lua, &library, "unpack_limit", |call| {
        unpack(call, call.integer(2)?, call.integer_or(3, 0)?)
    })?;
    Ok(library)
}

fn write(call: &Native<'_>, out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<()> {
    let length = |len: usize| u32::try_from(len).into_lua_err();
    match value {
        Value::Boolean(true) => call.append(out, &[Marker::True.to_u8()]),
        Value::Boolean(false) => call.append(out, &[Marker::False.to_u8()]),
        Value::Integer(number) => encode::write_sint(out, *number).map(drop).into_lua_err(),
        // Redis drops the sign of -0.
        Value::Number(0.0) => call.append(out, &[0]),
        Value::Number(number) if f64::from(single(*number)) == *number => {
            encode::write_f32(out, single(*number)).into_lua_err()
        }
        Value::Number(number) => encode::write_f64(out, *number).into_lua_err(),
        Value::String(text) => {
            let text = text.as_bytes();
            encode::write_str_len(out, length(text.len())?).into_lua_err()?;
            call.append(out, &text)
        }
        Value::Table(table) if depth < MAX_PACKED_DEPTH => {
            call.budget.reserve(call.lua, out.len())?;
            let (entries, highest) = call.measure(table)?;
            if highest == Some(entries) {
                encode::write_array_len(out, length(entries)?).into_lua_err()?;
                return table
                    .sequence_values()
                    .try_for_each(|item| write(call, out, &item?, depth + 1));
            }
            encode::write_map_len(out, length(entries)?).into_lua_err()?;
            table.for_each(|key, item| {
                write(call, out, &key, depth + 1)?;
                write(call, out, &item, depth + 1)
            })
        }
        _ => call.append(out, &[Marker::Null.to_u8()]),
    }
}

/// Returns the next offset and up to `limit` values. If both numbers are 0, returns all values.
fn unpack(call: &Native<'_>, limit: i64, offset: i64) -> Result<MultiValue> {
    let data = call.bytes(1)?;
    let (Ok(limit), Ok(offset)) = (usize::try_from(limit), usize::try_from(offset)) else {
        return fail(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}."
        ));
    };
    let Some(mut rest) = data.get(offset..) else {
        return fail(format!(
            "Start offset {offset} greater than input length {}.",
            data.len()
        ));
    };
    let (wants_all, mut results) = (limit == 0 && offset == 0, MultiValue::new());
    while !rest.is_empty() && (wants_all || results.len() < limit) {
        call.push(&mut results, read(call, &mut rest, 0)?)?;
    }
    if !wants_all {
        let next = (data.len() - rest.len()) as f64;
        results.push_front(Value::Number(if rest.is_empty() { -1.0 } else { next }));
    }
    Ok(results)
}

fn read(call: &Native<'_>, rest: &mut &[u8], depth: usize) -> Result<Value> {
    fn missing<E>(_: E) -> Error {
        Error::runtime("Missing bytes in input.")
    }
    call.spend(VALUE_WORK)?;
    match decode::read_marker(&mut &**rest).map_err(missing)? {
        _ if depth > MAX_DEPTH => fail("Too many nested data structures in input."),
        Marker::Null => decode::read_nil(rest).map(|()| Value::Nil).map_err(missing),
        Marker::True | Marker::False => decode::read_bool(rest).map(Value::Boolean).map_err(missing),
        Marker::F32 => Ok(Value::Number(decode::read_f32(rest).map_err(missing)?.into())),
        Marker::F64 => decode::read_f64(rest).map(Value::Number).map_err(missing),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            let len = decode::read_str_len(rest).map_err(missing)?;
            call.string(rest.split_off(..len as usize).ok_or_else(|| missing(()))?)
        }
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let table = call.lua.create_table()?;
            for index in 1..=decode::read_array_len(rest).map_err(missing)? {
                table.raw_seti(index as usize, read(call, rest, depth + 1)?)?;
            }
            Ok(Value::Table(table))
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let table = call.lua.create_table()?;
            for _ in 0..decode::read_map_len(rest).map_err(missing)? {
                match read(call, rest, depth + 1)? {
                    Value::Nil => return fail("table index is nil"),
                    Value::Number(key) if key.is_nan() => return fail("table index is NaN"),
                    key => table.raw_set(key, read(call, rest, depth + 1)?)?,
                }
            }
            Ok(Value::Table(table))
        }
        _ => match decode::read_int(rest) {
            Err(decode::NumValueReadError::TypeMismatch(_)) => fail("Bad data format in input."),
            number => number.map(Value::Number).map_err(missing),
        },
    }
}
