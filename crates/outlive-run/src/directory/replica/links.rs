//! Symbolic links that lead out of the directory. What is written through them is not kept.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use super::Replica;
use crate::directory::change::FileId;
use crate::directory::tree::Content;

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

    pub(crate) fn remark_on_link(&self, link: FileId) {
        let target = match self.tree().node(link).map(|node| &node.content) {
            Ok(Content::Symlink(target)) => PathBuf::from(OsStr::from_bytes(target)),
            _ => return,
        };
        let inside = self.inside(link, b"");
        if leads_out(self.dir(), &inside, &target) {
            self.remark(format!(
                "the link {} leads out of the directory, to {}: what the program writes there does not survive this host",
                inside.display(),
                target.display()
            ));
        }
    }
}

/// Judges by the names alone: to follow the link might wait for this very file system.
fn leads_out(dir: &Path, link: &Path, target: &Path) -> bool {
    let mut path = PathBuf::new();
    for part in dir.join(link).with_file_name("").join(target).components() {
        match part {
            Component::ParentDir => _ = path.pop(),
            part => path.push(part),
        }
    }
    !path.starts_with(dir) && !path.starts_with("/dev")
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
