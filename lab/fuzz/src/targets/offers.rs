//! A unit's description of the memory that a client's adapter may access.

use outlive_fabric::RemoteKey;
use outlive_fabric::verbs::offer::{Offer, Remote, RemoteRange};

use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "offers",
    about: "what a unit tells a client's adapter",
    run,
    seeds,
    allowance_bytes: 64 << 10,
};

fn run(input: &[u8]) {
    let Some(offer) = Offer::decode(input) else {
        return;
    };
    let again = offer.encode().expect("what decodes encodes");
    assert_eq!(Offer::decode(&again).as_ref(), Some(&offer));
    for range in &offer.ranges {
        let end = range.offset + range.len;
        // Every piece lies within the offered memory, even if a larger range is requested.
        for (remote, len) in offer.pieces(range.key, range.offset.saturating_sub(5)..end.saturating_add(5)) {
            let inside = |range: &RemoteRange| {
                let begun = remote.address.checked_sub(range.remote.address);
                begun.is_some_and(|begun| begun + len <= range.len)
            };
            assert!(offer.ranges.iter().any(inside));
        }
    }
}

fn seeds() -> Vec<Seed> {
    let range = |key, offset, len, address| RemoteRange {
        key: RemoteKey(key),
        offset,
        len,
        remote: Remote { address, key: 7 },
    };
    let offer = Offer {
        ranges: vec![
            range(1, 0, 4096, 1 << 40),
            range(1, 4096, 100, 9),
            range(2, 0, 4096, 4096),
        ],
        flush: Some(3),
        read_back: true,
        publish: true,
        windows: true,
    };
    vec![("three-ranges", offer.encode().expect("few").to_vec())]
}
