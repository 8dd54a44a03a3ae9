//! A reader's stored position: the input as it is, and with a matching checksum. A region is then
//! followed from this position.

use arbitrary::Unstructured;
use outlive_layout::checksum::Checksum;
use outlive_layout::{Position, Reader, RegionId};

use super::region::REGION;
use super::region::history::History;
use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "positions",
    about: "where a reader stood, kept by another process",
    run,
    seeds,
    // The region, and the data that is read from it.
    allowance_bytes: 8 << 20,
};

/// Offset of a position's checksum, and of the bytes that it covers.
const CHECKSUM_AT: usize = 12;
const BODY_AT: usize = 16;

fn run(input: &[u8]) {
    check(input);
    if let Some(body) = input.get(BODY_AT..) {
        let crc = Checksum::unseeded().with(body).value();
        let mut sealed = input.to_vec();
        sealed[CHECKSUM_AT..BODY_AT].copy_from_slice(&crc.to_le_bytes());
        check(&sealed);
    }
}

fn check(bytes: &[u8]) {
    let Ok(position) = Position::decode(bytes) else {
        return;
    };
    assert_eq!(position.encode(), bytes);
    let mut region = lived_in().region;
    let mut cursor = position.cursor;
    let len = region.len();
    let mut reader = Reader::open(&mut region, REGION, len).expect("a region");
    // The result does not matter: it must end, and must not read outside the region.
    let _ = reader.follow(&mut region, &mut cursor);
}

fn lived_in() -> History {
    let life = [
        0, 0, 16, 0, 1, 0, 2, 5, 6, 7, 0, 3, 9, 0, 4, 10, 0, 5, 7, 0, 6, 6, 0, 0, 0, 0, 0, 0, 0, 0,
    ];
    History::live(&mut Unstructured::new(&life)).expect("a whole life")
}

fn seeds() -> Vec<Seed> {
    let mut region = lived_in().region;
    let len = region.len();
    let mut reader = Reader::open(&mut region, REGION, len).expect("a region");
    let reading = reader.read(&mut region, &outlive_layout::ReadOptions::default());
    let position = |region, cursor| Position {
        region,
        incarnation: 1,
        cursor,
        snapshot: (1, 1),
    };
    let end = reading.expect("it is whole").cursor;
    vec![
        ("end", position(REGION, end).encode().to_vec()),
        (
            "beginning",
            position(RegionId([1; 16]), outlive_layout::Cursor::beginning())
                .encode()
                .to_vec(),
        ),
    ]
}
