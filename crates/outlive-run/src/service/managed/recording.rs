//! Keeps the region's record of the service true while this host owns it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use outlive_directory::{History, lock};
use serde_json::json;

use super::cgroups::{container_in, container_of};
use super::record::{Host, Record};
use super::{ManagedService, ServiceState};
use crate::known_writers::KnownWriters;
use crate::machine::doubt::{Doubts, Newcomer};
use crate::service::command::Deadline;
use crate::service::container::project::Declared;
use crate::service::container::volumes::Places;
use crate::service::{Revise, ServiceError};

/// The first write of an unknown container waits at most so long for its engine to name it.
const NAMED_WITHIN: Deadline<'_> = Deadline::of(Duration::from_secs(2));

/// The record, and the writers that cannot make it outdated any more.
#[derive(Default)]
pub(super) struct Recording {
    /// Locked while the region gets a new one.
    record: Mutex<(Record, Doubts)>,
    /// By their ids.
    containers: KnownWriters<String>,
}

impl Recording {
    /// Learns what the last owner has run. Without a record, this host's own view stays.
    pub(super) fn follow(&self, history: &History) {
        let (record, _) = &mut *lock(&self.record);
        match serde::Deserialize::deserialize(&history.service) {
            Ok(recorded) => *record = recorded,
            Err(_) if record.is_others() => *record = Record::default(),
            Err(_) => {}
        }
    }

    pub(super) fn doubts(&self) -> Doubts {
        lock(&self.record).1
    }
}

/// What an inspection has shown of the service's volumes.
pub(super) struct Volumes {
    /// The keys and folders of those that are not in the directory yet, and can move there.
    pub(super) to_move: Vec<(String, PathBuf)>,
    /// Names those that cannot.
    pub(super) warning: Option<String>,
}

impl ManagedService {
    pub(super) fn record(&self) -> Record {
        lock(&self.recording.record).0.clone()
    }

    /// Call it before the first change of this thread; see [`Doubts`].
    pub(super) fn doubt_unknown_container(&self, thread: u32, revise: &Revise) {
        if self.is_known(thread) == Some(false)
            && let Some(cgroup) = container_of(thread)
            && let Some(id) = container_in(cgroup.path())
        {
            self.recording.containers.introduce(id.to_owned(), || {
                let newcomer = self.manager().and_then(|it| it.classify(id, NAMED_WITHIN));
                let (record, doubts) = &mut *lock(&self.recording.record);
                if doubts.note_writer(newcomer.unwrap_or(Newcomer::Unknown)) {
                    record.is_in_doubt = true;
                    // The owner has ended, or the region is full, and then the change fails too.
                    drop(revise(&|history| history.service = json!(record)));
                }
            });
        }
    }

    /// The record of what runs in `state`, which goes on from an `earlier` one.
    pub(super) fn describe(
        &self,
        state: &ServiceState,
        earlier: &Record,
        deadline: Deadline<'_>,
    ) -> Result<(Record, Volumes), ServiceError> {
        let mut record = Record {
            host: Host::own(),
            is_in_doubt: false,
            companions: state.unit.iter().flat_map(|it| it.wanted()).collect(),
            ..earlier.clone()
        };
        record.ensure_key();
        let (setups, compose) = (
            self.setups(state, &record, deadline)?,
            self.compose(state, &record),
        );
        let places = self.places(&setups, compose.as_ref());
        // The newest container of a service comes last, and counts.
        let parts = Vec::from_iter(
            setups
                .iter()
                .map(|it| (it.part.clone(), self.digests(&record, &places).part(it))),
        );
        for (name, mut part) in parts {
            let own = || {
                state
                    .containers
                    .iter()
                    .filter(|it| it.part == name && state.unit.is_none())
            };
            let numbers = BTreeSet::from_iter(own().map(|it| it.label("container-number")));
            part.count = numbers.len();
            part.hostnames = own()
                .filter_map(|it| Some((it.name().to_owned(), it.hostname()?.to_owned())))
                .collect();
            record.parts.insert(name, part);
        }
        record.compose = compose.map(|it| (it.options.clone(), it.files_to_copy()));
        Ok((record, Volumes::of(&places, state)))
    }

    /// Leaves out the services that are not to start again: those that the project has lost, and
    /// finished jobs that only a profile has started. They stay if Compose cannot tell.
    pub(super) fn retire(&self, state: &ServiceState, record: &mut Record, deadline: Deadline<'_>) {
        let Some(compose) = self.compose(state, record) else {
            return;
        };
        let all = &state.containers;
        let is_gone = |part: &str| all.iter().all(|it| it.part != part);
        let is_finished = |part: &str| {
            let mut own = all.iter().filter(|it| it.part == part);
            !is_gone(part) && own.all(|it| it.is_done(all) && it.awaited(all).next().is_none())
        };
        if record.parts.keys().any(|it| is_gone(it))
            && let Ok(declared) = compose.all_services(deadline)
        {
            record
                .parts
                .retain(|part, _| declared.contains(part) || !is_gone(part));
        }
        if record.parts.keys().any(|it| is_finished(it))
            && let Ok(usual) = compose.usual_services(deadline)
        {
            record
                .parts
                .retain(|part, _| usual.contains(part) || !is_finished(part));
        }
    }

    /// Records what the project's files declare now, since the next start reads them.
    pub(super) fn redeclare(
        &self,
        state: &ServiceState,
        record: &mut Record,
        deadline: Deadline<'_>,
    ) -> Result<(), ServiceError> {
        let Some(compose) = self.compose(state, record) else {
            return Ok(());
        };
        let declared = Declared::of(&compose, |it| record.has(it), &self.settings, deadline)?;
        record.declared = Some(declared.digests(&record.key));
        Ok(())
    }

    /// Gives the region a record. The doubts were as `before` when its inspection began.
    pub(super) fn publish(
        &self,
        mut record: Record,
        before: Doubts,
        revise: &Revise,
    ) -> Result<(), ServiceError> {
        let mut present = lock(&self.recording.record);
        let mut doubts = present.1;
        doubts.end(before);
        record.is_in_doubt = doubts.is_open();
        let revised = revise(&|history| history.service = json!(record));
        revised.map_err(ServiceError::io("what the service runs cannot be recorded"))?;
        *present = (record, doubts);
        self.accepts_changes.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Remembers what ran here, for a region that has no record yet.
    pub(super) fn remember(&self, record: Record) {
        lock(&self.recording.record).0 = record;
    }
}

impl Volumes {
    fn of(places: &Places<'_>, state: &ServiceState) -> Self {
        Self {
            to_move: places.due(),
            warning: places
                .refuse_loss()
                .err()
                .map(|it| it.to_string())
                .filter(|_| !state.containers.is_empty()),
        }
    }
}
