//! Paces the search for what another process has done to the directory, and knows what of that, or
//! of a full disk, needs a person.

use std::io;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::fs::{StatVfs, fstatvfs};

use crate::processes;
use crate::replica::{Replica, Sweep, Writers};
use crate::reserved::{ASIDE, LOST_AND_FOUND};

/// Files that the first sweep looks at in a second. That takes a few hundredths of a processor.
const FILES_PER_SECOND: u32 = 10_000;
/// The same for later sweeps. Each file is also checked whenever it is opened.
const LATER_FILES_PER_SECOND: u32 = 200;
/// Pause between two sweeps, and between two looks at the rest.
const REST: Duration = Duration::from_millis(500);
/// How long a host looks before it serves.
const BEFORE_SERVING: Duration = Duration::from_millis(20);
/// Files between two looks at the clock.
const STEP: usize = 100;
/// A disk with less room is nearly full.
const LEAST_FREE_BYTES: u64 = 32 << 20;
const LEAST_FREE_INODES: u64 = 1000;

/// What in a directory needs a person.
#[derive(Clone, Default)]
pub enum Finding {
    /// Not everything has been looked at yet, so what the host found in its last role stands.
    #[default]
    Unknown,
    /// Nothing needs a person.
    Nothing,
    /// This needs a person.
    Warning(String),
}

#[derive(Default)]
pub(crate) struct Patrol {
    sweep: Sweep,
    /// When the next step is due.
    due: Option<Instant>,
    has_swept: bool,
    surroundings_due: Option<Instant>,
    is_below_mount: bool,
    has_aside_inside: bool,
    /// The thread that finds the next value of `linked`.
    following: Option<JoinHandle<Option<String>>>,
    /// The thread that searches for writers. It also returns how long it took.
    searching: Option<JoinHandle<(Writers, Duration)>>,
    search_rest: Duration,
    search_due: Option<Instant>,
    has_found_writer: bool,
    /// A search has found no writer, or has confirmed one.
    knows_writers: bool,
    knows_links: bool,
    open: Option<String>,
    full: Option<String>,
    aside: Option<String>,
    recovered: Option<String>,
    linked: Option<String>,
}

impl Patrol {
    /// For the owner, whose mount hides what is set aside inside the directory.
    pub(crate) fn below_mount() -> Self {
        Self {
            is_below_mount: true,
            ..Self::default()
        }
    }

    /// Does the part of a sweep that is due.
    pub(crate) fn look(&mut self, replica: &Replica) -> io::Result<()> {
        let now = Instant::now();
        if let Some(thread) = self.following.take_if(|thread| thread.is_finished()) {
            self.linked = thread.join().unwrap_or_default();
            self.knows_links = true;
        }
        // After a long pause, not in one burst.
        let mut due = self.due.unwrap_or(now).max(now.checked_sub(REST).unwrap_or(now));
        while due <= now {
            let rate = if self.has_swept {
                LATER_FILES_PER_SECOND
            } else {
                FILES_PER_SECOND
            };
            due += Duration::from_secs(1) / rate * u32::try_from(STEP).unwrap_or(1);
            if replica.sweep_some(&mut self.sweep, STEP)? {
                (due, self.has_swept, self.surroundings_due) = (now + REST, true, None);
                self.follow_links(replica)?;
                self.knows_links |= self.following.is_none();
            }
        }
        self.due = Some(due);
        if self.surroundings_due.is_none_or(|due| due <= now) {
            self.surroundings_due = Some(now + REST);
            self.full = full_disk(replica);
            self.recovered = recovered_files(replica);
            self.look_for_aside(replica)?;
        }
        self.look_for_writers(replica)
    }

    /// Searches on a thread of its own, since reading about a process that hangs may hang, too.
    fn look_for_writers(&mut self, replica: &Replica) -> io::Result<()> {
        let ended = self.searching.take_if(|thread| thread.is_finished());
        if let Some((writers, took)) = ended.and_then(|thread| thread.join().ok()) {
            // One finding may be of another file, whose inode has just been used again.
            let found = replica.warning_of(&writers);
            let is_confirmed = std::mem::replace(&mut self.has_found_writer, found.is_some());
            self.knows_writers |= is_confirmed || found.is_none();
            self.search_rest = processes::rest_after(took, found.is_none().then_some(self.search_rest));
            let due = Instant::now() + self.search_rest;
            (self.open, self.search_due) = (found.filter(|_| is_confirmed), Some(due));
        }
        if self.searching.is_none() && self.search_due.is_none_or(|due| due <= Instant::now()) {
            let device = replica.device();
            let search = move || processes::timed(|| Writers::on(device));
            let thread = thread::Builder::new().name("outlive-writers".to_owned());
            self.searching = Some(thread.spawn(search)?);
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

    pub(crate) fn finding(&self) -> Finding {
        let all = [&self.open, &self.full, &self.aside, &self.recovered, &self.linked];
        let all = all.into_iter().flatten().cloned();
        match all.reduce(|first, next| format!("{first}; {next}")) {
            Some(warning) => Finding::Warning(warning),
            None if self.knows_links && self.knows_writers => Finding::Nothing,
            None => Finding::Unknown,
        }
    }

    fn look_for_aside(&mut self, replica: &Replica) -> io::Result<()> {
        let folder = replica.aside();
        let is_inside = folder
            .as_ref()
            .is_some_and(|folder| folder.starts_with(replica.dir()));
        if std::mem::replace(&mut self.has_aside_inside, is_inside) && !is_inside {
            // Its removal has changed the directory, which the next start must not refuse.
            replica.cover()?;
        }
        self.aside = folder.map(|folder| {
            let (folder, note) = match is_inside && self.is_below_mount {
                true => (
                    replica.below_mount(ASIDE),
                    format!(" (it is {}, below the mount)", folder.display()),
                ),
                false => (folder, String::new()),
            };
            format!(
                "files were set aside in {}: take what you need, and remove that folder{note}",
                folder.display()
            )
        });
        Ok(())
    }

    /// Follows the links of the last sweep on a thread of its own, one at a time: their file
    /// systems may hang.
    fn follow_links(&mut self, replica: &Replica) -> io::Result<()> {
        let links = self.sweep.links.iter();
        let outward: Vec<_> = links.filter_map(|link| replica.leading_out(*link)).collect();
        if outward.is_empty() {
            (self.linked, self.following) = (None, None);
        } else if self.following.is_none() {
            let thread = thread::Builder::new().name("outlive-links".to_owned());
            self.following = Some(thread.spawn(move || outward.iter().find_map(|it| it.hazard(false)))?);
        }
        Ok(())
    }
}

/// What `fsck` has put into `lost+found` may be somebody's data, and the mount hides it.
fn recovered_files(replica: &Replica) -> Option<String> {
    let folder = replica.below_mount(LOST_AND_FOUND);
    let has_files = folder.read_dir().ok()?.next().is_some();
    has_files.then(|| {
        format!(
            "{LOST_AND_FOUND} in {} has files, which are hidden and not kept: move them out of {}",
            replica.dir().display(),
            folder.display()
        )
    })
}

fn full_disk(replica: &Replica) -> Option<String> {
    let lack = lack(&fstatvfs(replica.root()).ok()?)?;
    Some(format!(
        "the disk below {} {lack}: make room there",
        replica.dir().display()
    ))
}

fn lack(disk: &StatVfs) -> Option<&'static str> {
    if disk.f_bavail.saturating_mul(disk.f_frsize) < LEAST_FREE_BYTES {
        return Some("is nearly full");
    }
    // A file system without a limit on files says zero for both.
    (disk.f_favail < LEAST_FREE_INODES.min(disk.f_files / 8)).then_some("is nearly out of inodes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_with_free_bytes_may_lack_inodes() {
        let mut disk = rustix::fs::statvfs("/").unwrap();
        disk.f_bavail = LEAST_FREE_BYTES;
        for (all, free, lacks) in [(0, 0, false), (300, 200, false), (300, 9, true)] {
            (disk.f_files, disk.f_favail) = (all, free);
            assert_eq!(lack(&disk).is_some(), lacks);
        }
    }
}
