//! What a folder needs beyond the calls of an object store.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use crate::format::Id;

/// Creates the folders of a backup durably, for their owner alone: objects are not encrypted.
pub(crate) fn create(folder: &Path) -> io::Result<()> {
    for inner in ["heads", "data"].map(|name| folder.join(name)) {
        let missing = inner.ancestors().take_while(|path| !path.exists()).count();
        DirBuilder::new().recursive(true).mode(0o700).create(&inner)?;
        // A writer whose folder was removed has created it again, with the usual mode. Some file
        // systems have no modes.
        drop(fs::set_permissions(&inner, PermissionsExt::from_mode(0o700)));
        for parent in inner.ancestors().skip(1).take(missing) {
            File::open(parent)?.sync_all()?;
        }
    }
    Ok(())
}

/// Removes what listings do not show: empty folders and half-written files of the writers before
/// `epoch`.
pub(crate) fn tidy(folder: &Path, epoch: u64) -> io::Result<()> {
    let remove_unfinished = |inner: &Path| {
        for file in fs::read_dir(inner)? {
            let path = file?.path();
            let name = path.strip_prefix(folder).ok().and_then(Path::to_str);
            let id = name.and_then(|name| Id::parse(name.split_once('#')?.0));
            if id.is_some_and(|id| id.epoch > 0 || id.number < epoch) {
                fs::remove_file(path)?;
            }
        }
        io::Result::Ok(())
    };
    remove_unfinished(&folder.join("heads"))?;
    for writer in fs::read_dir(folder.join("data"))? {
        let writer = writer?;
        if writer
            .file_name()
            .to_string_lossy()
            .parse()
            .is_ok_and(|other: u64| other < epoch)
        {
            for inner in fs::read_dir(writer.path())? {
                let inner = inner?.path();
                remove_unfinished(&inner)?;
                // Both calls fail for a folder that still has objects.
                drop(fs::remove_dir(inner));
            }
            drop(fs::remove_dir(writer.path()));
        }
    }
    Ok(())
}
