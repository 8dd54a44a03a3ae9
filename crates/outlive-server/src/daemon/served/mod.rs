//! Records which medium a server served, so that a missing medium is not silently replaced by an
//! empty one.
//!
//! A medium usually disappears together with the files beside it: its file system is not mounted,
//! or its folder was moved. So the record is kept in several places, one of them on another file
//! system if possible. An operator who deletes medium, trust folder and context file also deletes
//! the records, and starts afresh.

mod record;

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use outlive_identity::durable::{self, Mode};
use outlive_media::superblock::BLOCK_BYTES;
use outlive_media::{DaxMedia, Media, MediaSpec, Trap, UnitId, file_system};

use self::record::{Record, Served};
use super::context_file::ContextFile;
use super::host_folder::is_host;
use crate::files::{folder_of, home_folder};
use crate::{ServerError, SiteError};

/// The name of a record in a folder, and the suffix of a record beside a context file.
const NAME: &str = "served.json";
const BESIDE_CONTEXT: &str = ".served";
/// Records are short. A longer file is something else.
const MAX_RECORD_BYTES: u64 = 1 << 20;

/// A server's medium, and the places of its records.
#[derive(Clone, Debug)]
pub(super) struct ServedMedium {
    spec: MediaSpec,
    /// An absolute path.
    path: PathBuf,
    /// The record in the trust folder. It belongs to this server alone, so any medium in it was
    /// served by this server.
    own: PathBuf,
    /// The record beside the context file or in a service's state folder. Several servers may share
    /// it, so the medium's path selects the entry.
    shared: Option<PathBuf>,
    /// The record in the home folder, written only if the others could disappear together with the
    /// medium.
    last_resort: Option<PathBuf>,
    trust: PathBuf,
}

impl ServedMedium {
    /// `None` for a medium in memory, which always starts empty.
    pub(super) fn of(spec: &MediaSpec, trust: &Path, context: Option<&ContextFile>) -> Option<Self> {
        let shared = match context {
            Some(context) => {
                let mut name = context.lasting_path().as_os_str().to_owned();
                name.push(BESIDE_CONTEXT);
                Some(name.into())
            }
            None => state_folder().map(|folder| folder.join(NAME)),
        };
        Some(Self {
            spec: spec.clone(),
            path: std::path::absolute(spec.path()?).ok()?,
            own: own_record(spec.path()?, trust),
            shared,
            last_resort: home_folder().map(|folder| folder.join(NAME)),
            trust: trust.to_owned(),
        })
    }

    /// Refuses a host's medium without that host's trust folder. It would be served under a new
    /// authority, apart from its site.
    pub(super) fn check_site(&self) -> Result<(), ServerError> {
        if self.is_missing() || is_host(&self.trust) {
            return Ok(());
        }
        let path = self.path.display().to_string();
        let is_in_site =
            |file: &&PathBuf| read(file).is_some_and(|it| it.at(&path).is_some_and(|it| it.in_site));
        match self.places().into_iter().find(is_in_site) {
            None => Ok(()),
            Some(record) => Err(SiteError::NoFolder {
                trust: self.trust.clone(),
                record: record.clone(),
            }
            .into()),
        }
    }

    /// Refuses to create an empty medium if the records show that a medium was served before.
    pub(super) fn check(&self) -> Result<(), ServerError> {
        if !self.is_missing() {
            return Ok(());
        }
        let path = self.path.display().to_string();
        let own = read(&self.own).and_then(|record| record.last().cloned());
        let shared = self.shared.iter().chain(&self.last_resort);
        let shared = shared
            .filter(|file| !is_void(file))
            .filter_map(|file| Some((read(file)?.at(&path)?.clone(), file)));
        let found: Vec<(Served, &PathBuf)> = own
            .map(|own| (own, &self.own))
            .into_iter()
            .chain(shared)
            .collect();
        let Some((last, _)) = found.iter().max_by_key(|(served, _)| served.last_unix_ms) else {
            return Ok(());
        };
        Err(ServerError::MediumMissing {
            path,
            served: last.path.clone(),
            until_unix_ms: last.last_unix_ms,
            records: found.iter().map(|(_, file)| PathBuf::clone(file)).collect(),
        })
    }

    /// Records that this medium is served, unless that is already recorded.
    pub(super) fn record(&self, unit: UnitId) {
        self.update(unit, false);
    }

    /// Updates the time at which this medium was last served.
    pub(super) fn record_time(&self, unit: UnitId) {
        self.update(unit, true);
    }

    fn update(&self, unit: UnitId, with_time: bool) {
        if is_volatile(&self.path) {
            return;
        }
        let mut served = Served {
            path: self.path.display().to_string(),
            unit: unit.to_string(),
            last_unix_ms: now_unix_ms(),
            in_site: is_host(&self.trust),
        };
        let (mut is_recorded, mut failed) = (false, None);
        for file in self.places() {
            let mut record = read(file).unwrap_or_default();
            // The trust folder may have disappeared since.
            served.in_site |= record
                .at(&served.path)
                .is_some_and(|it| it.in_site && it.unit == served.unit);
            let is_known = record.last().is_some_and(|last| last.is_same(&served))
                || file != &self.own
                    && record
                        .at(&served.path)
                        .is_some_and(|known| known.is_same(&served));
            let written = if is_known && !with_time {
                Ok(())
            } else {
                record.note(served.clone());
                write(file, &record)
            };
            match written {
                Err(error) if !is_known => failed = Some((file, error)),
                // The entry exists; at worst its time is outdated.
                _ => is_recorded = true,
            }
        }
        if let Some((file, error)) = failed.filter(|_| !is_recorded) {
            tracing::error!(
                file = %file.display(), %error,
                "which medium is served cannot be recorded: a start that does not find it would make an empty one"
            );
        }
    }

    /// The records to write.
    fn places(&self) -> Vec<&PathBuf> {
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let medium = device(&self.path);
        let is_elsewhere = |file: &&PathBuf| {
            let folder = folder_of(file).ancestors().find(|folder| folder.exists());
            folder.and_then(device) != medium
        };
        let mut places: Vec<&PathBuf> = [&self.own].into_iter().chain(&self.shared).collect();
        if !places.iter().any(is_elsewhere) {
            places.extend(self.last_resort.iter().filter(is_elsewhere));
        }
        places
    }

    /// Whether the server would have to create this medium: the file is missing or empty, or the
    /// device is blank. A medium whose creation was interrupted does not count as missing, because
    /// it was never served.
    fn is_missing(&self) -> bool {
        if DaxMedia::is_device(&self.path) {
            // With the option to format it, the operator explicitly asks for a new medium.
            let is_asked = matches!(&self.spec, MediaSpec::Dax { options, .. } if options.format);
            return !is_asked && is_blank_device(&self.path);
        }
        match self.path.metadata() {
            Ok(found) => found.is_file() && found.len() == 0,
            Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
        }
    }
}

/// The record in the trust folder, or beside the medium's file if that folder is read-only.
fn own_record(medium: &Path, trust: &Path) -> PathBuf {
    let usual = trust.join(NAME);
    if outlive_identity::is_read_only(trust) && !usual.exists() && !DaxMedia::is_device(medium) {
        return medium.with_added_extension(NAME);
    }
    usual
}

/// Whether the record's context file is gone. An operator who deletes that file also wants the
/// record to be ignored.
fn is_void(record: &Path) -> bool {
    let is_beside_context = record
        .as_os_str()
        .as_encoded_bytes()
        .ends_with(BESIDE_CONTEXT.as_bytes());
    is_beside_context && record.with_extension("").symlink_metadata().is_err()
}

/// Whether the start of a device is all zeros. A device that cannot be read counts as not blank;
/// opening it will report the error.
fn is_blank_device(path: &Path) -> bool {
    let mut begin = [0; 2 * BLOCK_BYTES];
    let read = DaxMedia::open_for_check(path, false).and_then(|media| media.load(0, &mut begin));
    read.is_ok() && begin.iter().all(|byte| *byte == 0)
}

/// Whether the medium is on a file system in memory, which is lost when the host restarts.
fn is_volatile(path: &Path) -> bool {
    file_system(path).is_ok_and(|found| found.traps.contains(&Trap::InMemory))
}

/// The first state folder that systemd gives a service.
fn state_folder() -> Option<PathBuf> {
    let folders = std::env::var_os("STATE_DIRECTORY")?;
    std::env::split_paths(&folders)
        .next()
        .filter(|folder| folder.is_absolute())
}

fn now_unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

fn read(path: &Path) -> Option<Record> {
    let mut text = Vec::new();
    File::open(path)
        .ok()?
        .take(MAX_RECORD_BYTES)
        .read_to_end(&mut text)
        .ok()?;
    Record::decode(&text)
}

/// Replaces the record atomically. If two servers do so at the same moment, one entry may be lost;
/// the next start writes it again.
fn write(path: &Path, record: &Record) -> io::Result<()> {
    let mut text = serde_json::to_vec(record)?;
    text.push(b'\n');
    durable::create_folder(folder_of(path), 0o777)?;
    durable::replace(path, &text, Mode::Exactly(0o600))
}
