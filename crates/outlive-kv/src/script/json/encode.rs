//! `cjson.encode`.

use mlua::{Result, Table, Value};

use super::{NULL, OFF, Setting};
use crate::script::budget::MAX_DEPTH;
use crate::script::native::{Native, fail, type_name};
use crate::script::numbers::general;

pub(super) fn encode(call: &Native<'_>) -> Result<Value> {
    let out = Vec::with_capacity(256);
    let mut encoder = Encoder { call, out };
    encoder.value(call.arg(1), 0)?;
    call.string(&encoder.out)
}

struct Encoder<'a> {
    call: &'a Native<'a>,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::Nil | Value::LightUserData(_) => self.put("null"),
            Value::Boolean(yes) => self.put(if *yes { "true" } else { "false" }),
            Value::Integer(number) => self.number(*number as f64),
            Value::Number(number) => self.number(*number),
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Table(_) if depth >= Setting::EncodeDepth.of(self.call).min(MAX_DEPTH) => {
                fail(format!("Cannot serialise, excessive nesting ({})", depth + 1))
            }
            Value::Table(table) => match self.array_len(table)? {
                0 => self.object(table, depth + 1),
                len => self.array(table, len, depth + 1),
            },
            other => refuse(type_name(other), "type not supported"),
        }
    }

    /// 0 if the table is written as an object.
    fn array_len(&self, table: &Table) -> Result<usize> {
        let (entries, highest) = self.call.measure(table)?;
        let (len, ratio) = (highest.unwrap_or(0), Setting::SparseRatio.of(self.call));
        match Setting::SparseAsObject.of(self.call) {
            _ if ratio == 0 || len <= Setting::SparseSafe.of(self.call).max(entries * ratio) => Ok(len),
            OFF => refuse("table", "excessively sparse array"),
            _ => Ok(0),
        }
    }

    fn array(&mut self, table: &Table, len: usize, depth: usize) -> Result<()> {
        for index in 1..=len {
            self.put(if index == 1 { "[" } else { "," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.put("]")
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.put("{")?;
        let mut separator = "";
        // `for_each` would use up a level of Lua's C stack for each level of the document.
        for entry in table.pairs() {
            let (key, value) = entry?;
            let quote = match type_name(&key) {
                "string" => "",
                "number" => "\"",
                other => return refuse(other, "table key must be a number or string"),
            };
            self.put(std::mem::replace(&mut separator, ","))?;
            self.put(quote)?;
            self.value(&key, depth)?;
            self.put(quote)?;
            self.put(":")?;
            self.value(&value, depth)?;
        }
        self.put("}")
    }

    fn number(&mut self, number: f64) -> Result<()> {
        match Setting::EncodeInvalid.of(self.call) {
            OFF if !number.is_finite() => refuse("number", "must not be NaN or Inf"),
            NULL if !number.is_finite() => self.put("null"),
            _ if number.is_nan() => self.put("nan"),
            _ => self.put(general(number, Setting::Digits.of(self.call))),
        }
    }

    fn string(&mut self, mut text: &[u8]) -> Result<()> {
        let is_special = |byte: &u8| byte.is_ascii_control() || matches!(byte, b'"' | b'\\' | b'/');
        self.put("\"")?;
        while let Some(at) = text.iter().position(is_special) {
            self.put(&text[..at])?;
            match super::ESCAPED.iter().position(|byte| *byte == text[at]) {
                Some(escape) => self.put([b'\\', super::ESCAPES[escape]])?,
                None => self.put(format!("\\u{:04x}", text[at]))?,
            }
            text = &text[at + 1..];
        }
        self.put(text)?;
        self.put("\"")
    }

    fn put(&mut self, bytes: impl AsRef<[u8]>) -> Result<()> {
        self.call.append(&mut self.out, bytes.as_ref())
    }
}

fn refuse<T>(kind: &str, why: &str) -> Result<T> {
    fail(format!("Cannot serialise {kind}: {why}"))
}
