//! Notices what is mounted over, above or inside the directory while the program runs, and that its
//! own mount has gone. Files that are written there are not kept.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use outlive_procfs::MountInfo;

use crate::program::Program;

/// Interval between two looks at the host's mounts.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The same for the program's own mount: so long may the program write elsewhere.
const LOOK_FOR_OWN_EVERY: Duration = Duration::from_millis(200);

/// The number of a mount, and where it is.
type Mount = (i32, PathBuf);

pub(crate) struct Mounts {
    directory: PathBuf,
    /// Those that were there when the program started.
    before: Option<Vec<Mount>>,
    looked_at: Instant,
    warning: Option<String>,
}

impl Mounts {
    pub(crate) fn around(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            before: read(directory),
            looked_at: Instant::now(),
            warning: None,
        }
    }

    pub(crate) fn are_unchanged(&self) -> bool {
        read(&self.directory) == self.before
    }

    pub(crate) fn warning(&mut self) -> Option<String> {
        if self.looked_at.elapsed() >= LOOK_EVERY
            && let Some((before, now)) = self.before.as_ref().zip(read(&self.directory))
        {
            self.looked_at = Instant::now();
            self.warning = now.iter().find(|mount| !before.contains(mount)).map(|(_, at)| {
                format!(
                    "something was mounted at {}, and what is written there is not kept: unmount it",
                    at.display()
                )
            });
        }
        self.warning.clone()
    }
}

/// The mount at the directory, as the program sees it.
pub(crate) struct OwnMount {
    directory: PathBuf,
    init: String,
    /// How many mounts were at the directory: it may be a disk's mount point, too.
    stacked: usize,
    looked_at: Instant,
}

impl OwnMount {
    pub(crate) fn of(program: &Program) -> Self {
        let (directory, init) = (program.directory().to_owned(), program.init().to_string());
        Self {
            stacked: stacked_at(&init, &directory).unwrap_or(0),
            directory,
            init,
            looked_at: Instant::now(),
        }
    }

    /// Whether it was unmounted, or has moved with a folder above it. The directory's path then
    /// leads the program to a plain folder.
    pub(crate) fn has_gone(&mut self) -> bool {
        if self.looked_at.elapsed() < LOOK_FOR_OWN_EVERY {
            return false;
        }
        self.looked_at = Instant::now();
        stacked_at(&self.init, &self.directory).is_some_and(|now| now < self.stacked)
    }
}

/// `None` if the process has ended.
fn stacked_at(process: &str, directory: &Path) -> Option<usize> {
    let mounts = read_of(process, directory).filter(|mounts| !mounts.is_empty())?;
    Some(mounts.iter().filter(|(_, at)| at == directory).count())
}

fn read(directory: &Path) -> Option<Vec<Mount>> {
    read_of("self", directory)
}

fn read_of(process: &str, directory: &Path) -> Option<Vec<Mount>> {
    Some(touching(directory, outlive_procfs::mounts(process).ok()?))
}

/// The mounts that are on the way to the directory, or inside it.
fn touching(directory: &Path, mounts: Vec<MountInfo>) -> Vec<Mount> {
    let mounts = mounts.into_iter().map(|mount| (mount.mnt_id, mount.mount_point));
    mounts
        .filter(|(_, at)| at.starts_with(directory) || directory.starts_with(at))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_on_the_way_and_inside_count() {
        let places = ["/srv", "/srv/ab", "/srv/ab/c", "/srv/abc", "/mnt"];
        let mount =
            |(at, number)| MountInfo::from_line(&format!("{number} 9 0:1 / {at} rw - ext4 a rw")).unwrap();
        let found = touching(Path::new("/srv/ab"), places.iter().zip(1..).map(mount).collect());
        assert!(found.iter().map(|(number, _)| *number).eq(1..=3));
    }
}
