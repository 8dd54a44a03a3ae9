//! Loads a large state as a stream: the snapshot through a reader, and the journal in batches.
//!
//! The state in memory is dropped first, after a [survey](super::survey) has shown that the region
//! can replace it. A load that fails leaves the member without a state, as after its start.

use std::io::{self, BufReader, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use outlive::reading::{Restart, Snapshot, Step};
use outlive::{Backup, Error, Primary, SetKind};
use thiserror::Error;
use tracing::{info, warn};

use super::core::{Core, Link};
use super::region::{self, fed, journal};
use super::shared::{Shared, lock};
use super::survey::{Contents, Need, WHOLE_BYTES, place};
use crate::Service;
use crate::machine::{Event, Node, Place, Reading};
use crate::replica::ReplicaError;

/// Size of the buffer from which a service reads its snapshot.
const BUFFER_BYTES: usize = 64 << 10;
/// How often a load that waits for a save checks whether that has ended.
const SAVE_POLL: Duration = Duration::from_millis(10);

/// Why the region's state was not loaded.
#[derive(Debug, Error)]
pub(super) enum LoadError {
    #[error(transparent)]
    Region(#[from] Error),
    /// Bytes that have verified are no state of this service.
    #[error(transparent)]
    Refused(#[from] ReplicaError),
    #[error("a newer snapshot has replaced the state that was being loaded")]
    Replaced,
    #[error("the member was asked to end while it loaded its state")]
    Ending,
}

impl From<LoadError> for Event {
    fn from(error: LoadError) -> Self {
        let why = error.to_string();
        match error {
            LoadError::Region(error) => region::open_failed(&error),
            LoadError::Refused(_) => Self::LoadRefused { why },
            LoadError::Replaced | LoadError::Ending => Self::OpenFailed { why, fatal: false },
        }
    }
}

impl<S: Service> Core<S> {
    /// What this member needs of a large state before it drops its own.
    pub(super) fn need(&self, is_volatile: bool, has_other_owner: bool) -> Need {
        match self.node.holds() {
            None => Need::Nothing,
            // An ordinary restart of the unit would take the only other copy during the load.
            Some(_) if is_volatile && !has_other_owner => Need::Sets,
            Some(_) => Need::Proof,
        }
    }

    /// Surveys a region that this member owns, for at least the need `least`.
    pub(super) fn survey_own(&self, primary: &Primary, least: Need) -> Result<(Backup, Contents), LoadError> {
        primary.ended().map_or(Ok(()), Err)?;
        let mut reader = region::open_reader(&self.session, &self.config)?;
        // Clients wait, and an owner knows the journal's length without reading it.
        let snapshot_bytes = reader.snapshots()?.last().map_or(0, |newest| newest.bytes);
        let need = match snapshot_bytes + primary.usage().used <= WHOLE_BYTES {
            true => Need::Sets,
            false => self.need(reader.is_volatile(), false).max(least),
        };
        let contents = Contents::of(&mut reader, need, &self.shared)?;
        Ok((reader, contents))
    }

    /// Carries out [`Effect::Reload`](crate::machine::Effect::Reload).
    pub(super) fn reload(&mut self) -> Option<Event> {
        let Link::Primary(primary, _) = &self.link else {
            return None;
        };
        let reloaded = match self.survey_own(primary, Need::Nothing) {
            Ok((_, Contents::Read(sets))) => Ok(Event::Reloaded {
                sets: sets.into_iter().filter_map(fed).collect(),
                journal: journal(primary),
            }),
            Ok((mut reader, Contents::Large(_))) => {
                let loaded = Load::as_owner(&mut self.node, &self.shared).run(&mut reader);
                loaded.map(|_| Event::Loaded {
                    generation: primary.generation(),
                    journal: journal(primary),
                })
            }
            Err(error) => Err(error),
        };
        Some(reloaded.unwrap_or_else(|error| match error {
            LoadError::Refused(_) => error.into(),
            _ => {
                warn!(%error, "the region could not be read again");
                let fenced = primary.ended().is_some_and(|ended| ended.is_fenced());
                Event::Lost { fenced }
            }
        }))
    }

    /// Begins again at the region's snapshot, as backup. Returns the sets of a small state, for the
    /// caller to apply. A large one is loaded, and `None` is returned.
    pub(super) fn read_from_snapshot(&mut self) -> Result<Option<Vec<outlive::Set>>, LoadError> {
        let backup = self.link.backup();
        let (is_volatile, has_owner) = (backup.is_volatile(), backup.region().owner_alive);
        let need = self.need(is_volatile, has_owner);
        if let Contents::Read(sets) = Contents::of(self.link.backup(), need, &self.shared)? {
            return Ok(Some(sets));
        }
        // The survey may have ended on an older medium, for which the state must not be dropped.
        self.link.backup().relate_read()?;
        self.has_caught_up = false;
        self.publish();
        let last = Load::as_backup(&mut self.node, &self.shared).run(self.link.backup())?;
        self.standing.reached(last, false);
        Ok(None)
    }
}

/// One attempt to replace a member's state by that of its region.
pub(super) struct Load<'a, S> {
    node: &'a mut Node<S>,
    shared: &'a Shared,
    is_owner: bool,
}

impl<'a, S: Service> Load<'a, S> {
    pub(super) fn as_owner(node: &'a mut Node<S>, shared: &'a Shared) -> Self {
        Self {
            is_owner: true,
            ..Self::as_backup(node, shared)
        }
    }

    fn as_backup(node: &'a mut Node<S>, shared: &'a Shared) -> Self {
        Self {
            node,
            shared,
            is_owner: false,
        }
    }

    /// Loads up to the journal's end, and returns the last set.
    pub(super) fn run(mut self, reader: &mut Backup) -> Result<Place, LoadError> {
        self.forget(reader)?;
        // The old state stays in memory for as long as a snapshot of it is being saved.
        while Arc::strong_count(&self.shared.frozen) > 1 && self.shared.keeps_loading() {
            thread::sleep(SAVE_POLL);
        }
        let loaded = self.load(reader);
        match loaded {
            // The member stops, and its service may be in no condition for a further call.
            Err(LoadError::Refused(_)) | Ok(_) => {}
            Err(_) => self.forget(reader)?,
        }
        loaded
    }

    fn forget(&mut self, reader: &mut Backup) -> Result<(), ReplicaError> {
        // The core publishes nothing while it loads, and the reporter goes on.
        let mut state = lock(&self.shared.state);
        state.held = None;
        state
            .waits_for
            .get_or_insert_with(|| "it is loading its state".to_owned());
        drop(state);
        reader.forget_state();
        self.node.forget()
    }

    fn load(&mut self, reader: &mut Backup) -> Result<Place, LoadError> {
        let (mut last, mut verdict) = (Place::default(), Ok(()));
        while self.shared.keeps_loading() {
            let sets = match reader.next_step()? {
                None => return Ok(verdict.map(|()| last)?),
                Some(Step::Restart(why)) if why == Restart::default() => continue,
                Some(Step::Restart(_)) => return Err(LoadError::Replaced),
                // A later snapshot comes only after the journal's end, and holds nothing new.
                Some(Step::Snapshot(_)) if last != Place::default() => return Ok(verdict.map(|()| last)?),
                Some(Step::Snapshot(mut snapshot)) => {
                    (last.generation, last.sequence) = (snapshot.info().generation, snapshot.info().sequence);
                    verdict = self.load_snapshot(&mut snapshot)?;
                    continue;
                }
                Some(Step::Updates(sets)) => sets,
            };
            last = sets.last().map_or(last, place);
            // A refusal counts only at the end, since a clear makes everything before it void.
            if let Some(clear) = sets.iter().rposition(|set| set.kind == SetKind::Clear) {
                sets.drain(..=clear);
                verdict = self.node.forget();
            }
            let sets: Vec<_> = sets.drain(..).filter_map(fed).collect();
            if verdict.is_ok() {
                match self.node.load_updates(&sets, self.is_owner) {
                    Ok(Reading::Whole) => self.count(sets.len()),
                    Ok(Reading::LacksSnapshot) => return Err(LoadError::Replaced),
                    Err(error) => verdict = Err(error),
                }
            }
        }
        Err(LoadError::Ending)
    }

    /// The inner result is the service's verdict. It is void if the member is ending.
    fn load_snapshot(&mut self, snapshot: &mut Snapshot<'_>) -> Result<Result<(), ReplicaError>, LoadError> {
        let (length, sequence) = (snapshot.info().bytes, snapshot.info().sequence);
        info!(bytes = length, sequence, "loading a snapshot");
        self.count(1);
        let (shared, has_trials) = (self.shared, self.node.replica().has_trials());
        let mut load = |may_stream| {
            let loaded = snapshot.read(|bytes| {
                let mut bytes = BufReader::with_capacity(BUFFER_BYTES, Stoppable { bytes, shared });
                self.node.load_snapshot(&mut bytes, length, may_stream)
            });
            loaded?.ok_or(LoadError::Replaced)
        };
        match load(true)? {
            // Trials vouch only for `restore`. A `Deserialize` that borrows works only there.
            Err(ReplicaError::Restore(error)) if has_trials && shared.keeps_loading() => {
                warn!(%error, "the snapshot does not load as a stream, so it is read whole");
                load(false)
            }
            verdict => Ok(verdict),
        }
    }

    fn count(&self, sets: usize) {
        if !self.is_owner {
            self.shared
                .counters
                .applied
                .fetch_add(sets as u64, Ordering::Relaxed);
        }
    }
}

/// A snapshot's bytes, which end with an error when the member is to end.
struct Stoppable<'a> {
    bytes: &'a mut dyn Read,
    shared: &'a Shared,
}

impl Read for Stoppable<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.shared.keeps_loading() {
            true => self.bytes.read(into),
            false => Err(io::Error::other("the member was asked to end")),
        }
    }
}
