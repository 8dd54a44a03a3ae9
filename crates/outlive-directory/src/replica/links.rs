//! Symbolic links that lead out of the directory. What is written through them is not kept.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{StatVfsMountFlags, statvfs};

use super::Replica;
use crate::change::FileId;
use crate::error::RunError;
use crate::tree::Content;

/// A file of this name in a folder outside says that its contents need not survive the host.
pub const NOT_KEPT: &str = ".outlive-not-kept";

/// Folders whose files the kernel makes up.
const KERNELS: [&str; 2] = ["/proc", "/sys"];
/// Folders of the system. A place there counts only if the program may write to it.
const SYSTEM: [&str; 3] = ["/etc", "/run", "/usr"];

/// Whether the operator has accepted the loss of what is at this path.
pub fn is_expendable(path: &Path) -> bool {
    path.ancestors().any(|folder| folder.join(NOT_KEPT).exists())
}

/// A link that leads out of the directory.
pub(crate) struct Outward {
    dir: PathBuf,
    /// Its path below the directory.
    link: PathBuf,
    target: PathBuf,
    /// The id of the program's user.
    user: u32,
}

impl Replica {
    fn links(&self) -> Vec<FileId> {
        let tree = self.tree();
        let links = tree
            .files()
            .filter(|(_, node)| matches!(node.content, Content::Symlink(_)));
        links.map(|(file, _)| file).collect()
    }

    pub(crate) fn remark_on_links(&self) {
        self.links()
            .into_iter()
            .for_each(|link| self.remark_on_link(link));
    }

    /// Refuses a link to an outside folder. `with_files`: also one to a file, as a person may have
    /// made it. Programs leave such links to their logs, which must not prevent a restart.
    pub(crate) fn refuse_links(&self, with_files: bool) -> Result<(), RunError> {
        let mut outward = self.links().into_iter().filter_map(|link| self.leading_out(link));
        match outward.find_map(|link| link.hazard(with_files)) {
            Some(what) => Err(RunError::Outward { what }),
            None => Ok(()),
        }
    }

    /// Has a person told if this file is a link that leads out of the directory.
    pub fn remark_on_link(&self, link: FileId) {
        if let Some(outward) = self.leading_out(link) {
            self.remark(outward.remark());
        }
    }

    pub(crate) fn leading_out(&self, link: FileId) -> Option<Outward> {
        let target = match &self.tree().node(link).ok()?.content {
            Content::Symlink(target) => PathBuf::from(OsStr::from_bytes(target)),
            _ => return None,
        };
        let (dir, link) = (self.seen_at().to_owned(), self.inside(link, b""));
        let target = outside(&dir, &link, &target)?;
        let user = self.instructions.user();
        (!self.instructions.need_not_keep(&target)).then_some(Outward {
            dir,
            link,
            target,
            user,
        })
    }
}

impl Outward {
    /// Says what to do if the program could write data there, as with a log on another disk. This
    /// follows the link, so it may wait for any file system.
    pub(crate) fn hazard(&self, with_files: bool) -> Option<String> {
        // The program would create a missing file in the folder that the link names.
        let is_missing = !self.target.exists();
        let there = if is_missing {
            self.target.parent()?
        } else {
            &self.target
        };
        let real = there.canonicalize().ok()?;
        let found = real.metadata().ok()?;
        let is_folder = found.is_dir() && !is_missing;
        let is_data_file = is_missing || found.is_file() && found.mode() & 0o111 == 0;
        let is_below = |folders: &[&str]| folders.iter().any(|folder| real.starts_with(folder));
        // The program's user may be in any group.
        let may_write = [0, found.uid()].contains(&self.user) || found.mode() & 0o022 != 0;
        let may_get_data = (is_folder || with_files && is_data_file)
            && !is_below(&KERNELS)
            && (may_write || !is_below(&SYSTEM))
            && !statvfs(&real).is_ok_and(|disk| disk.f_flag.contains(StatVfsMountFlags::RDONLY));
        let is_lost = may_get_data && !real.starts_with(&self.dir) && !is_expendable(&self.target);
        is_lost.then(|| {
            let (remark, target) = (self.remark(), self.target.display());
            match is_folder {
                true => format!(
                    "{remark}: move that folder into the directory and make the link relative, or accept that with `touch {target}/{NOT_KEPT}`"
                ),
                false => format!(
                    "{remark}: move that file into the directory, or accept that with `--not-kept {target}`"
                ),
            }
        })
    }

    fn remark(&self) -> String {
        format!(
            "the link {} leads out of the directory, to {}, and what the program writes there does not survive this host",
            self.link.display(),
            self.target.display()
        )
    }
}

/// The link's absolute target, if it leads out. Judges by the names alone: to follow the link might
/// wait for this very file system.
fn outside(dir: &Path, link: &Path, target: &Path) -> Option<PathBuf> {
    let mut path = PathBuf::new();
    for part in dir.join(link).with_file_name("").join(target).components() {
        match part {
            Component::ParentDir => _ = path.pop(),
            part => path.push(part),
        }
    }
    (!path.starts_with(dir) && !path.starts_with("/dev")).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_of_the_system_counts_if_the_program_may_write_to_it() {
        let is_hazard = |target: &str, user| {
            let (dir, link, target) = ("/srv/db".into(), "uploads".into(), target.into());
            Outward {
                dir,
                link,
                target,
                user,
            }
            .hazard(false)
            .is_some()
        };
        let is_read_only = statvfs("/usr/share")
            .unwrap()
            .f_flag
            .contains(StatVfsMountFlags::RDONLY);
        assert!(is_hazard("/usr/share", 0) || is_read_only);
        assert!(!is_hazard("/usr/share", 4711) && !is_hazard("/proc/sys", 0));
    }

    #[test]
    fn a_link_leads_out_by_an_absolute_path_or_by_going_up() {
        let out = |target: &str| outside("/srv/db".as_ref(), "base/wal".as_ref(), target.as_ref()).is_some();
        assert!(["/fast/wal", "../../wal", "/srv/db2"].into_iter().all(out));
        assert!(
            !["x", "../x", "/srv/db/x", "../../db/x", "/dev/null"]
                .into_iter()
                .any(out)
        );
    }
}
