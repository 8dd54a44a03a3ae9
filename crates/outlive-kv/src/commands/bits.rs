//! Strings that are changed in place: `SETRANGE`, and single bits.

use super::{Args, Command, ONE_KEY, Outcome, read, write};
use crate::error::CommandError;
use crate::limits::MAX_PADDED_BYTES;
use crate::number::integer;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::Text;

pub(super) const COMMANDS: &[Command] = &[
    write("setrange", 4, ONE_KEY, setrange),
    write("setbit", 4, ONE_KEY, setbit),
    read("getbit", 3, ONE_KEY, getbit),
];

fn setrange(store: &mut Store, args: Args<'_>) -> Outcome {
    let offset = usize::try_from(integer(args[1])?).map_err(|_| CommandError::Offset)?;
    let length = store.view().read::<Text>(args[0])?.map_or(0, Text::len);
    if args[2].is_empty() {
        return Ok(Reply::count(length));
    }
    overwrite(store, args[0], offset, args[2])?;
    Ok(Reply::count(length.max(offset + args[2].len())))
}

pub(super) fn overwrite(
    store: &mut Store,
    key: &[u8],
    offset: usize,
    bytes: &[u8],
) -> Result<(), CommandError> {
    let length = store.view().read::<Text>(key)?.map_or(0, Text::len);
    // A string that is longer already can be changed, but not made longer.
    if offset.saturating_add(bytes.len()) > MAX_PADDED_BYTES.max(length) {
        return Err(CommandError::PaddedTooLong);
    }
    store.change_or_make::<Text>(key)?.overwrite(offset, bytes);
    Ok(())
}

fn setbit(store: &mut Store, args: Args<'_>) -> Outcome {
    let (byte, mask) = bit_at(args[1])?;
    let is_set = match args[2] {
        b"0" => false,
        b"1" => true,
        _ => return Err(CommandError::NotABit),
    };
    let old = byte_at(store.view(), args[0], byte)?;
    let new = if is_set { old | mask } else { old & !mask };
    overwrite(store, args[0], byte, &[new])?;
    Ok(Reply::flag(old & mask != 0))
}

fn getbit(view: View<'_>, args: Args<'_>) -> Outcome {
    let (byte, mask) = bit_at(args[1])?;
    Ok(Reply::flag(byte_at(view, args[0], byte)? & mask != 0))
}

/// The byte with this bit, and the bit within it. The first bit is the highest one.
fn bit_at(offset: &[u8]) -> Result<(usize, u8), CommandError> {
    // Redis's limit: the bits of 512 MB.
    let offset = integer(offset).ok().and_then(|offset| u32::try_from(offset).ok());
    let offset = offset.ok_or(CommandError::BitOffset)?;
    Ok(((offset / 8) as usize, 0x80 >> (offset % 8)))
}

/// A byte of a string; 0 behind its end.
fn byte_at(view: View<'_>, key: &[u8], place: usize) -> Result<u8, CommandError> {
    let text = view.read::<Text>(key)?.filter(|text| place < text.len());
    Ok(text.map_or(0, |text| text.slice(place..place + 1)[0]))
}
