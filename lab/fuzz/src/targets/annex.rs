//! The annex of a snapshot: the input as it is, and with a matching checksum behind it.

use outlive_layout::checksum::Checksum;
use outlive_layout::{Annex, RegionId, Seal};

use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "annex",
    about: "a snapshot's label and the checksums of its sections",
    run,
    seeds,
    allowance_bytes: 64 << 10,
};

const REGION: RegionId = RegionId([1; 16]);
const PAYLOAD: [u8; 30] = [7; 30];

fn seal() -> Seal {
    Seal {
        slot: 0,
        generation: 1,
        sequence: 2,
        time_ns: 0,
        length: PAYLOAD.len() as u64,
        journal_start: 0,
        floor: 0,
        payload_crc: Seal::payload_checksum(REGION, 1, 2).with(&PAYLOAD).value(),
    }
}

fn run(input: &[u8]) {
    let crc = Checksum::seeded(REGION, 1, 2).with(input).value();
    for bytes in [input, &[input, &crc.to_le_bytes()].concat()] {
        let annex = Annex::of(REGION, &seal(), bytes);
        assert_eq!(Annex::of(REGION, &seal(), &annex.encode(REGION, &seal())), annex);
    }
}

fn seeds() -> Vec<Seed> {
    let sums = [Checksum::unseeded().with(&PAYLOAD[..10]); 3];
    let mut bytes = Annex::new("step 5", 30, 10, &sums).encode(REGION, &seal());
    bytes.truncate(bytes.len() - 4);
    vec![("labelled", bytes)]
}
