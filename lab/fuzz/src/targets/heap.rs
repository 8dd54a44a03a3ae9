//! The sets of a heap.

use outlive_heap::format::{Changes, HEADER_BYTES, Header, each_run};

use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "heap",
    about: "the header and the changed bytes of a heap's commit",
    run,
    seeds,
    allowance_bytes: 1 << 20,
};

const HEADER: Header = Header::EMPTY;

fn run(input: &[u8]) {
    if let Ok((kind, header, _)) = Header::decode(input) {
        // Changes that raise the size have version 2, and so another checksum.
        let same = if input[6..8] == [2, 2] {
            7..HEADER_BYTES - 4
        } else {
            0..HEADER_BYTES
        };
        assert_eq!(input[same.clone()], header.encode(kind)[same]);
    }
    // Whatever the header says, because few mutations keep its checksum valid.
    if let Some(heap) = applied(input) {
        assert!(applied(&changes_to(&heap)) == Some(heap));
    }
}

/// A heap of zeroes after these changes.
fn applied(set: &[u8]) -> Option<Vec<u8>> {
    let mut heap = vec![0; HEADER.top];
    let apply = |offset: usize, bytes: &[u8]| heap[offset..][..bytes.len()].copy_from_slice(bytes);
    each_run(set.get(HEADER_BYTES..)?, HEADER.top, apply).ok()?;
    Some(heap)
}

fn changes_to(heap: &[u8]) -> Vec<u8> {
    let mut changes = Changes::new(&HEADER);
    changes.compare(0, &vec![0; heap.len()], heap);
    changes.payload().to_vec()
}

fn seeds() -> Vec<Seed> {
    let mut heap = vec![0; HEADER.top];
    for run in [0..1, 250..270, HEADER.top - 1..HEADER.top] {
        heap[run].fill(7);
    }
    vec![("three-runs", changes_to(&heap))]
}
