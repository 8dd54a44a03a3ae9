//! Writes a set in pieces, as its bytes or as a line of JSON.

use serde_json::Value;

use crate::failure::Failure;
use crate::fetch::{Item, Payload};
use crate::views;

/// Bytes of a payload that are in memory at a time.
const PIECE_BYTES: u64 = 1 << 20;

pub(super) type Sink<'a, T> = &'a mut dyn FnMut(&T) -> Result<(), Failure>;

pub(super) fn bytes(item: &Item, payload: &mut Payload<'_>, out: Sink<'_, [u8]>) -> Result<(), Failure> {
    let mut starts = (0..item.bytes.div_ceil(PIECE_BYTES)).map(|number| number * PIECE_BYTES);
    starts.try_for_each(|start| out(&payload.piece(start..item.bytes.min(start + PIECE_BYTES))?))
}

/// The line is that of [`views::set_with_payload`].
pub(super) fn json(item: &Item, payload: &mut Payload<'_>, out: Sink<'_, [u8]>) -> Result<(), Failure> {
    let is_text = text(item, payload, &mut |_| Ok(()))?;
    let mut value = views::item(item);
    value[if is_text { "text" } else { "hex" }] = "".into();
    let line = format!("{value}\n");
    let (before, after) = line.split_at(1 + line.find("\"\"").expect("the payload's field is empty"));
    out(before.as_bytes())?;
    if is_text {
        text(item, payload, &mut |piece| {
            let quoted = Value::from(piece).to_string();
            out(&quoted.as_bytes()[1..quoted.len() - 1])
        })?;
    } else {
        bytes(item, payload, &mut |piece| out(hex::encode(piece).as_bytes()))?;
    }
    out(after.as_bytes())
}

/// Cuts a payload between characters. Returns false as soon as it is not UTF-8.
fn text(item: &Item, payload: &mut Payload<'_>, out: Sink<'_, str>) -> Result<bool, Failure> {
    let mut start = 0;
    while start < item.bytes {
        let piece = payload.piece(start..item.bytes.min(start + PIECE_BYTES))?;
        let valid = piece.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        if valid.is_empty() {
            return Ok(false);
        }
        out(valid)?;
        start += valid.len() as u64;
    }
    Ok(true)
}
