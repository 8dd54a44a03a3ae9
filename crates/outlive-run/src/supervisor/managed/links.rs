//! Moves a volume's folder into the directory and back. A symbolic link takes its place meanwhile.
//!
//! The link dangles on a backup host, so no container can start with it there. Each step can be
//! repeated after a crash, because a folder gets its final name only when it is whole. A list
//! beside the directory names all folders that have left their place.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use outlive_directory::enclosure_of;
use outlive_identity::durable::{self, Mode, folder_of, sync_folder};

use super::command::{Patience, call};

/// The folder in the directory that has the volumes.
pub(super) const FOLDER: &str = ".outlive-volumes";
/// A folder that is set aside gets this extension, and the time.
const ASIDE: &str = "aside-";
/// A folder has this extension on its way into the directory.
const LEAVING: &str = "outlive-leaving";
/// It has this one when it has returned, while the link is still in its place.
const RETURNED: &str = "outlive-returned";

/// Where the directory has the volume of this key. The folder between keeps other users out.
pub(super) fn path_of(key: &str) -> PathBuf {
    Path::new(FOLDER).join(key).join("data")
}

pub(super) fn has_files(folder: &Path) -> bool {
    folder.read_dir().is_ok_and(|mut names| names.next().is_some())
}

pub(super) struct Links<'a> {
    /// Where the links lead.
    directory: &'a Path,
    /// Where the directory's files are now.
    files: &'a Path,
    patience: Patience<'a>,
}

impl<'a> Links<'a> {
    pub(super) fn new(directory: &'a Path, files: &'a Path, patience: Patience<'a>) -> Self {
        Self {
            directory,
            files,
            patience,
        }
    }

    /// Moves `source` into the directory. If that has the volume already, the files of `source` are
    /// set aside, and the result says where. They are deleted if they are only an image's `seed`.
    pub(super) fn take(&self, key: &str, source: &Path, is_seed: bool) -> io::Result<Option<PathBuf>> {
        let (target, leaving) = (
            self.files.join(path_of(key)),
            source.with_added_extension(LEAVING),
        );
        let mut list = self.list()?;
        list.insert(source.to_owned(), key.to_owned());
        durable::replace(
            &self.list_file(),
            &serde_json::to_vec(&list)?,
            Mode::Exactly(0o600),
        )?;
        let mut aside = None;
        if !target.exists() && !leaving.exists() {
            fs::create_dir_all(source)?;
            rename(source, &leaving)?;
        } else if has_files(source) && !is_seed {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            rename(
                source,
                aside.insert(source.with_added_extension(format!("{ASIDE}{}", now.as_secs()))),
            )?;
        } else if source.exists() {
            fs::remove_dir_all(source)?;
        }
        if leaving.exists() {
            let own = folder_of(&target);
            durable::create_folder(own, 0o755)?;
            fs::set_permissions(folder_of(own), fs::Permissions::from_mode(0o755))?;
            let enclosure = enclosure_of(source);
            chown(own, enclosure.map(|it| it.uid), enclosure.map(|it| it.gid))?;
            fs::set_permissions(
                own,
                fs::Permissions::from_mode(enclosure.map_or(0o755, |it| it.mode & 0o777)),
            )?;
            self.shift(&leaving, &target)?;
        }
        fs::create_dir_all(folder_of(source))?;
        symlink(self.directory.join(path_of(key)), source)?;
        sync_folder(folder_of(source)).map(|()| aside)
    }

    /// A folder that was set aside, and is still there.
    pub(super) fn aside(&self) -> Option<PathBuf> {
        self.list().ok()?.into_keys().find_map(|source| {
            let prefix = source.with_added_extension(ASIDE).into_os_string();
            let mut beside = folder_of(&source).read_dir().ok()?.flatten().map(|it| it.path());
            beside.find(|it| {
                it.as_os_str()
                    .as_encoded_bytes()
                    .starts_with(prefix.as_encoded_bytes())
            })
        })
    }

    /// Returns each volume to its place, and whether there was any.
    pub(super) fn return_all(&self) -> io::Result<bool> {
        let list = self.list()?;
        for (source, key) in &list {
            self.give_back(key, source)?;
        }
        // It stays if it has volumes that this host has never used.
        let _ = fs::remove_dir(self.files.join(FOLDER));
        if !list.is_empty() {
            fs::remove_file(self.list_file())?;
        }
        Ok(!list.is_empty())
    }

    fn give_back(&self, key: &str, source: &Path) -> io::Result<()> {
        let target = self.files.join(path_of(key));
        let [leaving, returned] = [LEAVING, RETURNED].map(|it| source.with_added_extension(it));
        if leaving.exists() && !target.exists() {
            rename(&leaving, source)?;
        } else if leaving.exists() {
            fs::remove_dir_all(&leaving)?;
        }
        // Somebody has removed the volume, or has put another folder in the link's place.
        if !folder_of(source).exists() || source.symlink_metadata().is_ok_and(|it| !it.is_symlink()) {
            return Ok(());
        }
        if target.exists() {
            self.shift(&target, &returned)?;
        }
        fs::create_dir_all(&returned)?;
        if source.is_symlink() {
            fs::remove_file(source)?;
        }
        // It is missing if this host's files have never had the volume.
        let _ = fs::remove_dir_all(folder_of(&target));
        rename(&returned, source)
    }

    /// Moves a folder, also to another file system. A destination that exists is an earlier copy.
    fn shift(&self, from: &Path, to: &Path) -> io::Result<()> {
        if !to.exists() {
            match rename(from, to) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
                renamed => return renamed,
            }
            let part = to.with_added_extension("part");
            if part.exists() {
                fs::remove_dir_all(&part)?;
            }
            let mut copy = Command::new("cp");
            copy.args(["-a", "--"]).args([from, &part]);
            call(copy, self.patience).map_err(io::Error::other)?;
            rustix::fs::syncfs(File::open(&part)?)?;
            rename(&part, to)?;
        }
        fs::remove_dir_all(from)
    }

    fn list_file(&self) -> PathBuf {
        self.directory.with_added_extension("outlive-links")
    }

    /// The key of each folder.
    fn list(&self) -> io::Result<BTreeMap<PathBuf, String>> {
        match fs::read(self.list_file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            bytes => Ok(serde_json::from_slice(&bytes?)?),
        }
    }
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_folder(folder_of(to))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// Runs a test with a directory and a volume that has a file, on one file system and on two.
    fn with_volume(test: impl Fn(&Links<'_>, &Path)) {
        for other in [std::env::temp_dir(), "/dev/shm".into()] {
            let (home, engine) = (tempfile::tempdir().unwrap(), tempfile::tempdir_in(other).unwrap());
            fs::set_permissions(&engine, fs::Permissions::from_mode(0o710)).unwrap();
            let (directory, source) = (&home.path().join("shop"), engine.path().join("_data"));
            [directory, &source]
                .into_iter()
                .for_each(|it| fs::create_dir(it).unwrap());
            fs::write(source.join("orders"), "paid").unwrap();
            let (files, patience) = (directory, Patience::QUESTION);
            test(&Links::new(directory, files, patience), &source);
            assert!(!source.is_symlink() && !has_files(directory) && !links_of(directory).exists());
            assert_eq!(fs::read_to_string(source.join("orders")).unwrap(), "paid");
        }
    }

    fn links_of(directory: &Path) -> PathBuf {
        directory.with_added_extension("outlive-links")
    }

    #[test]
    fn a_volume_moves_in_and_back_and_stays_as_private() {
        with_volume(|links, source| {
            assert_eq!(links.take("db", source, false).unwrap(), None);
            let kept = links.directory.join(path_of("db"));
            assert_eq!(source.canonicalize().unwrap(), kept.canonicalize().unwrap());
            assert_eq!(folder_of(&kept).metadata().unwrap().mode() & 0o777, 0o710);
            assert!(links.return_all().unwrap() && !links.return_all().unwrap());
        });
    }

    #[test]
    fn a_move_that_a_crash_has_interrupted_is_completed_or_undone() {
        for (has_arrived, is_completed) in [(false, false), (false, true), (true, false), (true, true)] {
            with_volume(|links, source| {
                links.take("db", source, false).unwrap();
                fs::remove_file(source).unwrap();
                let (kept, leaving) = (
                    links.directory.join(path_of("db")),
                    source.with_added_extension(LEAVING),
                );
                if has_arrived {
                    fs::create_dir(&leaving).unwrap();
                } else {
                    links.shift(&kept, &leaving).unwrap();
                    fs::remove_dir(folder_of(&kept)).unwrap();
                }
                if is_completed {
                    assert_eq!(links.take("db", source, false).unwrap(), None);
                }
                links.return_all().unwrap();
                assert!(!leaving.exists());
            });
        }
    }

    #[test]
    fn other_files_of_a_volume_that_is_kept_already_are_set_aside() {
        with_volume(|links, source| {
            links.take("db", source, false).unwrap();
            fs::remove_file(source).unwrap();
            fs::create_dir(source).unwrap();
            fs::write(source.join("orders"), "other").unwrap();
            let aside = links.take("db", source, false).unwrap().unwrap();
            assert_eq!(fs::read_to_string(aside.join("orders")).unwrap(), "other");
            assert_eq!(links.aside(), Some(aside));
            links.return_all().unwrap();
        });
    }
}
