//! Replaces files so that a reader, a kill or a power cut finds the whole old content or the whole
//! new one. It lives in this crate because clients and servers both depend on it.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use ring::rand::{SystemRandom, generate};

/// The permissions of a new file.
#[derive(Clone, Copy, Debug)]
pub enum Mode {
    /// What the process's umask allows.
    Usual,
    /// These bits, whatever the umask is.
    Exactly(u32),
}

/// Creates or replaces a file. When it returns, the new content survives a power cut.
///
/// # Errors
/// The system's error. No partial file stays behind.
pub fn replace(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
    let mut new = Replacement::begin(path, mode)?;
    new.file().write_all(content)?;
    new.rename()?;
    sync_folder(folder_of(path))
}

/// The steps of [`replace`], for content that is not in memory or for many files in one folder.
/// Dropping it leaves the old file as it was.
#[derive(Debug)]
pub struct Replacement {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl Replacement {
    /// Creates a temporary file beside `path`.
    ///
    /// # Errors
    /// The system's error.
    pub fn begin(path: &Path, mode: Mode) -> io::Result<Self> {
        let random = generate(&SystemRandom::new()).map_err(|_| io::Error::other("no randomness"))?;
        let name = format!(".outlive.{:016x}", u64::from_le_bytes(random.expose()));
        let temporary = folder_of(path).join(name);
        let bits = match mode {
            Mode::Usual => 0o666,
            Mode::Exactly(bits) => bits,
        };
        let mut options = File::options();
        // `create_new` follows no link that another user has placed there to obtain a key.
        options.write(true).create_new(true).mode(bits);
        let new = Self {
            file: options.open(&temporary)?,
            temporary,
            path: path.to_owned(),
        };
        if let Mode::Exactly(bits) = mode {
            new.file.set_permissions(Permissions::from_mode(bits))?;
        }
        Ok(new)
    }

    /// Takes the new content.
    pub fn file(&mut self) -> &mut File {
        &mut self.file
    }

    /// Syncs the content, and gives the file its name. The name is durable after [`sync_folder`].
    ///
    /// # Errors
    /// The system's error.
    pub fn rename(self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.temporary, &self.path)
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        // After the rename, no file has this name.
        let _ = fs::remove_file(&self.temporary);
    }
}

/// Creates a folder and its missing parents, so that they survive a power cut. The umask applies to
/// `mode`.
///
/// # Errors
/// The system's error.
pub fn create_folder(path: &Path, mode: u32) -> io::Result<()> {
    let is_missing = |folder: &&Path| !folder.as_os_str().is_empty() && !folder.exists();
    let missing = Vec::from_iter(path.ancestors().take_while(is_missing));
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    missing.into_iter().map(folder_of).try_for_each(sync_folder)
}

/// Makes the names in a folder durable.
///
/// # Errors
/// The system's error. A folder that this user may write but not read cannot be synced, and neither
/// can those of some network file systems. That is no error, since the caller has no other way.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    match File::open(path).and_then(|folder| folder.sync_all()) {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::PermissionDenied | ErrorKind::InvalidInput
            ) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

/// The folder that contains a file.
#[must_use]
pub fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_changes_only_at_the_rename_and_nothing_else_stays() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("a/b");
        let path = folder.join("file");
        create_folder(&folder, 0o777).unwrap();
        replace(&path, b"old", Mode::Exactly(0o666)).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o666);

        let mut abandoned = Replacement::begin(&path, Mode::Usual).unwrap();
        abandoned.file().write_all(b"half").unwrap();
        drop(abandoned);
        assert_eq!(fs::read(&path).unwrap(), b"old");

        replace(&path, b"new", Mode::Exactly(0o600)).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
    }

    #[test]
    fn nothing_is_written_through_a_link_that_stands_in_the_files_place() {
        let root = tempfile::tempdir().unwrap();
        let (path, theirs) = (root.path().join("key"), root.path().join("theirs"));
        fs::write(&theirs, "theirs").unwrap();
        std::os::unix::fs::symlink(&theirs, &path).unwrap();
        replace(&path, b"secret", Mode::Exactly(0o600)).unwrap();
        assert_eq!(fs::read(&theirs).unwrap(), b"theirs");
        assert_eq!(fs::read(&path).unwrap(), b"secret");
    }

    #[test]
    fn a_failed_rename_leaves_no_temporary_file() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("folder");
        fs::create_dir(&path).unwrap();
        assert!(replace(&path, b"key", Mode::Usual).is_err());
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }
}
