//! Carries out the node's effects.

mod frozen;
mod handover;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use outlive::layers::threads;
use outlive::{Commit, Primary, bugs};
use outlive_layout::set::SET_HEADER_BYTES;
use tracing::{info, warn};

use crate::lease::Lease;
use crate::machine::{Effect, Event, Journal, Place};
use crate::output::Answer;
use crate::{CallError, Service};

use super::clocks::since_boot;
use super::core::{Core, Link};
use super::flights::Flights;
use super::region::{self, fed, journal};
use super::shared::Input;

impl<S: Service> Core<S> {
    /// Carries out one effect. Returns the events that follow immediately, mostly none.
    pub(super) fn perform(&mut self, effect: Effect) -> Vec<Event> {
        let event = match effect {
            Effect::OpenBackup => return self.open_backup(),
            Effect::OpenPrimary => Some(self.open_resized()),
            Effect::OpenAnew => Some(self.open_anew()),
            Effect::Adopt => Some(self.adopt_region()),
            Effect::TakeOver => self.take_over(),
            Effect::Append { set, answers } => {
                self.shared.counters.batches.fetch_add(1, Ordering::Relaxed);
                self.append(&set, answers)
            }
            Effect::AppendDigest { set, answers } => self.append(&set, answers),
            Effect::Confirm { answers } => self.answer_reads(answers),
            Effect::Save { snapshot } => self.save(snapshot),
            Effect::SaveFrozen if self.postpone_save() => None,
            Effect::SaveFrozen => self.save_frozen(),
            Effect::Answer(answers) => {
                self.shared.answer(answers);
                None
            }
            Effect::Drain => {
                self.drop_snapshot();
                if let Link::Primary(_, flights) = &mut self.link {
                    flights.drain();
                }
                None
            }
            Effect::Reload => self.reload(),
            Effect::Close => Some(self.close()),
            Effect::Abandon => {
                self.abandon();
                None
            }
            Effect::Rest { ms } => {
                self.tick_at = Some(Instant::now() + Duration::from_millis(ms));
                None
            }
        };
        event.into_iter().collect()
    }

    pub(super) fn own(&mut self, primary: Primary) {
        self.abandon();
        self.standing
            .belongs_to(primary.region(), primary.generation(), primary.is_volatile());
        self.link = Link::Primary(primary, Flights::new(Arc::clone(&self.shared)));
    }

    fn take_over(&mut self) -> Option<Event> {
        let Link::Backup(backup) = &mut self.link else {
            return None;
        };
        let began = Instant::now();
        let taken = match backup.takeover(&region::takeover_options(&self.config)) {
            Ok(taken) => taken,
            Err(error) => {
                info!(%error, "the takeover failed");
                return Some(region::takeover_failed(&error));
            }
        };
        info!(pair = self.config.pair, certificate = %taken.certificate, "took over");
        if taken.must_reload {
            self.taking_over = Some((taken.certificate.clone(), began));
            return Some(self.load_taken(taken).unwrap_or_else(|event| event));
        }
        if let Err(missing) = self.check_taken(&taken, taken.unread.last().map(|set| set.sequence)) {
            // Dropping the primary gives the region up.
            drop(taken.primary);
            self.abandon();
            return Some(missing);
        }
        self.has_read(&taken.unread);
        self.standing.is_acknowledged = true;
        let event = Event::TookOver {
            generation: taken.primary.generation(),
            unread: taken.unread.into_iter().filter_map(fed).collect(),
            ahead: taken.certificate.ahead.is_some(),
            journal: journal(&taken.primary),
        };
        self.taking_over = Some((taken.certificate, began));
        self.own(taken.primary);
        Some(event)
    }

    fn append(&mut self, set: &[u8], answers: Vec<Answer>) -> Option<Event> {
        let Link::Primary(primary, flights) = &mut self.link else {
            return self.lost_before(answers);
        };
        if flights.is_lost() {
            flights.lose(Vec::new());
            return self.lost_before(answers);
        }
        let unchanged = answers.iter().filter(|answer| !answer.journalled).count();
        self.shared
            .counters
            .reads
            .fetch_add(unchanged as u64, Ordering::Relaxed);
        match primary.append(set) {
            Ok(commit) => {
                if bugs::is_made("reply-before-commit") {
                    self.shared.answer(answers);
                    flights.hold_for_commit(commit, Vec::new());
                    return None;
                }
                flights.hold_for_commit(commit, answers);
                if let Some(free) = self.node.room_beside_save() {
                    let wait = primary.pace((SET_HEADER_BYTES + set.len()) as u64, free);
                    self.paced_until = (!wait.is_zero()).then(|| Instant::now() + wait);
                }
                None
            }
            Err(error) => {
                warn!(%error, "a set could not be appended");
                flights.lose(answers);
                Some(Event::Lost {
                    fenced: error.is_fenced(),
                })
            }
        }
    }

    fn answer_reads(&mut self, answers: Vec<Answer>) -> Option<Event> {
        let Link::Primary(_, flights) = &mut self.link else {
            return self.lost_before(answers);
        };
        if flights.is_lost() {
            return self.lost_before(answers);
        }
        self.shared
            .counters
            .reads
            .fetch_add(answers.len() as u64, Ordering::Relaxed);
        if !(self.node.replica().is_leased() && flights.lease.covers_reads(since_boot())) {
            return self.confirm(answers);
        }
        let free = flights.hold_leased(answers);
        self.node.act_on(&free);
        self.shared.answer(free);
        self.renew_lease()
    }

    pub(super) fn renew_lease(&mut self) -> Option<Event> {
        let is_due = self.lease().is_some_and(|lease| lease.is_due(since_boot()));
        is_due.then(|| self.confirm(Vec::new())).flatten()
    }

    /// The lease of a primary that takes any.
    pub(super) fn lease(&self) -> Option<&Lease> {
        match &self.link {
            Link::Primary(_, flights) if self.node.replica().is_leased() && !flights.is_lost() => {
                Some(&flights.lease)
            }
            _ => None,
        }
    }

    fn confirm(&mut self, answers: Vec<Answer>) -> Option<Event> {
        let Link::Primary(primary, flights) = &mut self.link else {
            return self.lost_before(answers);
        };
        self.shared.counters.confirms.fetch_add(1, Ordering::Relaxed);
        if bugs::is_made("read-unconfirmed") {
            self.shared.answer(answers);
            return None;
        }
        let number = flights.hold_for_confirm(answers);
        if self.node.replica().is_leased() {
            flights.lease.asks(number, since_boot());
        }
        match primary.confirm() {
            Ok(confirm) => {
                flights.confirming(confirm, number);
                None
            }
            Err(error) => {
                warn!(%error, "the region's ownership could not be confirmed");
                Some(Event::Lost {
                    fenced: error.is_fenced(),
                })
            }
        }
    }

    /// An earlier effect of the same batch has lost the region. These requests were carried out on
    /// a state that is gone.
    fn lost_before(&self, answers: Vec<Answer>) -> Option<Event> {
        let unknown = |answer: Answer| Answer {
            result: Err(CallError::OutcomeUnknown { primary: None }),
            ..answer
        };
        self.shared.answer(answers.into_iter().map(unknown).collect());
        None
    }

    fn save(&mut self, snapshot: Vec<u8>) -> Option<Event> {
        let Link::Primary(primary, _) = &self.link else {
            return None;
        };
        let bytes = snapshot.len();
        let saving = primary
            .save(snapshot)
            .map_err(|error| error.to_string())
            .and_then(|commit| {
                self.await_snapshot(commit, bytes)
                    .map_err(|error| format!("cannot start a thread: {error}"))
            });
        saving.err().map(|why| Event::SaveFailed { why })
    }

    /// Reserves the snapshot's place after everything appended so far. A separate thread writes the
    /// state there.
    fn save_frozen(&mut self) -> Option<Event> {
        let state = self.node.take_frozen()?;
        let Link::Primary(primary, _) = &self.link else {
            return None;
        };
        let make_room = self.growth.room_maker(primary);
        let (shared, epoch) = (Arc::clone(&self.shared), self.epoch);
        let begun = primary.begin_save().map_err(|error| error.to_string());
        let begun = begun.and_then(|saving| {
            let frozen = Arc::clone(&shared.frozen);
            let write = move || {
                let _frozen = frozen;
                // The receiver is gone only when the member has ended.
                let tell = |event| drop(shared.inputs.send(Input::Event { epoch, event }));
                if let Err(bytes) = frozen::write(state, saving, &make_room, &tell) {
                    drop(shared.inputs.send(Input::Outgrown { epoch, bytes }));
                }
            };
            let thread = threads::for_callbacks("pair-snapshot").spawn(write);
            thread.map_err(|error| format!("cannot start a thread: {error}"))
        });
        begun.err().map(|why| Event::SaveFailed { why })
    }

    /// Waits for the commit on a separate thread: snapshots are rare and take long.
    fn await_snapshot(&self, commit: Commit, bytes: usize) -> std::io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let epoch = self.epoch;
        thread::Builder::new()
            .name("pair-snapshot".into())
            .spawn(move || {
                let event = match commit.wait() {
                    Ok(receipt) => {
                        info!(bytes, sequence = receipt.sequence, took = ?receipt.took, "saved a snapshot");
                        Event::Saved {
                            journal: Journal::default(),
                        }
                    }
                    Err(error) => Event::SaveFailed {
                        why: error.to_string(),
                    },
                };
                // The receiver is gone only when the member has ended.
                let _ = shared.inputs.send(Input::Event { epoch, event });
            })?;
        Ok(())
    }

    fn close(&mut self) -> Event {
        if let Link::Primary(primary, flights) = std::mem::replace(&mut self.link, Link::None) {
            self.epoch += 1;
            self.has_committed(&primary, &flights);
            let closed = primary.close();
            flights.fail();
            if let Err(error) = closed {
                // No other member was told that the region is free, so this one may be the only one
                // that has its state.
                warn!(%error, "the region could not be closed");
                return Event::Lost {
                    fenced: error.is_fenced(),
                };
            }
        }
        Event::Closed
    }

    pub(super) fn abandon(&mut self) {
        self.epoch += 1;
        if let Link::Primary(primary, flights) = std::mem::replace(&mut self.link, Link::None) {
            self.has_committed(&primary, &flights);
            flights.fail();
            drop(primary);
        }
    }

    /// Records the last committed set of this tenure.
    fn has_committed(&mut self, primary: &Primary, flights: &Flights) {
        self.standing.bookmark = primary.bookmark().filter(|_| !flights.lacks_set());
        self.standing.lineage = primary.lineage();
        let sequence = primary.committed();
        if sequence > self.standing.place.sequence {
            let generation = primary.generation();
            self.standing.reached(Place { generation, sequence }, true);
        }
    }
}
