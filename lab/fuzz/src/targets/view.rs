//! The view of a mirrored region: the input as it is, and with a matching checksum.

use outlive_layout::checksum::Checksum;
use outlive_layout::view::{MAX_MEMBERS, VIEW_BYTES, View};
use outlive_layout::{MemberRole, RegionId};

use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "view",
    about: "which copies of a mirrored region are in sync",
    run,
    seeds,
    allowance_bytes: 64 << 10,
};

const REGION: RegionId = RegionId([1; 16]);
/// Offsets of the checksum and what follows it, and of the numbers that it begins with.
const CHECKSUM_AT: usize = 12;
const BODY_AT: usize = 16;
const GENERATION_AT: usize = 32;
const NUMBER_AT: usize = 40;

fn run(input: &[u8]) {
    check(input);
    if input.len() >= VIEW_BYTES {
        let mut sealed = input[..VIEW_BYTES].to_vec();
        sealed[CHECKSUM_AT..BODY_AT].fill(0);
        let number = |at: usize| u64::from_le_bytes(*sealed[at..].first_chunk().expect("long enough"));
        let crc = Checksum::seeded(REGION, number(GENERATION_AT), number(NUMBER_AT));
        let crc = crc.with(&sealed).value();
        sealed[CHECKSUM_AT..BODY_AT].copy_from_slice(&crc.to_le_bytes());
        check(&sealed);
    }
}

fn check(bytes: &[u8]) {
    let Some(view) = View::decode(REGION, bytes) else {
        return;
    };
    assert!(view.members.len() <= MAX_MEMBERS);
    assert_eq!(View::decode(REGION, &view.encode(REGION)), Some(view));
}

fn seeds() -> Vec<Seed> {
    let members = [
        ([2; 16], MemberRole::Mirror),
        ([3; 16], MemberRole::Mirror),
        ([4; 16], MemberRole::Witness),
    ];
    let growing = View::growing([2; 16], members);
    vec![
        ("first", View::first(members).encode(REGION).to_vec()),
        ("growing", growing.encode(REGION).to_vec()),
    ]
}
