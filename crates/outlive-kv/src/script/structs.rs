//! The library `struct`: values in the layout of a C structure on a little-endian 64-bit host.

use mlua::{Lua, MultiValue, Result, Table, Value};

use super::native::{Native, define, fail};
use super::numbers::{single, truncated};

/// Size of the widest integer. Only its low 8 bytes are used.
const MAX_INTEGER_BYTES: usize = 32;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let library = lua.create_table()?;
    define(lua, &library, "pack", pack)?;
    define(lua, &library, "unpack", unpack)?;
    define(lua, &library, "size", |call| {
        each_field(call, 0, |field| match (field.kind, field.size) {
            (b's', _) => call.bad(1, "option 's' has no fixed size"),
            (b'c', 0) => call.bad(1, "option 'c0' has no fixed size"),
            (_, size) => Ok(size),
        })
    })?;
    Ok(library)
}

fn pack(call: &Native<'_>) -> Result<Value> {
    let (mut out, mut at) = (Vec::new(), 1);
    each_field(call, 0, |field| {
        let padding = field.offset - out.len();
        call.append(&mut out, &[0; MAX_INTEGER_BYTES][..padding])?;
        at += usize::from(field.kind != b'x');
        match field.kind {
            b'x' => {}
            b'c' | b's' => match call.bytes(at)? {
                text if field.size == 0 => call.append(&mut out, &text)?,
                text if field.size <= text.len() => call.append(&mut out, &text[..field.size])?,
                _ => return call.bad(at, "string too short"),
            },
            _ => call.append(&mut out, &field.encode(call.number(at)?))?,
        }
        if matches!(field.kind, b'x' | b's') {
            call.append(&mut out, &[0])?;
        }
        Ok(out.len() - field.offset)
    })?;
    call.string(&out)
}

fn unpack(call: &Native<'_>) -> Result<MultiValue> {
    let (data, mut results) = (call.bytes(2)?, MultiValue::new());
    let Ok(start @ 1..) = usize::try_from(call.integer_or(3, 1)?) else {
        return call.bad(3, "offset must be 1 or greater");
    };
    let end = each_field(call, start - 1, |field| {
        let rest = data.get(field.offset..);
        let size = match (field.kind, field.size, rest) {
            (b'c', 0, _) => match call.lua.coerce_number(results.pop_back().unwrap_or(Value::Nil))? {
                Some(size) => usize::try_from(truncated(size)).unwrap_or(usize::MAX),
                None => return fail("format 'c0' needs a previous size"),
            },
            (b's', _, Some(rest)) => match rest.iter().position(|byte| *byte == 0) {
                Some(len) => len + 1,
                None => return fail("unfinished string in data"),
            },
            (_, size, _) => size,
        };
        let value = match (field.kind, rest.and_then(|rest| rest.get(..size))) {
            (_, None) => return call.bad(2, "data string too short"),
            (b'x', _) => return Ok(size),
            (b'c', Some(bytes)) => call.string(bytes)?,
            (b's', Some(bytes)) => call.string(&bytes[..size - 1])?,
            (_, Some(bytes)) => Value::Number(field.decode(bytes)),
        };
        call.push(&mut results, value).map(|()| size)
    })?;
    results.push_back(call.lua.pack(end + 1)?);
    Ok(results)
}

struct Field {
    /// Its letter in the format.
    kind: u8,
    /// 0 for a string of any length.
    size: usize,
    offset: usize,
    is_big_endian: bool,
}

impl Field {
    fn encode(&self, number: f64) -> Vec<u8> {
        let bits = match self.kind {
            b'f' => single(number).to_bits().into(),
            b'd' => number.to_bits(),
            _ if number < i64::MAX as f64 => truncated(number).cast_unsigned(),
            _ => truncated(number - u64::MAX as f64).cast_unsigned(),
        };
        let mut bytes = bits.to_le_bytes().to_vec();
        bytes.resize(self.size, 0);
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }

    fn decode(&self, bytes: &[u8]) -> f64 {
        let shift_in = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits = match self.is_big_endian {
            true => bytes.iter().fold(0, shift_in),
            false => bytes.iter().rfold(0, shift_in),
        };
        let unused = 64 - 8 * self.size.clamp(1, 8);
        match self.kind {
            b'f' => f32::from_bits((bits & 0xffff_ffff) as u32).into(),
            b'd' => f64::from_bits(bits),
            b'A'..=b'Z' => bits as f64,
            _ => ((bits << unused).cast_signed() >> unused) as f64,
        }
    }
}

/// Visits the fields of the format in the first argument, and returns the offset after them.
/// `visit` returns the actual size of a field.
fn each_field(
    call: &Native<'_>,
    mut offset: usize,
    mut visit: impl FnMut(Field) -> Result<usize>,
) -> Result<usize> {
    let format = call.bytes(1)?;
    let (mut rest, mut is_big_endian, mut alignment) = (&format[..], false, 1);
    while let Some(&kind) = rest.split_off_first() {
        call.spend(1)?;
        let size = match kind {
            b's' | b' ' | b'<' | b'>' => 0,
            b'b' | b'B' | b'x' => 1,
            b'h' | b'H' => 2,
            b'f' => 4,
            b'l' | b'L' | b'T' | b'd' => 8,
            b'c' => take_size(&mut rest, 1)?,
            b'i' | b'I' => take_size(&mut rest, 4)?,
            b'!' => take_size(&mut rest, 8)?,
            _ => return call.bad(1, format!("invalid format option '{}'", char::from(kind))),
        };
        match kind {
            b' ' => {}
            b'<' | b'>' => is_big_endian = kind == b'>',
            b'!' if size.is_power_of_two() => alignment = size,
            b'!' => return fail(format!("alignment {size} is not a power of 2")),
            b'i' | b'I' if size > MAX_INTEGER_BYTES => {
                return fail(format!(
                    "integral size {size} is larger than limit of {MAX_INTEGER_BYTES}"
                ));
            }
            _ => {
                let unit = if kind == b'c' { 1 } else { size.clamp(1, alignment) };
                offset += (unit - (offset & (unit - 1))) & (unit - 1);
                offset += visit(Field {
                    kind,
                    size,
                    offset,
                    is_big_endian,
                })?;
            }
        }
    }
    Ok(offset)
}

fn take_size(format: &mut &[u8], default: usize) -> Result<usize> {
    let digits;
    (digits, *format) = format.split_at(format.iter().take_while(|byte| byte.is_ascii_digit()).count());
    match String::from_utf8_lossy(digits).parse::<u32>() {
        Ok(size) => Ok(size as usize),
        Err(_) if digits.is_empty() => Ok(default),
        Err(_) => fail("integral size overflow"),
    }
}
