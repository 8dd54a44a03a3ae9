//! What `backup` and `restore` share: how they open a backup's place, and how they fail.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use outlive_backup::{Error, Key, KeyError, Plan, Store};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::output::time;
use crate::quantity::Retention;
use crate::secret_file;

/// Ends the long help of these commands.
pub(crate) const PLACES: &str = "\
Places, and the usual variables for them:
  FOLDER                a file system with hard links
  s3://BUCKET/PATH      AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION; for other stores than
                        Amazon's also AWS_ENDPOINT_URL, and AWS_ALLOW_HTTP=true without TLS
  gs://BUCKET/PATH      GOOGLE_APPLICATION_CREDENTIALS
  az://CONTAINER/PATH   AZURE_STORAGE_ACCOUNT_NAME, AZURE_STORAGE_ACCOUNT_KEY
Without keys, the role of the cloud instance is used; ~/.aws is not read. See docs/guides/backup.md.";

#[derive(Debug, Args)]
pub(crate) struct KeyFile {
    /// The file with the key that encrypts the backup, such as `openssl rand -hex 32` prints. Keep
    /// a copy away from the site, since nothing can be restored without it
    #[arg(long, global = true, value_name = "FILE", env = "OUTLIVE_BACKUP_KEY_FILE")]
    key_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Keep {
    /// How far back a restore must reach, such as 30d; older data is deleted, but never the newest
    /// state; default: keep everything
    #[arg(long, value_name = "TIME", value_parser = Retention::parse_with_unit)]
    keep_for: Option<Duration>,
    /// Let a new or shorter --keep-for delete most of the time that the backup covers
    #[arg(long, requires = "keep_for")]
    shorten: bool,
}

impl Keep {
    /// Gives a plan this retention.
    pub(crate) fn apply(&self, plan: &mut Plan<'_>) {
        (plan.keep_for, plan.shorten) = (self.keep_for, self.shorten);
    }
}

/// From now on, a signal ends the work on this store.
pub(crate) fn open(place: &str, key: &KeyFile, invocation: &Invocation) -> Result<Store, Failure> {
    let key = key.key_file.as_deref().map(read_key).transpose()?;
    let store = Store::open(place, invocation.retry_for, Interrupt::catch()?.flag())?;
    if !place.contains("://") && place.split('/').next().is_some_and(|first| first.contains(':')) {
        invocation.output.warn(&format!(
            "{place} is a folder on this host, {}; put ./ before it if you mean that",
            store.name()
        ));
    }
    Ok(match key {
        Some(key) => store.with_key(key),
        None => store,
    })
}

pub(crate) fn read_key(path: &Path) -> Result<Key, Failure> {
    Key::parse(&secret_file::read("the backup's key", path)?)
        .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match error {
            Error::Region(error) => return error.into(),
            Error::NoSuchTime { before_ms, after_ms } => {
                let advice = match (before_ms.map(time), after_ms.map(time)) {
                    (Some(before), Some(after)) => {
                        format!("it has a gap between {before} and {after}: name one of these with --at")
                    }
                    (Some(end), None) => format!("it ends at {end}: leave --at out for that state"),
                    (None, begin) => format!("it begins at {}", begin.unwrap_or_default()),
                };
                return Self::from_error(Exit::NoSuchSet, &error).and(&advice);
            }
            Error::Undeleted(ref cause) => match **cause {
                Error::Denied(_) => Exit::NoAccess,
                Error::Store(_) => Exit::Failure,
                _ => Exit::Unreachable,
            },
            Error::Refused(_) | Error::Vanished { .. } => Exit::Usage,
            Error::Raw(_) => Exit::Found,
            Error::NoBackup(_) | Error::Empty(_) | Error::Incomplete(_) => Exit::NoSuchSet,
            Error::Shortens { .. } => Exit::NotConfirmed,
            Error::Exists(_) => Exit::Exists,
            Error::Unreachable(_) | Error::Unavailable(_) | Error::Rejected(_) => Exit::Unreachable,
            Error::Key(KeyError::NotEncrypted) => Exit::Usage,
            Error::Key(KeyError::Lost | KeyError::Replaced) => Exit::Corrupt,
            Error::Denied(_) | Error::Key(_) => Exit::NoAccess,
            Error::Damaged(_) | Error::SourceDamaged(_) => Exit::Corrupt,
            Error::Superseded => Exit::Fenced,
            Error::Interrupted => Exit::Interrupted,
            _ => Exit::Failure,
        };
        Self::from_error(exit, &error)
    }
}
