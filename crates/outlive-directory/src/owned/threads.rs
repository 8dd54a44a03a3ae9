//! The threads of an owner. Each ends with the journal.

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use outlive::status::RegionId;

use super::{Owned, Watched, announce, record_findings};
use crate::clock::Reading;
use crate::error::RunError;
use crate::locks::lock;
use crate::patrol::{Finding, Patrol};
use crate::recorder::Recorder;

/// Interval at which changed files are stamped, and the marker is told what is committed.
const STAMP_EVERY: Duration = Duration::from_millis(250);
/// Longest interval between two questions to the unit whether this host is still the owner.
const CONFIRM_EVERY: Duration = Duration::from_millis(100);

impl Owned {
    /// Without a `lease`, nothing depends on confirmations.
    pub(super) fn start_threads(&self, lease: Duration, region: RegionId) -> Result<(), RunError> {
        self.spawn("outlive-send", |recorder, _| {
            recorder.journal.keep_sending();
            recorder.grower.end();
        })?;
        self.spawn("outlive-save", move |recorder, watched| {
            if !recorder.is_filling() || fill(recorder, watched, region) {
                recorder.keep_saving();
            }
        })?;
        self.spawn("outlive-verify", |recorder, _| recorder.keep_verifying())?;
        self.spawn("outlive-grow", |recorder, _| recorder.keep_growing())?;
        self.spawn("outlive-stamp", keep_stamping)?;
        let interval = CONFIRM_EVERY.min(lease / 4);
        if !interval.is_zero() {
            self.spawn("outlive-confirm", move |recorder, watched| {
                keep_confirming(recorder, watched, interval)
            })?;
        }
        Ok(())
    }

    fn spawn(
        &self,
        name: &str,
        work: impl FnOnce(&Recorder, &Watched) + Send + 'static,
    ) -> Result<(), RunError> {
        let (recorder, watched) = (Arc::clone(&self.recorder), Arc::clone(&self.watched));
        let thread = thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || work(&recorder, &watched));
        lock(&self.threads).push(thread.map_err(|error| RunError::at(self.recorder.replica.dir(), error))?);
        Ok(())
    }
}

/// Returns whether the region has got the files.
fn fill(recorder: &Recorder, watched: &Watched, region: RegionId) -> bool {
    let is_filled = recorder.fill(|| recorder.replica.claim(region, None).map_err(io::Error::other));
    if is_filled && let Err(error) = announce(recorder, watched) {
        tracing::warn!(%error, "the marker does not say that this host is the owner");
    }
    is_filled
}

/// Stamps the files that were changed, and looks for those that another process has changed.
fn keep_stamping(recorder: &Recorder, watched: &Watched) {
    let mut patrol = Patrol::below_mount();
    while recorder.journal.rest(STAMP_EVERY) {
        let checked = recorder
            .note_progress()
            .and_then(|()| recorder.replica.settle())
            .and_then(|()| patrol.look(&recorder.replica))
            .and(record_findings(recorder, watched));
        let failure = checked
            .err()
            .map(|error| format!("{} cannot be checked: {error}", recorder.replica.dir().display()));
        *lock(&watched.finding) = failure.map_or_else(|| patrol.finding(), Finding::Warning);
    }
}

fn keep_confirming(recorder: &Recorder, watched: &Watched, interval: Duration) {
    let mut asked_before = Reading::now();
    loop {
        let asked = Reading::now();
        let heard = |contact| {
            if let Some(time) = asked.time_of(contact).or(asked_before.time_of(contact)) {
                watched.lease.note_contact(time);
            }
        };
        if recorder.journal.confirm(heard).is_ok() {
            watched.lease.confirm(asked.time);
        }
        asked_before = asked;
        if !recorder.journal.rest(interval) {
            return;
        }
    }
}
