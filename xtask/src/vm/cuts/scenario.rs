//! The steps that the guest runs while power is cut, and the contents that a region may have after
//! each cut.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;

use crate::vm::machine::quoted;

/// One command of the scenario. All use the same region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Size in KiB.
    Create(u32),
    /// One snapshot of this many bytes.
    Save(usize),
    /// Number of pipelined updates, and bytes per update.
    Append(usize, usize),
    Clear,
    /// New size in KiB.
    Resize(u32),
    TakeOver,
    /// Kills the unit and starts it again.
    Restart,
    Delete,
}

use Step::{Append, Clear, Create, Delete, Resize, Restart, Save, TakeOver};

/// Every operation on a region. Its journal holds about 30 updates of 1,000 bytes, so later updates
/// overwrite those that a snapshot covers.
pub(super) const SCENARIO: &[Step] = &[
    Create(128),
    Append(3, 100),
    Save(20_000),
    Append(20, 1000),
    Save(30_000),
    Append(20, 1000),
    TakeOver,
    Append(2, 100),
    Save(10),
    Append(20, 1000),
    Clear,
    Append(2, 70),
    Resize(256),
    Append(20, 1000),
    Restart,
    Append(1, 5000),
    Save(32_000),
    Delete,
    Create(128),
    Append(2, 1000),
];

/// The contents of a region: its newest snapshot and the updates after it. `None` if the region
/// does not exist.
pub(super) type Contents = Option<Vec<String>>;

/// The guest's script for these steps. The data to save is written to `folder`, which the guest can
/// read.
pub(super) fn script(steps: &[Step], folder: &Path) -> io::Result<String> {
    let mut script = String::new();
    for (number, step) in steps.iter().enumerate() {
        let sets = step.sets(number);
        let payload = folder.join(format!("payload-{number}"));
        if !sets.is_empty() {
            fs::write(&payload, sets.join("\n"))?;
        }
        let payload = quoted(&payload.to_string_lossy());
        let command = match step {
            Create(size) => format!("region create orders --slots 2 --size {size}KiB"),
            Save(_) => format!("save orders {payload}"),
            Append(..) => format!("append orders --lines {payload}"),
            Clear => "clear orders --yes".to_owned(),
            Resize(size) => format!("region resize orders --size {size}KiB"),
            TakeOver => "takeover orders".to_owned(),
            Delete => "region rm orders --yes".to_owned(),
            Restart => {
                let _ = writeln!(script, "step {number} restart");
                continue;
            }
        };
        let _ = writeln!(script, "step {number} \"$outlive\" {command}");
    }
    Ok(script)
}

/// The possible contents after a cut, given the acknowledgements that were written before it.
pub(super) fn allowed(steps: &[Step], acknowledged: &str) -> BTreeSet<Contents> {
    let told = |word: &str| acknowledged.lines().filter(|line| line.starts_with(word)).count();
    let done = told("done ");
    let mut contents = None;
    for (number, step) in steps.iter().enumerate().take(done) {
        contents = step.after(number, contents, usize::MAX);
    }
    let mut allowed = BTreeSet::from([contents.clone()]);
    if told("begun ") > done {
        // This step was not acknowledged, so it may have made any progress. Updates become
        // persistent one after the other.
        let sets = steps[done].sets(done).len().max(1);
        allowed.extend((1..=sets).map(|sets| steps[done].after(done, contents.clone(), sets)));
    }
    allowed
}

impl Step {
    /// The sets that this step saves or appends.
    fn sets(self, number: usize) -> Vec<String> {
        let (count, length) = match self {
            Save(length) => (1, length),
            Append(count, length) => (count, length),
            _ => (0, 0),
        };
        let set = |set: usize| format!("{number}.{set} ").repeat(length / 4 + 1)[..length].to_owned();
        (0..count).map(set).collect()
    }

    /// The region's contents after the first `count` sets of this step.
    fn after(self, number: usize, before: Contents, count: usize) -> Contents {
        match self {
            Create(_) | Clear => Some(Vec::new()),
            Save(_) => Some(self.sets(number)),
            Append(..) => before.map(|mut sets| {
                sets.extend(self.sets(number).into_iter().take(count));
                sets
            }),
            Resize(_) | TakeOver | Restart => before,
            Delete => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_promised_must_be_there_and_what_was_begun_may() {
        let steps = [Create(128), Append(2, 4), Save(4), Delete];
        let (first, second, saved) = ("1.0 ".to_owned(), "1.1 ".to_owned(), "2.0 ".to_owned());
        let after = |said: &str| allowed(&steps, said);
        assert_eq!(after("begun 0\n"), BTreeSet::from([None, Some(vec![])]));
        assert_eq!(after("begun 0\ndone 0\n"), BTreeSet::from([Some(vec![])]));
        let appending = "begun 0\ndone 0\nbegun 1\n";
        let both = vec![first.clone(), second];
        assert_eq!(
            after(appending),
            BTreeSet::from([Some(vec![]), Some(vec![first]), Some(both.clone())])
        );
        let saving = format!("{appending}done 1\nbegun 2\n");
        assert_eq!(
            after(&saving),
            BTreeSet::from([Some(both), Some(vec![saved.clone()])])
        );
        let deleting = format!("{saving}done 2\nbegun 3\n");
        assert_eq!(after(&deleting), BTreeSet::from([Some(vec![saved]), None]));
    }
}
