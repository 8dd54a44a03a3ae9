//! Reports a program that has never used its directory on this host. Nothing of it is kept then.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use crate::mount::Usage;

/// A program may serve for this long before its first use of the directory.
const FIRST_USE_WITHIN: Duration = Duration::from_secs(60);

/// Covers all runs of the program under one supervisor, because the kernel's cache can hide the
/// reads of a later run.
#[derive(Default)]
pub(crate) struct Unused {
    usage: Usage,
    has_reported_end: Cell<bool>,
}

impl Unused {
    /// The record in which a mount notes each use.
    pub(crate) fn usage(&self) -> Usage {
        self.usage.clone()
    }

    pub(crate) fn is_overdue(&self, served_for: Duration) -> bool {
        served_for >= FIRST_USE_WITHIN && !self.usage.is_used()
    }

    /// The warning for a program that is [overdue](Self::is_overdue).
    pub(crate) fn while_serving(directory: &Path, workdir: &Path) -> String {
        describe("has served for a minute", directory, workdir)
    }

    /// The warning for a program that has ended. Restarts do not repeat it.
    pub(crate) fn at_end(&self, directory: &Path, workdir: &Path) -> Option<String> {
        let is_due = !self.usage.is_used() && !self.has_reported_end.replace(true);
        // No status shows this one, and it must stand out from the program's own last lines.
        is_due.then(|| format!("warning: {}", describe("has ended", directory, workdir)))
    }
}

fn describe(event: &str, directory: &Path, workdir: &Path) -> String {
    let kept = directory.display();
    let advice = match workdir.starts_with(directory) {
        true => "check the paths in its configuration".to_owned(),
        false => format!(
            "it starts in {}, so add `--workdir {kept}`, or check the paths in its configuration",
            workdir.display()
        ),
    };
    format!(
        "the program {event} and has never used {kept} on this host, and files elsewhere are not kept: {advice}"
    )
}
