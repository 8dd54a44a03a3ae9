//! Child processes of the commands under test.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Waits until none of these processes runs any more.
pub(crate) fn await_gone(processes: &BTreeSet<u32>) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while processes.iter().any(|process| is_alive(*process)) {
        assert!(Instant::now() < deadline, "a process stays behind");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The first thread of a process can be a zombie while the others still hold its files and ports.
fn is_alive(process: u32) -> bool {
    stat(process).is_some_and(|stat| stat.num_threads > 1 || !matches!(stat.state, 'Z' | 'X'))
}

/// The running child processes of a process.
pub(crate) fn children(parent: u32) -> BTreeSet<u32> {
    outlive_procfs::processes()
        .filter(|process| stat(*process).is_some_and(|stat| stat.ppid == parent.cast_signed()))
        .collect()
}

/// All descendants of a process.
pub(crate) fn below(ancestor: u32) -> BTreeSet<u32> {
    let mut below = BTreeSet::new();
    let mut parents = vec![ancestor];
    while let Some(parent) = parents.pop() {
        let found = children(parent);
        parents.extend(&found);
        below.extend(found);
    }
    below
}

fn stat(process: u32) -> Option<outlive_procfs::Stat> {
    outlive_procfs::read(process, "stat").ok()
}
