//! `BITFIELD`: integers of up to 64 bits at any position of a string. The highest bit comes first.

use std::ops::Range;

use super::{Args, Command, ONE_KEY, Outcome, bits, is_word, read, write};
use crate::error::CommandError;
use crate::number::integer;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::Text;

pub(super) const COMMANDS: &[Command] = &[
    write("bitfield", -2, ONE_KEY, bitfield),
    read("bitfield_ro", -2, ONE_KEY, bitfield_ro),
];

const BAD_TYPE: CommandError = CommandError::text(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);

/// A subcommand. `GET` has no change.
type Operation = (Field, Option<(Change, Overflow)>);

enum Change {
    Set(i64),
    Add(i64),
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

fn bitfield(store: &mut Store, args: Args<'_>) -> Outcome {
    let (key, operations) = (args[0], parse(&args[1..])?);
    let len = store.view().read::<Text>(key)?.map_or(0, Text::len);
    // The string grows first, so a command that would make it too long changes nothing.
    let written = operations.iter().filter(|(_, change)| change.is_some());
    let end = written.map(|(field, _)| field.bytes().end).max().unwrap_or(0);
    if end > len {
        bits::overwrite(store, key, end - 1, &[0])?;
    }
    let replies = operations.into_iter().map(|(field, change)| {
        let old = field.get(store.view().read(key)?);
        let Some((change, overflow)) = change else {
            return Ok(Reply::Int(old));
        };
        let exact = match change {
            Change::Add(by) => i128::from(old) + i128::from(by),
            Change::Set(to) if field.is_signed => to.into(),
            Change::Set(to) => to.cast_unsigned().into(),
        };
        let Some(new) = field.fit(exact, overflow) else {
            return Ok(Reply::Nil);
        };
        field.set(store.change_or_make(key)?, new);
        let is_set = matches!(change, Change::Set(_));
        Ok(Reply::Int(if is_set { old } else { new }))
    });
    replies.collect::<Result<_, _>>().map(Reply::Array)
}

fn bitfield_ro(view: View<'_>, args: Args<'_>) -> Outcome {
    let operations = parse(&args[1..])?;
    if operations.iter().any(|(_, change)| change.is_some()) {
        return Err(CommandError::text(
            "ERR BITFIELD_RO only supports the GET subcommand",
        ));
    }
    let text = view.read(args[0])?;
    let values = operations.iter().map(|(field, _)| Reply::Int(field.get(text)));
    Ok(Reply::Array(values.collect()))
}

fn parse(mut args: Args<'_>) -> Result<Vec<Operation>, CommandError> {
    let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
    while let Some((word, rest)) = args.split_first() {
        args = match (&word.to_ascii_uppercase()[..], rest) {
            (b"GET", [kind, offset, rest @ ..]) => {
                operations.push((Field::parse(kind, offset)?, None));
                rest
            }
            (name @ (b"SET" | b"INCRBY"), [kind, offset, number, rest @ ..]) => {
                let field = Field::parse(kind, offset)?;
                let change = if name == b"SET" { Change::Set } else { Change::Add };
                operations.push((field, Some((change(integer(number)?), overflow))));
                rest
            }
            (b"OVERFLOW", [how, rest @ ..]) => {
                overflow = match how {
                    how if is_word(how, "WRAP") => Overflow::Wrap,
                    how if is_word(how, "SAT") => Overflow::Saturate,
                    how if is_word(how, "FAIL") => Overflow::Fail,
                    _ => return Err(CommandError::text("ERR Invalid OVERFLOW type specified")),
                };
                rest
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    Ok(operations)
}

/// The type and position of an integer. Its values always fit an `i64`.
#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    bits: u32,
    offset: u32,
}

impl Field {
    /// Parses a type such as `u8`, and an offset in bits or, after `#`, in fields.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, CommandError> {
        let number = |text: &[u8]| u32::try_from(integer(text).ok()?).ok();
        let (is_signed, bits) = match kind.split_first().map(|(sign, bits)| (sign, number(bits))) {
            Some((b'i', Some(bits @ 1..=64))) => (true, bits),
            Some((b'u', Some(bits @ 1..=63))) => (false, bits),
            _ => return Err(BAD_TYPE),
        };
        let offset = match offset {
            [b'#', index @ ..] => number(index).and_then(|index| index.checked_mul(bits)),
            _ => number(offset),
        };
        Ok(Self {
            is_signed,
            bits,
            offset: offset.ok_or(CommandError::BitOffset)?,
        })
    }

    fn get(self, text: Option<&Text>) -> i64 {
        self.wrap(text.map_or(0, |text| self.window(text)) >> self.shift())
    }

    fn set(self, text: &mut Text, value: i64) {
        let mask = ((1 << self.bits) - 1) << self.shift();
        let window = (self.window(text) & !mask) | ((i128::from(value) << self.shift()) & mask);
        text.overwrite(self.bytes().start, &window.to_be_bytes()[..self.bytes().len()]);
    }

    /// The value to store for an exact result, or `None` if the change fails.
    fn fit(self, exact: i128, overflow: Overflow) -> Option<i64> {
        let nearest = exact.clamp(self.lowest(), self.lowest() + (1 << self.bits) - 1);
        match overflow {
            Overflow::Fail if nearest != exact => None,
            Overflow::Saturate => Some(self.wrap(nearest)),
            _ => Some(self.wrap(exact)),
        }
    }

    fn wrap(self, exact: i128) -> i64 {
        let wrapped = exact.wrapping_sub(self.lowest()).rem_euclid(1 << self.bits) + self.lowest();
        i64::try_from(wrapped).expect("an unsigned field has at most 63 bits")
    }

    fn lowest(self) -> i128 {
        -i128::from(self.is_signed) << (self.bits - 1)
    }

    /// The bytes that hold the field, at most nine.
    fn bytes(self) -> Range<usize> {
        let first = (self.offset / 8) as usize;
        first..first + (self.offset % 8 + self.bits).div_ceil(8) as usize
    }

    /// These bytes as the highest ones of a number. Those behind the string's end are 0.
    fn window(self, text: &Text) -> i128 {
        let (Range { start, end }, mut window) = (self.bytes(), [0; 16]);
        if start < text.len() {
            let bytes = text.slice(start..end.min(text.len()));
            window[..bytes.len()].copy_from_slice(&bytes);
        }
        i128::from_be_bytes(window)
    }

    /// Number of bits of the window that are below the field.
    fn shift(self) -> u32 {
        i128::BITS - self.offset % 8 - self.bits
    }
}
