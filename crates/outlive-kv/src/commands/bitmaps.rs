//! Commands over all bits of a string, or a range of them. Their arguments are checked in the order
//! of Redis 7.0.

use std::ops::Range;

use super::{Args, Command, ONE_KEY, Outcome, is_word, put_result, read, write};
use crate::error::CommandError;
use crate::memory::afford;
use crate::number::integer;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::Text;

pub(super) const COMMANDS: &[Command] = &[
    read("bitcount", -2, ONE_KEY, bitcount),
    read("bitpos", -3, ONE_KEY, bitpos),
    write("bitop", -4, (2, -1, 1), bitop),
];

const NOT_A_BIT: CommandError = CommandError::text("ERR The bit argument must be 1 or 0.");
const ONE_SOURCE: CommandError = CommandError::text("ERR BITOP NOT must be called with a single source key.");

fn bitcount(view: View<'_>, args: Args<'_>) -> Outcome {
    let Some(text) = view.read::<Text>(args[0])? else {
        return Ok(Reply::Int(0));
    };
    let bits = match &args[1..] {
        [] => 0..8 * text.len(),
        [start, end, unit @ ..] if unit.len() <= 1 => match (integer(start)?, integer(end)?) {
            (start @ ..0, end) if start > end => 0..0,
            (start, end) => bit_range(text, start, end, bits_of(unit)?),
        },
        _ => return Err(CommandError::Syntax),
    };
    let (head, bytes, tail) = split(bits);
    let edges = head.chain(tail).filter(|at| is_set(text, *at)).count();
    let inside: usize = text.parts_in(bytes).map(count_ones).sum();
    Ok(Reply::count(edges + inside))
}

fn count_ones(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|word| u64::from_le_bytes(*word).count_ones());
    let ones = words.chain(rest.iter().map(|byte| byte.count_ones()));
    ones.map(|ones| ones as usize).sum()
}

fn bitpos(view: View<'_>, args: Args<'_>) -> Outcome {
    let wanted = match integer(args[1])? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err(NOT_A_BIT),
    };
    let Some(text) = view.read::<Text>(args[0])? else {
        return Ok(Reply::Int(if wanted { -1 } else { 0 }));
    };
    let bits = match &args[2..] {
        [] => 0..8 * text.len(),
        [start] => bit_range(text, integer(start)?, -1, 8),
        [start, end, unit @ ..] if unit.len() <= 1 => {
            let (start, unit_bits) = (integer(start)?, bits_of(unit)?);
            bit_range(text, start, integer(end)?, unit_bits)
        }
        _ => return Err(CommandError::Syntax),
    };
    // Unless the range has an end, zeros follow the string.
    let behind = (!wanted && args.len() < 4 && !bits.is_empty()).then_some(bits.end);
    let found = find(text, bits, wanted).or(behind);
    Ok(found.map_or(Reply::Int(-1), Reply::count))
}

fn find(text: &Text, bits: Range<usize>, wanted: bool) -> Option<usize> {
    let among = |mut bits: Range<usize>| bits.find(|at| is_set(text, *at) == wanted);
    let (head, bytes, tail) = split(bits);
    let inside = || {
        let without = if wanted { 0 } else { u8::MAX };
        let mut all = text.parts_in(bytes.clone()).flatten();
        let at = bytes.start + all.position(|byte| *byte != without)?;
        among(8 * at..8 * (at + 1))
    };
    among(head).or_else(inside).or_else(|| among(tail))
}

/// The bits in the unit of a range, which is a byte unless an argument names it.
fn bits_of(unit: Args<'_>) -> Result<usize, CommandError> {
    match unit {
        [] => Ok(8),
        [word] if is_word(word, "BYTE") => Ok(8),
        [word] if is_word(word, "BIT") => Ok(1),
        _ => Err(CommandError::Syntax),
    }
}

/// The bits from `start` to `end`, inclusive. Negative indices count from the string's end, and one
/// before its beginning means the first unit.
fn bit_range(text: &Text, start: i64, end: i64, unit_bits: usize) -> Range<usize> {
    let units = 8 * text.len() / unit_bits;
    let place = |index: i64| {
        let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        match index {
            0.. => distance.min(units),
            _ => units.saturating_sub(distance),
        }
    };
    let (start, end) = (place(start), units.min(place(end) + 1));
    start.min(end) * unit_bits..end * unit_bits
}

/// Splits a range into the bits before its whole bytes, those bytes, and the bits after them.
fn split(bits: Range<usize>) -> (Range<usize>, Range<usize>, Range<usize>) {
    let bytes = bits.start.div_ceil(8)..bits.end / 8;
    match bytes.is_empty() {
        true => (bits, 0..0, 0..0),
        false => (
            bits.start..8 * bytes.start,
            bytes.clone(),
            8 * bytes.end..bits.end,
        ),
    }
}

/// The first bit of a byte is its highest one.
fn is_set(text: &Text, bit: usize) -> bool {
    text.slice(bit / 8..bit / 8 + 1)[0] & 0x80 >> (bit % 8) != 0
}

fn bitop(store: &mut Store, args: Args<'_>) -> Outcome {
    let (view, sources) = (store.view(), &args[2..]);
    let result = match &args[0].to_ascii_lowercase()[..] {
        b"and" => combine(view, sources, u8::MAX, |result, byte| result & byte),
        b"or" => combine(view, sources, 0, |result, byte| result | byte),
        b"xor" => combine(view, sources, 0, |result, byte| result ^ byte),
        b"not" if sources.len() == 1 => combine(view, sources, 0, |_, byte| !byte),
        b"not" => Err(ONE_SOURCE),
        _ => Err(CommandError::Syntax),
    }?;
    Ok(put_result(store, args[1], result.len(), Text::from(&result[..])))
}

/// Folds the strings byte by byte, from `initial`. Zeros pad each to the length of the longest.
fn combine(
    view: View<'_>,
    keys: Args<'_>,
    initial: u8,
    operation: impl Fn(u8, u8) -> u8,
) -> Result<Vec<u8>, CommandError> {
    let texts = keys.iter().map(|key| view.read::<Text>(key));
    let texts = texts.collect::<Result<Vec<_>, _>>()?;
    let longest = texts.iter().flatten().map(|text| text.len()).fold(0, usize::max);
    // The store gets a copy of the result.
    afford(2 * longest)?;
    let mut result = vec![initial; longest];
    for text in texts {
        let mut rest = &mut result[..];
        for part in text.into_iter().flat_map(Text::parts) {
            let here;
            (here, rest) = rest.split_at_mut(part.len());
            for (result, byte) in here.iter_mut().zip(part) {
                *result = operation(*result, *byte);
            }
        }
        rest.iter_mut().for_each(|result| *result = operation(*result, 0));
    }
    Ok(result)
}
