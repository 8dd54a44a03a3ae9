//! Tries a snapshot where `restore` cannot reach the serving state: in a spare instance that the
//! service has offered, or in another process that its binding starts.

use std::io::BufReader;
use std::{fmt, io, thread};

use outlive::layers::threads;

use crate::guard::guard;
use crate::typed::CHANGED;
use crate::{Frozen, Service};

/// What the binding of another language does in place of a [spare](Service::spare). Each call is
/// made while the state stands still.
pub trait Trials {
    /// Restores this snapshot of the present state, and renews the service's
    /// [`omission`](Service::omission). Returns `false` if it could not be tried.
    ///
    /// # Errors
    /// The failure of `restore`.
    fn try_snapshot(&self, snapshot: &[u8]) -> Result<bool, String>;

    /// Restores any snapshot, and writes it again.
    fn rewrite(&self, snapshot: &[u8]) -> Option<Vec<u8>>;

    /// The names of the attributes that the last trial did not bring back.
    fn omitted(&self) -> Vec<String>;

    /// Whether a snapshot of the present state brings back any of these attributes.
    fn saves_any(&self, names: &[String]) -> bool;

    /// The values of those of these attributes that requests have changed, unless all of them are
    /// declared to be transient.
    fn rescue(&self, names: &[String]) -> Option<Vec<u8>>;

    /// Takes the result of a trial from another member of the same edition.
    fn inherit(&self, omitted: &[String]);
}

/// Why a snapshot is saved. Until one is needed, a journal that may hold more than it is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// It only keeps the region's snapshot recent, so it must have been tried.
    Early,
    /// It is saved unless it omits an attribute.
    Wanted,
    /// The journal is short of room, or does not lead to the present state.
    Needed,
}

/// See [`Service::spare`].
pub(crate) struct Spare(Box<dyn Service>);

impl Spare {
    pub(crate) fn of(service: &dyn Service) -> Option<Self> {
        guard(|| service.spare()).ok()?.map(Self)
    }

    pub(crate) fn load(&mut self, snapshot: &[u8]) -> io::Result<()> {
        let loaded = guard(|| self.0.restore(snapshot).map_err(|error| error.0));
        loaded.flatten().map_err(failed)
    }

    /// Loads a snapshot of the state that the service had when it offered this spare.
    pub(crate) fn try_snapshot(mut self, snapshot: &[u8]) -> io::Result<()> {
        self.load(snapshot)?;
        self.compare()
    }

    /// The same for a frozen state of so many bytes, of which it makes no copy.
    pub(crate) fn try_stream(mut self, frozen: &mut Frozen, bytes: u64) -> io::Result<()> {
        let (from, mut to) = io::pipe()?;
        thread::scope(|scope| {
            let write = move || frozen.write_to(&mut to);
            let writer = threads::for_callbacks("pair-trial").spawn_scoped(scope, write)?;
            let mut from = BufReader::new(from);
            let loaded = guard(|| self.0.restore_from(&mut from, bytes).map_err(|error| error.0));
            // A closed pipe would raise SIGPIPE.
            io::copy(&mut from, &mut io::sink())?;
            writer.join().expect("writing catches the service's panics")?;
            loaded.flatten().map_err(failed)
        })?;
        self.compare()
    }

    fn compare(self) -> io::Result<()> {
        match guard(|| self.0.hosted().is_some_and(Service::differs_from_original)) {
            Ok(false) => Ok(()),
            Ok(true) => Err(io::Error::other(format!("the state {CHANGED}"))),
            Err(panic) => Err(failed(panic)),
        }
    }
}

impl fmt::Debug for Spare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Spare")
    }
}

/// The error for a snapshot that has failed its trial.
pub(crate) fn failed(why: String) -> io::Error {
    io::Error::other(format!("`restore` fails at the service's own snapshot: {why}"))
}

/// Restores a snapshot and writes it again, if the service offers a way to.
pub(super) fn rewrite(service: &dyn Service, snapshot: &[u8]) -> Option<Vec<u8>> {
    if let Some(trials) = service.trials() {
        return trials.rewrite(snapshot);
    }
    let mut spare = Spare::of(service)?;
    spare.load(snapshot).ok()?;
    guard(|| spare.0.snapshot()).ok()
}
