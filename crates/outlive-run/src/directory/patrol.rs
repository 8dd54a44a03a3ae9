//! Paces the search for what another process has done to the directory, and knows what of that, or
//! of a full disk, needs a person.

use std::io;
use std::time::{Duration, Instant};

use rustix::fs::fstatvfs;

use crate::directory::replica::{Replica, Sweep};

/// Files that are looked at in a second. That takes a few hundredths of a processor.
const FILES_PER_SECOND: u32 = 10_000;
/// Pause between two sweeps.
const REST: Duration = Duration::from_millis(500);
/// How long a host looks before it serves.
const BEFORE_SERVING: Duration = Duration::from_millis(20);
/// Files between two looks at the clock.
const STEP: usize = 100;
/// A disk with less room is nearly full.
const LEAST_FREE_BYTES: u64 = 32 << 20;

#[derive(Default)]
pub(crate) struct Patrol {
    sweep: Sweep,
    /// When the next step is due.
    due: Option<Instant>,
    warning: Option<String>,
}

impl Patrol {
    /// Does the part of a sweep that is due.
    pub(crate) fn look(&mut self, replica: &Replica) -> io::Result<()> {
        let now = Instant::now();
        // After a long pause, not in one burst.
        let due = self.due.get_or_insert(now);
        *due = (*due).max(now.checked_sub(REST).unwrap_or(now));
        while *due <= now {
            *due += Duration::from_secs(1) / FILES_PER_SECOND * u32::try_from(STEP).unwrap_or(1);
            if replica.sweep_some(&mut self.sweep, STEP)? {
                *due = now + REST;
                self.warning = warning(replica);
            }
        }
        Ok(())
    }

    /// Looks at as many files as a takeover has time for.
    pub(crate) fn look_briefly(replica: &Replica) -> io::Result<()> {
        let (began, mut sweep) = (Instant::now(), Sweep::default());
        while replica.tree().file_count() <= FILES_PER_SECOND as usize && began.elapsed() < BEFORE_SERVING {
            if replica.sweep_some(&mut sweep, STEP)? {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.warning.clone()
    }
}

fn warning(replica: &Replica) -> Option<String> {
    let free = fstatvfs(replica.root()).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    let full = (free < LEAST_FREE_BYTES).then(|| {
        format!(
            "the disk below {} is nearly full: make room there",
            replica.dir().display()
        )
    });
    let aside = replica.aside().map(|folder| {
        let hidden = match folder.starts_with(replica.dir()) {
            true => " (the mount hides it while this host runs the program: switch over first)",
            false => "",
        };
        format!(
            "files were set aside in {}: take what you need, and remove that folder{hidden}",
            folder.display()
        )
    });
    full.into_iter()
        .chain(aside)
        .chain(replica.linked_folder())
        .reduce(|first, next| format!("{first}; {next}"))
}
