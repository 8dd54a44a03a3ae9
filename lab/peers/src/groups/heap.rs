//! Durable commits of a heap against transactions of LMDB. Each replaces scattered values.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use outlive_harness::{Row, Target, Unit as Counts};
use outlive_heap::{Heap, Options};

use crate::error::{PeerError, Result};
use crate::stage::{Stage, compile, output};
use crate::unit::Unit;

/// As large as in `lmdb.c`.
type Value = [usize; 12];

/// Distance between two changed values. It is prime, so nearly each change is in another page.
const STRIDE: usize = 1_000_003;

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let lmdb = stage.folder_of("lmdb")?;
    compile(&lmdb, "lmdb", include_str!("lmdb.c"), "lmdb")?;
    let (bytes, medium) = if stage.quick {
        (16 << 20, "64MiB")
    } else {
        (256 << 20, "700MiB")
    };
    let unit = Unit::start(stage, "heap", medium)?;
    let mut heap = Heap::open(&unit.session()?, "heap", &Options::new(bytes + (64 << 10)))?.own()?;
    let keys = bytes / size_of::<Value>();
    heap.slice::<Value>("values", keys)?.fill([1; 12]);
    // The later commits close the pages that the first one has changed.
    for _ in 0..3 {
        heap.commit()?.wait()?;
    }
    let (mut rows, time) = (Vec::new(), stage.round_time());
    for (changes, target) in [(1, 1.0), (10, 1.8), (1000, 3.0)] {
        let systems: [&mut dyn FnMut() -> Result<f64>; 2] =
            [&mut || heap_rate(&mut heap, keys, changes, time), &mut || {
                lmdb_rate(&lmdb, keys, changes, time)
            }];
        let [ours, theirs] = stage.compare(systems, stage.rounds(), Counts::PerSecond, |rate| rate())?;
        rows.push(Row {
            group: "heap",
            case: format!("{changes} of {keys} values, by {}", heap.finder()),
            unit: Counts::PerSecond,
            ours,
            baseline: Some(("LMDB", theirs)),
            target: Some(Target::times(target)),
        });
    }
    Ok(rows)
}

fn heap_rate(heap: &mut Heap, keys: usize, changes: usize, time: Duration) -> Result<f64> {
    let (mut number, began, mut commits) = (*heap.value::<usize>("changes")?, Instant::now(), 0.0);
    while began.elapsed() < time {
        let values = heap.slice::<Value>("values", keys)?;
        for _ in 0..changes {
            number += 1;
            values[number * STRIDE % keys].fill(number);
        }
        heap.commit()?.wait()?;
        commits += 1.0;
    }
    *heap.value("changes")? = number;
    Ok(commits / began.elapsed().as_secs_f64())
}

fn lmdb_rate(folder: &Path, keys: usize, changes: usize, time: Duration) -> Result<f64> {
    let numbers = [
        keys.to_string(),
        changes.to_string(),
        time.as_millis().to_string(),
    ];
    let answer = output(Command::new(folder.join("lmdb")).arg(folder).args(numbers))?;
    answer
        .trim()
        .parse()
        .map_err(|_| PeerError::Answer { peer: "LMDB", answer })
}
