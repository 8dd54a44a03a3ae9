//! The manifest of a group.

use outlive_layout::group::{Manifest, Shard};

use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "manifest",
    about: "which snapshots of a group belong together",
    run,
    seeds,
    allowance_bytes: 64 << 10,
};

fn run(input: &[u8]) {
    if let Ok(manifest) = Manifest::decode(input) {
        assert_eq!(manifest.encode(), input);
    }
}

fn seeds() -> Vec<Seed> {
    let shard = |rank| Shard {
        region: format!("run.{rank}"),
        sequence: 7,
        coordinator: 1,
    };
    let manifest = Manifest {
        shards: (0..2).map(shard).collect(),
        note: b"step 5".to_vec(),
    };
    vec![("two-ranks", manifest.encode())]
}
