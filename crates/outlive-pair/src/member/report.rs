//! The thread that reports the member's state to the manager, for operators and planned handovers.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use outlive::{HeldState, MemberNotes, MemberReport, MemberState, Place, Session, TakeoverView};
use tracing::{debug, warn};

use crate::{PairConfig, Role, RoleView, Takeover};

use super::belonging::{Belonging, Memory};
use super::shared::{Input, Shared, State, lock};

/// Interval of the reports. It bounds how old the output of `status` is, and how long a handover
/// waits to begin.
const REPORT_EVERY: Duration = Duration::from_millis(200);

/// A starting member without a state is reported only after this time, which is longer than opening
/// a region takes. Earlier there may be nothing to report.
const SLOW_START: Duration = Duration::from_secs(1);

/// How long an ending member waits for its last report to be sent.
const LAST_REPORT: Duration = Duration::from_millis(500);

/// Handle to the report thread.
pub(super) struct Reporter {
    /// Capacity 1: one pending signal has the same effect as several.
    nudge: Option<SyncSender<()>>,
    done: Receiver<()>,
}

impl Reporter {
    pub(super) fn start(
        shared: Arc<Shared>,
        session: Session,
        config: &PairConfig,
        id: [u8; 16],
        memory: Memory,
    ) -> std::io::Result<Self> {
        let (nudge, nudges) = sync_channel(1);
        let (done_sender, done) = sync_channel(1);
        let mut reporting = Reporting {
            shared,
            session,
            pair: config.pair.clone(),
            id,
            memory,
            unit: String::new(),
            notes: MemberNotes::default(),
            reported: None,
            since: Instant::now(),
        };
        reporting.notes.kind = config.kind;
        reporting.notes.clients.clone_from(&config.clients);
        if let Some(clients) = &mut reporting.notes.clients {
            clients.is_placed = config.level == Some(outlive::Level::Placed);
        }
        reporting
            .notes
            .certificate_validity
            .clone_from(&config.certificate_validity);
        let spec = config.region.clone();
        thread::Builder::new().name("pair-report".into()).spawn(move || {
            // Here, because the call may wait for the manager.
            let other = |spec| reporting.session.other_copies(&reporting.pair, &spec);
            if let Some(warning) = spec.and_then(other) {
                warn!("{warning}");
            }
            reporting.run(&nudges);
            // The receiver may have stopped waiting.
            let _ = done_sender.send(());
        })?;
        Ok(Self {
            nudge: Some(nudge),
            done,
        })
    }

    /// Triggers a report because something has changed.
    pub(super) fn nudge(&self) {
        if let Some(nudge) = &self.nudge {
            match nudge.try_send(()) {
                Ok(()) | Err(TrySendError::Full(()) | TrySendError::Disconnected(())) => {}
            }
        }
    }

    /// Reports that the member leaves, and waits briefly for that report.
    pub(super) fn finish(mut self) {
        self.nudge = None;
        // If the report is lost, the manager still forgets a member that falls silent.
        let _ = self.done.recv_timeout(LAST_REPORT);
    }
}

struct Reporting {
    shared: Arc<Shared>,
    session: Session,
    pair: String,
    id: [u8; 16],
    /// Written by this thread, because no caller waits for it.
    memory: Memory,
    /// The unit's id, as the manager last reported it.
    unit: String,
    notes: MemberNotes,
    /// The last takeover that was reported.
    reported: Option<Takeover>,
    /// When the member was started.
    since: Instant,
}

impl Reporting {
    fn run(mut self, nudges: &Receiver<()>) {
        loop {
            match nudges.recv_timeout(REPORT_EVERY) {
                Ok(()) | Err(RecvTimeoutError::Timeout) => self.report(false),
                Err(RecvTimeoutError::Disconnected) => return self.report(true),
            }
        }
    }

    fn report(&mut self, leaving: bool) {
        let view = self.shared.view.borrow().clone();
        let state = lock(&self.shared.state).clone();
        let doing = if leaving {
            MemberState::Stopped
        } else {
            state_of(view.role)
        };
        if doing == MemberState::Starting && state.held.is_none() && self.since.elapsed() < SLOW_START {
            return;
        }
        let takeover = view
            .last_takeover
            .clone()
            .filter(|last| self.reported.as_ref() != Some(last));
        let report = self.report_of(&view, takeover.as_ref(), leaving);
        // A backup's sequence also counts the marks of takeovers, which add nothing to its state.
        let held = state.held.map(|held| HeldState {
            place: Place {
                sequence: held
                    .place
                    .sequence
                    .max(if held.served { report.sequence } else { 0 }),
                ..held.place
            },
            ..held
        });
        let why = match doing {
            MemberState::Stopped => view.stopped.as_deref(),
            MemberState::Holding => state.missing.as_deref(),
            MemberState::Starting => state.waits_for.as_deref(),
            _ => None,
        };
        why.unwrap_or_default().clone_into(&mut self.notes.why);
        if doing == MemberState::Backup {
            let ago = lock(&self.shared.followed).elapsed();
            self.notes.followed(ago.saturating_sub(self.shared.follow_every));
        }
        self.notes.warning = match doing {
            MemberState::Primary => lock(&self.shared.warning).clone(),
            MemberState::Backup | MemberState::Holding if let Some(why) = state.divergence => why.to_owned(),
            MemberState::Backup if state.refuses_takeover_until_ms.is_some_and(is_ahead) => {
                "it would not take over now: the pair has reached its limit on crash loops".to_owned()
            }
            _ => String::new(),
        };
        if self.notes.warning.is_empty() {
            let validity = self.notes.certificate_validity.as_ref();
            let certificate = validity.and_then(|it| certificate_warning(it, SystemTime::now()));
            let outside = || lock(&self.shared.outside_warning).clone();
            self.notes.warning = certificate
                .map(str::to_owned)
                .or_else(|| lock(&self.shared.listener_warning).clone())
                .or_else(outside)
                .unwrap_or_default();
        }
        match self.session.report_notes(&report, doing, held, &self.notes) {
            Ok(orders) => {
                self.shared.stays_back.store(orders.stay_back, Ordering::Release);
                *lock(&self.shared.takeover_delay) = orders.takeover_delay;
                self.notes.confirm(&orders);
                if takeover.is_some() {
                    self.reported = takeover;
                }
                // The receiver is gone only when the member has ended.
                if orders.switchover && !leaving {
                    let _ = self.shared.inputs.send(Input::Switchover);
                }
                if orders.rehome && !leaving {
                    let _ = self.shared.inputs.send(Input::Rehome);
                }
                if orders.stop && !leaving {
                    let _ = self.shared.inputs.send(Input::Leave);
                }
                self.unit = orders.unit;
                self.remember(view.role, &state);
            }
            Err(error) => debug!(%error, "the manager did not take the report"),
        }
    }

    /// Records the region that the member belongs to, once it has opened it.
    fn remember(&mut self, role: Role, state: &State) {
        if let (Role::Primary | Role::Backup, Some(region)) = (role, state.region) {
            let (generation, is_volatile) = (state.generation, state.is_volatile);
            let now = Belonging::new(&self.pair, region, &self.unit, generation, is_volatile);
            self.memory.remember(now);
        }
    }

    fn report_of(&self, view: &RoleView, takeover: Option<&Takeover>, leaving: bool) -> MemberReport {
        let role = match view.role {
            Role::Primary | Role::HandingOver => outlive::Role::Primary,
            _ => outlive::Role::Backup,
        };
        let metrics = self.shared.counters.read();
        MemberReport {
            pair: self.pair.clone(),
            id: self.id.to_vec(),
            address: self.shared.advertise.clone(),
            role,
            generation: view.generation,
            sequence: metrics.sequence,
            state_bytes: metrics.state_bytes,
            max_state_bytes: metrics.max_state_bytes,
            journal_used_bytes: metrics.journal_used_bytes,
            journal_capacity_bytes: metrics.journal_capacity_bytes,
            takeover: takeover.map(|takeover| self.takeover_view(takeover)),
            leaving,
        }
    }

    fn takeover_view(&self, takeover: &Takeover) -> TakeoverView {
        let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        TakeoverView {
            fenced_generation: takeover.fenced_generation,
            generation: takeover.generation,
            last_sequence: takeover.last_sequence,
            unread_sets: takeover.unread_sets,
            unread_bytes: takeover.unread_bytes,
            torn_sets: takeover.torn_sets,
            detect_us: us(takeover.detect),
            fence_us: us(takeover.fence),
            read_us: us(takeover.read),
            resume_us: us(takeover.resume),
            total_us: us(takeover.total),
            unix_ms: takeover.unix_ms,
            member: self.shared.advertise.clone(),
        }
    }
}

fn is_ahead(unix_ms: u64) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now < Duration::from_millis(unix_ms)
}

/// The role in the form of the report.
fn state_of(role: Role) -> MemberState {
    match role {
        Role::Primary | Role::HandingOver => MemberState::Primary,
        Role::Backup | Role::Suspecting | Role::TakingOver => MemberState::Backup,
        Role::Starting => MemberState::Starting,
        Role::Holding => MemberState::Holding,
        Role::Stopped => MemberState::Stopped,
    }
}

/// The manager announces the end beforehand, like that of every other certificate.
fn certificate_warning(validity: &Range<SystemTime>, now: SystemTime) -> Option<&'static str> {
    (!validity.contains(&now)).then_some(
        "its certificate for clients has expired, or is not valid yet: restart it with a valid one",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_for_clients_is_a_warning_once_it_has_ended() {
        let hour = |hours: u64| UNIX_EPOCH + Duration::from_secs(hours * 3600);
        let said = |life, now| certificate_warning(&(hour(0)..hour(life)), hour(now)).unwrap_or_default();
        assert_eq!([said(90 * 24, 75 * 24), said(24, 19)], ["", ""]);
        assert_eq!([said(90 * 24, 77 * 24), said(24, 21)], ["", ""]);
        assert!(said(24, 24).contains("has expired"));
    }
}
