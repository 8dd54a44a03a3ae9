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
    stat(process).is_some_and(|stat| stat.threads > 1 || !matches!(stat.state, 'Z' | 'X'))
}

/// The running child processes of a process.
pub(crate) fn children(parent: u32) -> BTreeSet<u32> {
    let processes = std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    processes
        .filter(|process| stat(*process).is_some_and(|stat| stat.parent == parent))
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

struct Stat {
    state: char,
    parent: u32,
    threads: u32,
}

fn stat(process: u32) -> Option<Stat> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name, in parentheses, may contain spaces.
    let mut fields = stat[stat.rfind(')')? + 1..].split_whitespace();
    Some(Stat {
        state: fields.next()?.chars().next()?,
        parent: fields.next()?.parse().ok()?,
        threads: fields.nth(15)?.parse().ok()?,
    })
}
