//! The program's side: connects to the helper, starts it where none runs, and restarts it if it
//! dies.

use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use outlive::connecting::SessionOptions;
use outlive::reading::TakenOver;
use outlive::{Context, Error, RegionSpec, Session, TakeoverOptions};
use thiserror::Error as ThisError;

use crate::folder::Folder;
use crate::helper::{self, Started};

/// How long a program waits for a helper to start or to end before it gives up.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pause between two attempts to reach a helper that another program has just started.
const PAUSE: Duration = Duration::from_millis(20);
/// A region made by [`Embedded::resume`] takes one part in this many of the unit's space.
const SHARE: u64 = 4;

/// How an embedded unit is made. An existing unit keeps its medium as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Size of the medium in bytes. The file takes this space from the beginning. A smaller
    /// medium grows to it when its helper starts.
    pub size: u64,
    /// How long the helper keeps running without a program. A program that is restarted within this
    /// time finds it still serving.
    pub linger: Duration,
}

impl Default for Options {
    /// 256 MiB, and one minute.
    fn default() -> Self {
        Self {
            size: 256 << 20,
            linger: Duration::from_secs(60),
        }
    }
}

/// An embedded unit that this program uses. Dropping it ends the use, so that the helper can end.
pub struct Embedded {
    session: Session,
    size: u64,
    /// Holds the shared lock that tells the helper that a program uses the unit.
    _user: Arc<File>,
}

/// Why an embedded unit cannot be opened.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum EmbeddedError {
    /// [`init`](crate::init) was not called. The helper would start further helpers without end.
    #[error(
        "call outlive_embedded::init() first in `main`: this program is started once more, as the helper that has its state"
    )]
    NotInitialised,
    /// The folder cannot be used.
    #[error("{} cannot be used", folder.display())]
    Folder {
        /// The folder.
        folder: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The helper cannot serve.
    #[error("the helper process for {} cannot serve: {reason}", folder.display())]
    Helper {
        /// The folder.
        folder: PathBuf,
        /// The reason that it gave.
        reason: String,
    },
    /// The helper serves, but the session with it failed.
    #[error(transparent)]
    Outlive(#[from] Error),
}

/// Opens the unit in `folder`. Creates the folder if it is missing, and starts a helper if none
/// runs.
///
/// # Errors
/// [`EmbeddedError`].
pub fn open(folder: impl AsRef<Path>, options: &Options) -> Result<Embedded, EmbeddedError> {
    if !helper::is_initialised() {
        return Err(EmbeddedError::NotInitialised);
    }
    let path = folder.as_ref().to_owned();
    let unusable = |source| EmbeddedError::Folder {
        folder: path.clone(),
        source,
    };
    let mut private = DirBuilder::new();
    private.recursive(true).mode(0o700);
    private.create(&path).map_err(unusable)?;
    let folder = Folder::new(fs::canonicalize(&path).map_err(unusable)?);
    let user = folder.users().map_err(unusable)?;
    // Blocks while a helper is ending, since that one holds the lock alone.
    user.lock_shared().map_err(unusable)?;
    let session = connect(&folder, options)?;
    let user = Arc::new(user);
    watch(folder, options.clone(), Arc::downgrade(&user)).map_err(unusable)?;
    Ok(Embedded {
        session,
        size: options.size,
        _user: user,
    })
}

impl Embedded {
    /// A session with the rights of the unit's administrator.
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Takes over the region `name`, whichever process owned it, and returns everything that was
    /// committed there. [`TakenOver::unread`] begins with the last snapshot, if there is one. If
    /// the region does not exist, it is created with a quarter of the unit's space.
    ///
    /// # Errors
    /// [`Error::LostRace`] if another program took the region over at the same moment, and others
    /// as for [`Backup::takeover`](outlive::Backup::takeover).
    pub fn resume(&self, name: &str) -> outlive::Result<TakenOver> {
        let spec = RegionSpec::checkpoint(self.size / SHARE);
        match self.session.create(name, &spec) {
            Ok(_) | Err(Error::RegionExists { .. }) => {}
            Err(error) => return Err(error),
        }
        let owner = TakeoverOptions::owner(format!("process {}", std::process::id()));
        self.session.backup(name)?.takeover(&owner)
    }
}

impl fmt::Debug for Embedded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Embedded").finish_non_exhaustive()
    }
}

/// Connects to the running helper, or to a new one.
fn connect(folder: &Folder, options: &Options) -> Result<Session, EmbeddedError> {
    let cannot = |reason| EmbeddedError::Helper {
        folder: folder.path().to_owned(),
        reason,
    };
    let began = Instant::now();
    loop {
        let trying_for = |retry_for| SessionOptions { retry_for };
        let context = Context::load(&folder.context());
        if let Ok(context) = context
            && Session::connect_with(&context, trying_for(Duration::ZERO)).is_ok()
        {
            // Retries long enough for a new helper to start if this one dies.
            return Ok(Session::connect_with(&context, trying_for(PATIENCE))?);
        }
        match helper::start(folder, options) {
            Ok(Started::Failed(reason)) => return Err(cannot(reason)),
            Err(error) => return Err(cannot(error.to_string())),
            Ok(_) if began.elapsed() > PATIENCE => {
                let (seconds, log) = (PATIENCE.as_secs(), folder.log());
                return Err(cannot(format!(
                    "it has not answered for {seconds} s (see {})",
                    log.display()
                )));
            }
            Ok(Started::Ready) => {}
            Ok(Started::Taken) => std::thread::sleep(PAUSE),
        }
    }
}

/// Waits for the helper's end on a separate thread. Starts a new helper while the program still
/// uses the unit. Open sessions then reconnect by themselves.
fn watch(folder: Folder, options: Options, user: Weak<File>) -> io::Result<()> {
    let helper = folder.helper()?;
    let watch = move || {
        // The lock is granted when the helper has ended. It is released immediately for the
        // next helper.
        while helper.lock().and_then(|()| helper.unlock()).is_ok() && user.strong_count() > 0 {
            match helper::start(&folder, &options) {
                Ok(Started::Ready) => {}
                Ok(Started::Taken) => std::thread::sleep(PAUSE),
                Ok(Started::Failed(reason)) => {
                    tracing::error!(folder = %folder.path().display(), reason, "the helper with the program's state cannot be started again");
                    return;
                }
                Err(error) => {
                    tracing::error!(%error, "the helper with the program's state cannot be started again");
                    return;
                }
            }
        }
    };
    let thread = std::thread::Builder::new().name("outlive-embedded".to_owned());
    thread.spawn(watch).map(drop)
}
