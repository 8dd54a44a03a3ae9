//! A region that was written by a primary, and then damaged. The input controls both.
//!
//! Without forged checksums, every state that is read, followed or recovered must be one that the
//! primary had. This holds although bits are flipped, ranges are zeroed or filled, parts are copied
//! over others, and old bytes return. With forged checksums any state may be read, but no access
//! may leave the region, and everything must end.

use arbitrary::{Result, Unstructured};

use super::region::examine::{Expected, examine};
use super::region::history::History;
use super::region::reseal::{logical, reseal, reseal_for};
use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "region_damage",
    about: "a checkpoint region that was written, and then damaged",
    run,
    seeds,
    allowance_bytes: 8 << 20,
};

/// Most places that one input damages.
const MAX_DAMAGES: usize = 12;
/// Most bytes that one damage covers.
const MAX_DAMAGE_BYTES: usize = 512;

fn run(input: &[u8]) {
    // An error only means that the input is too short.
    let _ = damaged(&mut Unstructured::new(input));
}

fn damaged(input: &mut Unstructured<'_>) -> Result<()> {
    let forging = input.arbitrary::<bool>()?;
    let mut history = History::live(input)?;
    let damages = usize::from(input.arbitrary::<u8>()?) % (MAX_DAMAGES + 1);
    for _ in 0..damages {
        if forging {
            forge(&mut history, input)?;
        } else {
            damage(&mut history, input)?;
        }
    }
    let states = (!forging).then_some(history.states.as_slice());
    examine(&mut history.region, Expected(states), history.backup.as_ref());
    Ok(())
}

/// An offset near something that was written, or anywhere.
fn place(history: &History, input: &mut Unstructured<'_>) -> Result<usize> {
    let len = history.region.bytes.len();
    let (near, offset): (u8, u16) = (input.arbitrary()?, input.arbitrary()?);
    let at = match history.places.get(usize::from(near)) {
        Some(place) => usize::try_from(*place).expect("inside the region") + usize::from(offset) % 256,
        None => usize::from(offset) * 8,
    };
    Ok(at % len)
}

fn damage(history: &mut History, input: &mut Unstructured<'_>) -> Result<()> {
    let at = place(history, input)?;
    let len = 1 + usize::from(input.arbitrary::<u16>()?) % MAX_DAMAGE_BYTES;
    let end = (at + len).min(history.region.bytes.len());
    let seed: u16 = input.arbitrary()?;
    let bytes = &mut history.region.bytes;
    match input.arbitrary::<u8>()? % 5 {
        0 => bytes[at] ^= 1 << (seed % 8),
        1 => bytes[at..end].fill(0),
        // The filler byte is a hash of the input, so that no input can write a valid checksum.
        2 => bytes[at..end].fill(mixed(seed)),
        3 => {
            let from = usize::from(seed) * 8 % (bytes.len() - (end - at) + 1);
            bytes.copy_within(from..from + (end - at), at);
        }
        _ => {
            if let Some(past) = history.past.get(usize::from(seed) % history.past.len().max(1)) {
                bytes[at..end].copy_from_slice(&past[at..end]);
            }
        }
    }
    Ok(())
}

fn mixed(seed: u16) -> u8 {
    u64::from(seed).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes()[6]
}

/// Writes a number of the input into a field, and updates the checksums.
fn forge(history: &mut History, input: &mut Unstructured<'_>) -> Result<()> {
    let (near, field): (u8, u8) = (input.arbitrary()?, input.arbitrary()?);
    let number: u64 = input.arbitrary()?;
    let place = history.places[usize::from(near) % history.places.len()];
    let at = usize::try_from(place).expect("inside the region") + usize::from(field) % 112;
    // The checksum is computed for the position that the header names before the change or after
    // it.
    let lies_at = (field >= 112).then(|| logical(&history.region.bytes, place));
    let number = number.to_le_bytes();
    let width = [1, 2, 4, 8][usize::from(input.arbitrary::<u8>()?) % 4];
    if let Some(into) = history.region.bytes.get_mut(at..at + width) {
        into.copy_from_slice(&number[..width]);
    }
    match lies_at {
        Some(logical) => reseal_for(&mut history.region.bytes, place, logical),
        None => reseal(&mut history.region.bytes, place),
    }
    Ok(())
}

fn seeds() -> Vec<Seed> {
    // The region's shape, its steps, then the damage: see `History::live` and `damage`.
    let life = [
        0, 0, 24, // two slots, the smallest ring, 24 steps
        0, 10, 0, 200, 5, 6, 7, 0, 30, 11, 0, 255, 1, 255, 2, 255, 7, 9, 0, 3, 10, 0, 77, 0, 255, 0, 255, 0,
        255, 7, 11, 0, 1, 8, 2, 0, 9,
    ];
    let with = |forging: u8, damages: &[u8]| [&[forging][..], &life, damages].concat();
    vec![
        ("whole", with(0, &[0])),
        (
            "flipped",
            with(0, &[2, 5, 3, 0, 0, 0, 3, 0, 0, 9, 90, 0, 0, 0, 1, 0, 0]),
        ),
        (
            "zeroed",
            with(0, &[2, 7, 0, 0, 64, 0, 0, 0, 1, 255, 0, 8, 200, 1, 0, 0, 1]),
        ),
        ("old-bytes", with(0, &[1, 6, 0, 0, 0, 2, 1, 0, 4])),
        ("copied", with(0, &[1, 8, 0, 0, 112, 0, 40, 5, 3])),
        (
            "forged-length",
            with(1, &[1, 5, 64, 255, 255, 255, 255, 255, 255, 255, 127, 3]),
        ),
        ("forged-stride", with(1, &[1, 6, 72, 8, 0, 0, 0, 0, 0, 0, 0, 3])),
        (
            "forged-place",
            with(1, &[1, 6, 112 + 48, 0, 1, 0, 0, 0, 0, 0, 0, 3]),
        ),
        (
            "forged-geometry",
            with(1, &[1, 0, 64, 0, 64, 0, 0, 0, 0, 0, 0, 3]),
        ),
    ]
}
