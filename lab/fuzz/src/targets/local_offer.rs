//! A target's offer of shared memory.

use outlive_fabric::local::offer::{Offer, pieces};
use outlive_fabric::verbs::ExposedRange;
use outlive_fabric::{RemoteKey, Rights};

use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "local_offer",
    about: "where a unit on the same host has a region's memory",
    run,
    seeds,
    allowance_bytes: 64 << 10,
};

fn run(input: &[u8]) {
    let Some(offer) = Offer::decode(input) else {
        return;
    };
    assert_eq!(
        offer.encode().and_then(|bytes| Offer::decode(&bytes)).as_ref(),
        Some(&offer)
    );
    for range in &offer.ranges {
        let found = pieces(&offer.ranges, range.key, range.offset, range.len);
        for (number, piece) in found.into_iter().flatten() {
            assert!(piece.end <= offer.ranges[number].len);
        }
    }
}

fn seeds() -> Vec<Seed> {
    let range = |number: u64| ExposedRange {
        key: RemoteKey(7),
        offset: number * 4096,
        at: number << 20,
        len: 4096,
        rights: Rights::ReadWrite,
    };
    let offer = Offer {
        process: 1,
        medium: 3,
        gate: 4,
        nonce: [5; 16],
        ranges: (0..2).map(range).collect(),
    };
    vec![("two-extents", offer.encode().expect("two ranges fit"))]
}
