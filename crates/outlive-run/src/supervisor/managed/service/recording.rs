//! Keeps the region's record of the service true while this host owns it.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use outlive_directory::lock;
use serde_json::{Value, json};

use super::Service;
use crate::supervisor::managed::command::Patience;
use crate::supervisor::managed::record::{Host, Record};
use crate::supervisor::managed::volumes::Places;
use crate::supervisor::managed::{Look, container_of};

/// Threads that are remembered. Then all are asked about again.
const MOST_WRITERS: usize = 4096;

/// Puts a record into the directory's history.
pub(in crate::supervisor) type Recorder = Arc<dyn Fn(Value) -> io::Result<()> + Send + Sync>;

/// What a look has shown of the service's volumes.
pub(in crate::supervisor::managed) struct Volumes {
    /// The keys and folders of those that are not in the directory yet, and can move there.
    pub(in crate::supervisor::managed) to_move: Vec<(String, PathBuf)>,
    /// Names those that cannot.
    pub(in crate::supervisor::managed) warning: Option<String>,
}

impl Service {
    /// Call it before a change of this thread is answered. A container that has just replaced one
    /// of the service may have a newer image, to which no other host must go back.
    pub(in crate::supervisor) fn note_writer(&self, thread: u32, recorder: &Recorder) {
        let mut writers = lock(&self.writers);
        if writers.len() >= MOST_WRITERS {
            writers.clear();
        }
        if !writers.insert(thread) || self.is_unit() {
            return;
        }
        if self.has_thread(thread) == Some(false) && container_of(thread).is_some() {
            let mut record = lock(&self.record);
            record.is_in_doubt = true;
            // The owner has ended, or the region is full, and then the change fails too.
            drop(recorder(json!(*record)));
        }
    }

    pub(in crate::supervisor::managed) fn is_in_doubt(&self) -> bool {
        lock(&self.record).is_in_doubt
    }

    /// The record of what runs in `look`, which goes on from an `earlier` one.
    pub(in crate::supervisor::managed) fn describe(
        &self,
        look: &Look,
        earlier: &Record,
        patience: Patience<'_>,
    ) -> Result<(Record, Volumes), String> {
        let mut record = Record {
            host: Host::own(),
            is_in_doubt: false,
            companions: look.unit.iter().flat_map(|it| it.wanted()).collect(),
            ..earlier.clone()
        };
        if record.key.is_empty() {
            record.key = uuid::Uuid::new_v4().simple().to_string();
        }
        let (setups, compose) = (self.setups(look, &record, patience)?, self.compose(look, &record));
        let places = self.places(&setups, compose.as_ref());
        // The newest container of a service comes last, and counts.
        let parts = Vec::from_iter(
            setups
                .iter()
                .map(|it| (it.part.clone(), self.digests(&record, &places).part(it))),
        );
        for (name, mut part) in parts {
            let own = || {
                look.containers
                    .iter()
                    .filter(|it| it.part == name && look.unit.is_none())
            };
            let numbers = BTreeSet::from_iter(own().map(|it| it.label("container-number")));
            part.count = numbers.len();
            part.hostnames = own()
                .filter_map(|it| Some((it.name().to_owned(), it.chosen_hostname()?.to_owned())))
                .collect();
            record.parts.insert(name, part);
        }
        record.compose = compose.map(|it| {
            let usual =
                Some(it.folder().join(".env")).filter(|file| file.exists() && !it.files().contains(file));
            (it.options.clone(), it.files().into_iter().chain(usual).collect())
        });
        Ok((record, Volumes::of(&places, look)))
    }

    /// Leaves out the services that are not to start again: those that the project has lost, and
    /// finished jobs that only a profile has started. They stay if Compose cannot tell.
    pub(in crate::supervisor::managed) fn retire(
        &self,
        look: &Look,
        record: &mut Record,
        patience: Patience<'_>,
    ) {
        let Some(compose) = self.compose(look, record) else {
            return;
        };
        let all = &look.containers;
        let is_gone = |part: &str| all.iter().all(|it| it.part != part);
        let is_finished = |part: &str| {
            let mut own = all.iter().filter(|it| it.part == part);
            !is_gone(part) && own.all(|it| it.is_done(all) && it.awaited(all).next().is_none())
        };
        if record.parts.keys().any(|it| is_gone(it))
            && let Ok(declared) = compose.all_services(patience)
        {
            record
                .parts
                .retain(|part, _| declared.contains(part) || !is_gone(part));
        }
        if record.parts.keys().any(|it| is_finished(it))
            && let Ok(usual) = compose.usual_services(patience)
        {
            record
                .parts
                .retain(|part, _| usual.contains(part) || !is_finished(part));
        }
    }

    /// Gives the region a record. `earlier` is the one from before its look: a doubt that has
    /// arisen since then stays.
    pub(in crate::supervisor::managed) fn publish(
        &self,
        mut record: Record,
        earlier: &Record,
        recorder: &Recorder,
    ) -> Result<(), String> {
        let mut present = lock(&self.record);
        record.is_in_doubt = present.is_in_doubt && !earlier.is_in_doubt;
        recorder(json!(record))
            .map_err(|error| format!("what the service runs cannot be recorded: {error}"))?;
        *present = record;
        self.accepts_changes.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Remembers what ran here, for a region that has no record yet.
    pub(in crate::supervisor::managed) fn remember(&self, record: Record) {
        *lock(&self.record) = record;
    }
}

impl Volumes {
    fn of(places: &Places<'_>, look: &Look) -> Self {
        Self {
            to_move: places.due(),
            warning: places.refuse_loss().err().filter(|_| !look.containers.is_empty()),
        }
    }
}
