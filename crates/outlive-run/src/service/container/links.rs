//! Moves a volume's folder into the directory and back. A symbolic link takes its place meanwhile.
//!
//! The link dangles on a backup host, so no container can start with it there. This module finds
//! the facts of a move and carries out its [steps](crate::machine::volume_move). These files are
//! involved:
//!
//! | file | content |
//! |---|---|
//! | `DIR.outlive-links` | the key of each folder that has left its place, or is to |
//! | `DIR.outlive-moves` | the id of each move that this host has not finished |
//! | `DIR/.outlive-volumes/KEY/move.json` | the id, host and stage of the volume's last move |
//! | `DIR/.outlive-volumes/KEY/ID.part` | the copy, until it is whole |
//! | `DIR/.outlive-volumes/KEY/data` | the volume |
//! | `SOURCE.outlive-moving` | the original, until its copy is committed |

mod back;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use outlive_directory::enclosure_of;
use outlive_identity::durable::{self, Mode, folder_of, sync_folder};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::launch::real_hostname;
use crate::machine::volume_move::{End, Facts, Goal, Original, Recorded, Source, Stage, Step};
use crate::service::ServiceError;
use crate::service::command::{Deadline, call_announced};

/// The folder in the directory that has the volumes.
pub(crate) const FOLDER: &str = ".outlive-volumes";
/// A folder that is set aside gets this extension, and the time.
const ASIDE: &str = "aside-";
/// The extension of a parked original.
const MOVING: &str = "outlive-moving";
/// Release 0.5.0 gave a folder this extension on its way into the directory, and did not record
/// whether it had arrived.
const LEAVING: &str = "outlive-leaving";
/// The same on its way back.
const RETURNED: &str = "outlive-returned";
/// The name of that release's incomplete copy.
const PART: &str = "data.part";
const RECORD: &str = "move.json";

/// Where the directory has the volume of this key. The folder between keeps other users out.
pub(crate) fn path_of(key: &str) -> PathBuf {
    Path::new(FOLDER).join(key).join("data")
}

pub(crate) fn has_files(folder: &Path) -> bool {
    folder.read_dir().is_ok_and(|mut names| names.next().is_some())
}

/// What the directory records of a move.
#[derive(Serialize, Deserialize)]
struct Record {
    id: String,
    host: String,
    stage: Stage,
}

impl Record {
    fn write(&self, file: &Path) -> io::Result<()> {
        durable::replace(file, &serde_json::to_vec(self)?, Mode::Exactly(0o600))
    }
}

/// A move that this host has begun.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Pending {
    id: String,
    key: String,
    /// It belongs to a first start, and is not among the local files yet.
    is_first: bool,
    /// It goes on from a folder that release 0.5.0 has left.
    has_leftover: bool,
}

/// The paths of one move.
struct Paths {
    source: PathBuf,
    original: PathBuf,
    /// The folder in the directory that has the other three.
    home: PathBuf,
    record: PathBuf,
    copy: PathBuf,
    volume: PathBuf,
}

pub(crate) struct Links<'a> {
    /// Where the links lead.
    pub(crate) directory: &'a Path,
    /// Where the directory's files are now.
    pub(crate) files: &'a Path,
    /// A step begins, and a copy goes on, only while this holds. There is no time limit, since no
    /// other host could do better.
    pub(crate) is_wanted: &'a dyn Fn() -> bool,
    /// Gets the id of the process that copies, and zero at its end.
    pub(crate) on_copy: &'a dyn Fn(u32),
}

impl<'a> Links<'a> {
    pub(crate) fn new(directory: &'a Path, files: &'a Path) -> Self {
        Self {
            directory,
            files,
            is_wanted: &|| true,
            on_copy: &|_| {},
        }
    }

    /// Notes on this host that these folders, each with its key, are to move.
    pub(crate) fn plan(&self, due: &[(String, PathBuf)], is_first: bool) -> io::Result<()> {
        let (mut list, mut pending) = (self.list()?, self.pending()?);
        for (key, source) in due {
            let has_leftover = list.contains_key(source) && source.with_added_extension(LEAVING).exists();
            pending.entry(source.clone()).or_insert_with(|| Pending {
                id: uuid::Uuid::new_v4().simple().to_string(),
                key: key.clone(),
                is_first,
                has_leftover,
            });
            list.insert(source.clone(), key.clone());
        }
        if !due.is_empty() {
            store(&self.pending_file(), &pending)?;
            store(&self.list_file(), &list)?;
        }
        Ok(())
    }

    /// Tells the other hosts of the planned moves. The service may go on running.
    pub(crate) fn announce(&self) -> io::Result<()> {
        for (source, pending) in self.pending()? {
            let paths = self.paths(&source, &pending);
            if let Ok(step @ Step::Record(Stage::Copying)) = facts(&paths, &pending)?.next(Goal::Commit) {
                self.carry_out(step, &paths, &pending)?;
            }
        }
        Ok(())
    }

    /// Carries out the planned moves of a first start. Returns what a person should be told.
    pub(crate) fn gather(&self) -> Result<Vec<String>, ServiceError> {
        self.advance(|it| it.is_first.then_some(Goal::Gather), &[])
    }

    /// Carries out the planned moves whose keys have a goal. The engine has just made the
    /// folders that are `seeds`. Returns what a person should be told.
    pub(crate) fn finish(
        &self,
        goal: impl Fn(&str) -> Option<Goal>,
        seeds: &[PathBuf],
    ) -> Result<Vec<String>, ServiceError> {
        self.advance(|it| goal(&it.key), seeds)
    }

    /// Names a volume that is on its way from another host, and that host.
    pub(crate) fn awaited(&self) -> io::Result<Option<(String, String)>> {
        let keys = match self.files.join(FOLDER).read_dir() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            keys => keys?,
        };
        for entry in keys {
            let key = entry?.file_name().to_string_lossy().into_owned();
            if self.files.join(path_of(&key)).exists() {
                continue;
            }
            let (source, pending) = self.own_move(&key)?;
            let paths = self.paths(&source, &pending);
            if paths.home.is_dir() && facts(&paths, &pending)?.is_awaited() {
                let host = load::<Option<Record>>(&paths.record)?.map(|it| it.host);
                return Ok(Some((key, host.unwrap_or_else(|| "another host".to_owned()))));
            }
        }
        Ok(None)
    }

    /// Ends the wait for the volumes of other hosts. Those hosts keep their files.
    pub(crate) fn abandon_awaited(&self) -> io::Result<()> {
        while let Some((key, host)) = self.awaited()? {
            let record = Record {
                id: uuid::Uuid::new_v4().simple().to_string(),
                host,
                stage: Stage::Abandoned,
            };
            record.write(&self.files.join(FOLDER).join(key).join(RECORD))?;
        }
        Ok(())
    }

    /// A folder that was set aside or left behind, and is still there.
    pub(crate) fn aside(&self) -> Option<PathBuf> {
        let pending = self.pending().ok()?;
        let mut finished = self
            .list()
            .ok()?
            .into_keys()
            .filter(|it| !pending.contains_key(it));
        finished.find_map(|source| {
            let prefixes =
                [ASIDE, LEAVING, RETURNED].map(|it| source.with_added_extension(it).into_os_string());
            let mut beside = folder_of(&source).read_dir().ok()?.flatten().map(|it| it.path());
            beside.find(|it| {
                let path = it.as_os_str().as_encoded_bytes();
                prefixes.iter().any(|it| path.starts_with(it.as_encoded_bytes()))
            })
        })
    }

    fn advance(
        &self,
        goal: impl Fn(&Pending) -> Option<Goal>,
        seeds: &[PathBuf],
    ) -> Result<Vec<String>, ServiceError> {
        let all = self
            .pending()
            .map_err(ServiceError::io("the moves of the volumes cannot be read"));
        let (mut all, mut remarks) = (all?, Vec::new());
        for (source, pending) in all.clone() {
            let Some(goal) = goal(&pending) else {
                continue;
            };
            let (shown, home) = (source.display(), self.directory.display());
            let named = |error| ServiceError::io(format!("{shown} cannot move into {home}"))(error);
            let paths = self.paths(&source, &pending);
            let end = loop {
                let mut facts = facts(&paths, &pending).map_err(named)?;
                if facts.source == Source::Files && seeds.contains(&source) {
                    facts.source = Source::Seed;
                }
                match facts.next(goal) {
                    Ok(step) => remarks.extend(self.carry_out(step, &paths, &pending).map_err(named)?),
                    Err(end) => break end,
                }
            };
            match end {
                End::Blocked => {
                    return Err(named(io::Error::other("another host has not finished its move")));
                }
                End::Uncommitted => all.entry(source.clone()).or_default().is_first = false,
                End::Done => drop(all.remove(&source)),
            }
            store(&self.pending_file(), &all).map_err(named)?;
            if end == End::Done && goal != Goal::Cancel {
                remarks.push(format!("{shown} is kept in {home}, and leads there"));
            }
        }
        Ok(remarks)
    }

    /// Returns what a person should be told.
    fn carry_out(&self, step: Step, paths: &Paths, pending: &Pending) -> io::Result<Option<String>> {
        let Paths {
            source,
            original,
            copy,
            ..
        } = paths;
        self.go_on()?;
        match step {
            Step::Record(stage) => record(paths, pending, stage)?,
            Step::Withdraw => {
                fs::remove_file(&paths.record)?;
                sync_folder(&paths.home)?;
                // It stays if it has the copy of another host.
                let _ = fs::remove_dir(&paths.home);
            }
            Step::Park => {
                if source.is_symlink() {
                    fs::remove_file(source)?;
                }
                fs::create_dir_all(source)?;
                rename(source, original)?;
            }
            Step::Unpark => replace_link(original, source)?,
            Step::Link => {
                if source.exists() {
                    fs::remove_dir(source)?;
                }
                fs::create_dir_all(folder_of(source))?;
                symlink(self.directory.join(path_of(&pending.key)), source)?;
                sync_folder(folder_of(source))?;
            }
            Step::SetSourceAside => return set_aside(source, source).map(Some),
            Step::SetOriginalAside => return set_aside(original, source).map(Some),
            Step::DeleteSeed => fs::remove_dir_all(source)?,
            Step::Copy => {
                if pending.has_leftover {
                    remove_if_present(&paths.home.join(PART))?;
                }
                if pending.has_leftover || !rename_if_near(original, copy)? {
                    self.copy(original, copy)?;
                }
                self.go_on()?;
                record(paths, pending, Stage::Copied)?;
            }
            Step::DeleteCopy => fs::remove_dir_all(copy)?,
            Step::Install => rename(copy, &paths.volume)?,
            Step::DeleteOriginal => {
                File::open(&paths.record)?.sync_all()?;
                fs::remove_dir_all(original)?;
                sync_folder(folder_of(original))?;
            }
        }
        Ok(None)
    }

    fn go_on(&self) -> io::Result<()> {
        match (self.is_wanted)() {
            true => Ok(()),
            false => Err(io::Error::new(ErrorKind::Interrupted, "it was broken off")),
        }
    }

    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut copy = Command::new("cp");
        copy.args(["-a", "--"]).args([from, to]);
        let deadline = Deadline {
            limit: std::time::Duration::MAX,
            is_wanted: self.is_wanted,
        };
        let copied = call_announced(copy, deadline, self.on_copy);
        (self.on_copy)(0);
        copied.map_err(io::Error::other)?;
        Ok(rustix::fs::syncfs(File::open(to)?)?)
    }

    /// This host's move of a volume, which has no id if the host makes none.
    fn own_move(&self, key: &str) -> io::Result<(PathBuf, Pending)> {
        if let Some(own) = self.pending()?.into_iter().find(|(_, it)| it.key == key) {
            return Ok(own);
        }
        let source = self.list()?.into_iter().find(|(_, it)| it == key);
        let source = source.map(|(source, _)| source).unwrap_or_default();
        let pending = Pending {
            key: key.to_owned(),
            has_leftover: !source.is_symlink() && source.with_added_extension(LEAVING).exists(),
            ..Pending::default()
        };
        Ok((source, pending))
    }

    fn paths(&self, source: &Path, pending: &Pending) -> Paths {
        let volume = self.files.join(path_of(&pending.key));
        let home = folder_of(&volume).to_owned();
        Paths {
            original: source.with_added_extension(if pending.has_leftover { LEAVING } else { MOVING }),
            source: source.to_owned(),
            record: home.join(RECORD),
            copy: home.join(format!("{}.part", pending.id)),
            home,
            volume,
        }
    }

    fn list_file(&self) -> PathBuf {
        self.directory.with_added_extension("outlive-links")
    }

    fn pending_file(&self) -> PathBuf {
        self.directory.with_added_extension("outlive-moves")
    }

    /// The key of each folder.
    fn list(&self) -> io::Result<BTreeMap<PathBuf, String>> {
        load(&self.list_file())
    }

    fn pending(&self) -> io::Result<BTreeMap<PathBuf, Pending>> {
        load(&self.pending_file())
    }
}

/// An error is never taken for a missing file, since that could delete an original.
fn facts(paths: &Paths, pending: &Pending) -> io::Result<Facts> {
    let recorded = match load::<Option<Record>>(&paths.record)? {
        Some(record) if record.id == pending.id => Recorded::Own(record.stage),
        Some(record) => Recorded::Foreign(record.stage),
        None if paths.home.join(PART).try_exists()? => Recorded::Foreign(Stage::Copying),
        None => Recorded::Nothing,
    };
    Ok(Facts {
        recorded,
        has_volume: paths.volume.try_exists()?,
        has_copy: paths.copy.try_exists()?,
        source: match &paths.source {
            source if source.is_symlink() => Source::Link,
            source if has_files(source) => Source::Files,
            _ => Source::Empty,
        },
        original: match paths.original.try_exists()? {
            true if pending.has_leftover => Original::Leftover,
            true => Original::Parked,
            false => Original::Absent,
        },
    })
}

/// The folder of the record admits the same users as the folders above the source.
fn record(paths: &Paths, pending: &Pending, stage: Stage) -> io::Result<()> {
    let home = &paths.home;
    durable::create_folder(home, 0o755)?;
    fs::set_permissions(folder_of(home), fs::Permissions::from_mode(0o755))?;
    let enclosure = enclosure_of(&paths.source);
    chown(home, enclosure.map(|it| it.uid), enclosure.map(|it| it.gid))?;
    let mode = enclosure.map_or(0o755, |it| it.mode & 0o777);
    fs::set_permissions(home, fs::Permissions::from_mode(mode))?;
    let record = Record {
        id: pending.id.clone(),
        host: real_hostname(),
        stage,
    };
    record.write(&paths.record)
}

/// Renames a folder to an unused name beside `source`, and says so.
fn set_aside(folder: &Path, source: &Path) -> io::Result<String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut names = (now.as_secs()..).map(|time| source.with_added_extension(format!("{ASIDE}{time}")));
    let aside = names.find(|it| !it.exists()).unwrap_or_default();
    rename(folder, &aside)?;
    Ok(format!(
        "the directory has another volume for {}, so this host's files were set aside in {}",
        source.display(),
        aside.display()
    ))
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_folder(folder_of(to))
}

/// Returns false if the two are on different file systems.
fn rename_if_near(from: &Path, to: &Path) -> io::Result<bool> {
    match rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => Ok(false),
        renamed => renamed.map(|()| true),
    }
}

/// Puts a folder in the place of a link or an empty folder.
fn replace_link(folder: &Path, place: &Path) -> io::Result<()> {
    if place.is_symlink() {
        fs::remove_file(place)?;
    }
    rename(folder, place)
}

fn remove_if_present(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn load<T: DeserializeOwned + Default>(file: &Path) -> io::Result<T> {
    match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

/// An empty list has no file.
fn store<T: Serialize>(file: &Path, list: &BTreeMap<PathBuf, T>) -> io::Result<()> {
    match list.is_empty() {
        true if file.exists() => fs::remove_file(file).and_then(|()| sync_folder(folder_of(file))),
        true => Ok(()),
        false => durable::replace(file, &serde_json::to_vec(list)?, Mode::Exactly(0o600)),
    }
}
