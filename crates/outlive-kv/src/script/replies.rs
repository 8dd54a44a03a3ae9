//! Converts between replies and Lua's values, by the rules of Redis. No metamethod is called.

use bytes::Bytes;
use mlua::{Either, LuaString, Result, Table, Value};

use super::budget::{MAX_DEPTH, VALUE_WORK};
use super::native::Native;
use super::numbers::{general, number_of, truncated};
use crate::limits::MAX_REPLY_BYTES;
use crate::memory::{Meter, afford};
use crate::number::float;
use crate::reply::{ITEM_BYTES, LONG_BYTES, Reply, length};

/// The reply of a command, as the script sees it.
pub(super) fn to_lua(call: &Native<'_>, reply: Reply) -> Result<Value> {
    call.spend(VALUE_WORK)?;
    let text = |tag, text: &[u8]| tagged(call, tag, call.string(text)?);
    match reply {
        Reply::Int(number) => Ok(Value::Integer(number)),
        Reply::Bulk(bytes) | Reply::Verbatim(bytes) => call.string(&bytes),
        Reply::Nil | Reply::NilArray if call.choices.resp3.get() => Ok(Value::Nil),
        Reply::Nil | Reply::NilArray => Ok(Value::Boolean(false)),
        Reply::Bool(yes) => Ok(Value::Boolean(yes)),
        Reply::Status(status) => text("ok", status.as_bytes()),
        Reply::StatusText(status) => text("ok", &status),
        Reply::Error(error) => text("err", error.as_bytes()),
        Reply::BigNumber(digits) => text("big_number", &digits),
        Reply::Double(digits) => tagged(call, "double", Value::Number(float(&digits).unwrap_or(f64::NAN))),
        Reply::Array(items) => {
            let table = call.lua.create_table_with_capacity(items.len(), 0)?;
            for (index, item) in (1..).zip(items) {
                table.raw_seti(index, to_lua(call, item)?)?;
            }
            Ok(Value::Table(table))
        }
        Reply::Encoded(_) => unreachable!("a script's calls have `Room::ForScript`"),
        Reply::Map(items) => entries(call, "map", items.into_iter()),
        Reply::Set(items) => entries(
            call,
            "set",
            items.into_iter().flat_map(|item| [item, Reply::Bool(true)]),
        ),
    }
}

/// A table with one field.
pub(super) fn tagged(call: &Native<'_>, tag: &str, value: Value) -> Result<Value> {
    let table = call.lua.create_table_with_capacity(0, 1)?;
    table.raw_set(tag, value).map(|()| Value::Table(table))
}

fn entries(call: &Native<'_>, tag: &str, mut items: impl Iterator<Item = Reply>) -> Result<Value> {
    let table = call.lua.create_table()?;
    while let Some((key, value)) = items.next().zip(items.next()) {
        table.raw_set(to_lua(call, key)?, to_lua(call, value)?)?;
    }
    tagged(call, tag, Value::Table(table))
}

/// The result of a script, as the reply for a client that speaks RESP3 or not.
pub(super) fn from_lua(call: &Native<'_>, value: Value, resp3: bool) -> Result<Reply> {
    let mut builder = Builder {
        call,
        resp3,
        bytes: 0,
        meter: Meter::default(),
    };
    let reply = match builder.scalar(value, 0)? {
        Either::Left(reply) => reply,
        Either::Right(table) => {
            let mut encoded = Vec::new();
            builder.collection(&table, 1, &mut encoded)?;
            Reply::Encoded(encoded)
        }
    };
    if builder.bytes > LONG_BYTES {
        // It is copied when it is sent, and again if a session keeps it.
        afford(2 * builder.bytes).map_err(|error| call.budget.stop(error))?;
    }
    Ok(reply)
}

/// Encodes collections as it walks them. A tree of replies would take many times their size.
struct Builder<'a> {
    call: &'a Native<'a>,
    resp3: bool,
    /// The size so far. A small table can refer to a large value many times.
    bytes: usize,
    meter: Meter,
}

impl Builder<'_> {
    /// The reply for a value, unless that is a collection.
    fn scalar(&mut self, value: Value, depth: usize) -> Result<Either<Reply, Table>> {
        self.count(ITEM_BYTES)?;
        Ok(Either::Left(match value {
            Value::String(text) => Reply::Bulk(self.copy(&text)?),
            Value::Integer(number) => Reply::Int(number),
            Value::Number(number) => Reply::Int(truncated(number)),
            Value::Boolean(yes) if self.call.choices.resp3.get() => {
                self.either(Reply::flag, Reply::Bool, yes)
            }
            Value::Boolean(true) => Reply::Int(1),
            Value::Table(_) if depth == MAX_DEPTH => Reply::Error("ERR reached lua stack limit".into()),
            Value::Table(table) => match self.typed(&table)? {
                Some(reply) => reply,
                None => return Ok(Either::Right(table)),
            },
            _ => Reply::Nil,
        }))
    }

    /// The reply for a table whose field names a type, such as `{ok = "OK"}`.
    fn typed(&mut self, table: &Table) -> Result<Option<Reply>> {
        Ok(Some(if let Value::String(text) = table.raw_get("err")? {
            let text = self.copy(&text)?;
            Reply::Error(
                String::from_utf8_lossy(&text)
                    .trim_end_matches(['\r', '\n'])
                    .into(),
            )
        } else if let Value::String(text) = table.raw_get("ok")? {
            Reply::StatusText(self.copy(&text)?)
        } else if let Some(number) = number_of(&table.raw_get("double")?) {
            self.either(Reply::Bulk, Reply::Double, general(number, 17).into())
        } else if let Value::String(text) = table.raw_get("big_number")? {
            let digits = String::from_utf8_lossy(&self.copy(&text)?).replace(['\r', '\n'], " ");
            self.either(Reply::Bulk, Reply::BigNumber, digits.into())
        } else if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Value::String(format) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            let (format, text) = (format.as_bytes(), self.copy(&text)?);
            let whole = format.iter().chain(b"   ").take(3).chain(b":").chain(&text);
            if self.resp3 {
                Reply::Verbatim(whole.copied().collect())
            } else {
                Reply::Bulk(text)
            }
        } else {
            return Ok(None);
        }))
    }

    fn collection(&mut self, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
        // The length is known only at the end, and is rarely another one than this.
        let start = out.len();
        length(out, b'*', table.raw_len());
        let (head, mut items) = (start..out.len(), 0);
        let mut add = |value| {
            items += 1;
            match self.scalar(value, depth)? {
                Either::Left(reply) => reply.write(out),
                Either::Right(table) => self.collection(&table, depth + 1, out)?,
            }
            Result::Ok(())
        };
        let sign = if let Value::Table(map) = table.raw_get("map")? {
            for entry in map.pairs() {
                let (key, value) = entry?;
                add(key)?;
                add(value)?;
            }
            b'%'
        } else if let Value::Table(set) = table.raw_get("set")? {
            set.pairs::<_, bool>().try_for_each(|entry| add(entry?.0))?;
            b'~'
        } else {
            table.sequence_values().try_for_each(|item| add(item?))?;
            b'*'
        };
        let (sign, mut line) = (if self.resp3 { sign } else { b'*' }, Vec::new());
        length(&mut line, sign, if sign == b'%' { items / 2 } else { items });
        if line.len() != head.len() {
            self.call.spend(out.len() - start)?;
        }
        out.splice(head, line);
        self.call.budget.check()
    }

    fn either<T>(&self, resp2: fn(T) -> Reply, resp3: fn(T) -> Reply, value: T) -> Reply {
        if self.resp3 { resp3(value) } else { resp2(value) }
    }

    fn copy(&mut self, text: &LuaString) -> Result<Bytes> {
        let text = text.as_bytes();
        self.count(text.len()).map(|()| Bytes::copy_from_slice(&text))
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > MAX_REPLY_BYTES {
            let did = format!("returned more than {MAX_REPLY_BYTES} bytes");
            return Err(self.call.budget.exceeded(&did));
        }
        self.meter
            .add(bytes)
            .map_err(|error| self.call.budget.stop(error))?;
        self.call.spend(bytes)
    }
}
