//! Symbolic links that lead out of the directory. What is written through them is not kept.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use super::Replica;
use crate::change::FileId;
use crate::local_copy;
use crate::tree::Content;

/// A file of this name in a folder outside says that its contents need not survive the host.
pub const NOT_KEPT: &str = ".outlive-not-kept";

/// Whether the operator has accepted the loss of what is at this path.
pub fn is_expendable(path: &Path) -> bool {
    path.ancestors().any(|folder| folder.join(NOT_KEPT).exists())
}

/// A link that leads out of the directory.
pub(crate) struct Outward {
    /// Its path below the directory.
    link: PathBuf,
    target: PathBuf,
}

impl Replica {
    pub(crate) fn remark_on_links(&self) {
        let links: Vec<_> = {
            let tree = self.tree();
            let links = tree
                .files()
                .filter(|(_, node)| matches!(node.content, Content::Symlink(_)));
            links.map(|(file, _)| file).collect()
        };
        links.into_iter().for_each(|link| self.remark_on_link(link));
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
        let link = self.inside(link, b"");
        let target = outside(self.dir(), &link, &target)?;
        Some(Outward { link, target })
    }
}

impl Outward {
    /// A lasting warning if it leads to a folder, such as a log on another disk. Programs only read
    /// what is below `/usr`. This follows the link, so it may wait for any file system.
    pub(crate) fn warning(&self) -> Option<String> {
        (!self.target.starts_with("/usr") && self.target.is_dir() && !is_expendable(&self.target)).then(
            || {
                format!(
                    "{}: move that folder into the directory, or accept that with `touch {}`",
                    self.remark(),
                    self.target.join(NOT_KEPT).display()
                )
            },
        )
    }

    fn remark(&self) -> String {
        format!(
            "the link {} leads out of the directory, to {}: what the program writes there does not survive this host",
            self.link.display(),
            self.target.display()
        )
    }
}

/// The link's absolute target, if it leads out. Judges by the names alone: to follow the link might
/// wait for this very file system.
fn outside(dir: &Path, link: &Path, target: &Path) -> Option<PathBuf> {
    // The program sees a local copy at the path without this extension.
    let is_copy = dir.extension() == Some(local_copy::EXTENSION.as_ref());
    let seen_at = Some(dir.with_extension("")).filter(|_| is_copy);
    let mut path = PathBuf::new();
    for part in dir.join(link).with_file_name("").join(target).components() {
        match part {
            Component::ParentDir => _ = path.pop(),
            part => path.push(part),
        }
    }
    let is_inside = path.starts_with(dir) || seen_at.is_some_and(|dir| path.starts_with(dir));
    (!is_inside && !path.starts_with("/dev")).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_out_by_an_absolute_path_or_by_going_up() {
        let out = |target: &str| outside("/srv/db".as_ref(), "base/wal".as_ref(), target.as_ref()).is_some();
        assert!(["/fast/wal", "../../wal", "/srv/db2"].into_iter().all(out));
        assert!(
            !["x", "../x", "/srv/db/x", "../../db/x", "/dev/null"]
                .into_iter()
                .any(out)
        );
        assert_eq!(
            outside("/srv/db.outlive".as_ref(), "wal".as_ref(), "/srv/db/x".as_ref()),
            None
        );
    }
}
