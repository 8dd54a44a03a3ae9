//! Symbolic links that lead out of the directory. What is written through them is not kept.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use super::Replica;
use crate::directory::change::FileId;
use crate::directory::tree::Content;

impl Replica {
    pub(crate) fn remark_on_links(&self) {
        self.links()
            .into_iter()
            .for_each(|link| self.remark_on_link(link));
    }

    pub(crate) fn remark_on_link(&self, link: FileId) {
        if let Some((inside, target)) = self.leading_out(link) {
            self.remark(warning(&inside, &target));
        }
    }

    /// A lasting warning of a link to a folder outside, such as a log on another disk. Programs
    /// only read what is below `/usr`. It follows links, so no thread of the mount may call it.
    pub(crate) fn linked_folder(&self) -> Option<String> {
        let mut links = self.links().into_iter().filter_map(|link| self.leading_out(link));
        let (inside, target) = links.find(|(_, target)| !target.starts_with("/usr") && target.is_dir())?;
        Some(format!(
            "{}: move that folder into the directory",
            warning(&inside, &target)
        ))
    }

    fn links(&self) -> Vec<FileId> {
        let tree = self.tree();
        let links = tree
            .files()
            .filter(|(_, node)| matches!(node.content, Content::Symlink(_)));
        links.map(|(file, _)| file).collect()
    }

    /// The link's path below the directory and its absolute target, if it leads out.
    fn leading_out(&self, link: FileId) -> Option<(PathBuf, PathBuf)> {
        let target = match &self.tree().node(link).ok()?.content {
            Content::Symlink(target) => PathBuf::from(OsStr::from_bytes(target)),
            _ => return None,
        };
        let inside = self.inside(link, b"");
        let absolute = resolved(self.dir(), &inside, &target);
        leads_out(self.dir(), &inside, &target).then_some((inside, absolute))
    }
}

fn warning(link: &Path, target: &Path) -> String {
    format!(
        "the link {} leads out of the directory, to {}: what the program writes there does not survive this host",
        link.display(),
        target.display()
    )
}

fn leads_out(dir: &Path, link: &Path, target: &Path) -> bool {
    let path = resolved(dir, link, target);
    !path.starts_with(dir) && !path.starts_with("/dev")
}

/// Judges by the names alone: to follow the link might wait for this very file system.
fn resolved(dir: &Path, link: &Path, target: &Path) -> PathBuf {
    let mut path = PathBuf::new();
    for part in dir.join(link).with_file_name("").join(target).components() {
        match part {
            Component::ParentDir => _ = path.pop(),
            part => path.push(part),
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_out_by_an_absolute_path_or_by_going_up() {
        let out = |target: &str| leads_out("/srv/db".as_ref(), "base/wal".as_ref(), target.as_ref());
        assert!(["/fast/wal", "../../wal", "/srv/db2"].into_iter().all(out));
        assert!(
            !["x", "../x", "/srv/db/x", "../../db/x", "/dev/null"]
                .into_iter()
                .any(out)
        );
    }
}
