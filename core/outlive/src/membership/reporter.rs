//! The thread that reports to the manager, and receives its orders.

use std::time::{Duration, Instant};
use std::{io, mem, thread};

use outlive_proto::timing;

use super::handle::{Membership, Phase};
use super::rest::Rest;
use super::standing::{Member, Profile, Standing};
use crate::membership::{MemberNotes, MemberOrders};
use crate::status::{MemberReport, MemberState, Role, TakeoverView};
use crate::{Error, Session};

/// Bounds how old the output of `status` is, and how long a switchover waits to begin. An idle
/// member looks for news as often, but may [leave the report out](Rest).
const REPORT_EVERY: Duration = timing::MEMBER_REPORT;
/// How long a leaving process waits for its last report. The manager also notices a silent member.
const LAST_REPORT: Duration = Duration::from_millis(500);

/// Reports for one process. Dropping it [leaves](Self::leave) without waiting for the last report.
#[derive(Debug)]
pub struct Reporter(Membership);

impl Reporter {
    /// Starts the thread.
    ///
    /// # Errors
    /// The operating system's, if it refuses a thread.
    pub fn start(
        session: &Session,
        profile: Profile,
        membership: &Membership,
        member: impl Member,
    ) -> io::Result<Self> {
        let reporting = Reporting {
            session: session.clone(),
            profile,
            membership: membership.clone(),
            member: Box::new(member),
            served: None,
            rest: Rest::default(),
        };
        let thread = thread::Builder::new().name("outlive-member".to_owned());
        thread.spawn(move || reporting.run())?;
        Ok(Self(membership.clone()))
    }

    /// Reports that the process ends, on request or because of a `failure`. Waits briefly for that
    /// report.
    pub fn leave(&self, failure: Option<&str>) {
        self.0.resign(failure);
        drop(self.0.wait(LAST_REPORT, |state| state.phase == Phase::Ended));
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.0.resign(None);
    }
}

struct Reporting {
    session: Session,
    profile: Profile,
    membership: Membership,
    member: Box<dyn Member>,
    /// When the process last reported that it serves.
    served: Option<Instant>,
    rest: Rest,
}

impl Reporting {
    fn run(mut self) {
        let failure = loop {
            let mut state = self.membership.wait(REPORT_EVERY, |state| state.is_due);
            if mem::take(&mut state.is_due) {
                self.rest.allow(Duration::ZERO);
            }
            if let Phase::Leaving(failure) = &mut state.phase {
                break mem::take(failure);
            }
            let wanted = state.wanted_reports;
            drop(state);
            if let Some(standing) = self.member.standing(false) {
                self.report(standing, false);
            }
            self.membership.change(|state| state.made_reports = wanted);
        };
        if let Some(standing) = self.member.standing(true) {
            self.report(
                Standing {
                    why: failure,
                    ..standing
                },
                true,
            );
        }
        self.membership.change(|state| state.phase = Phase::Ended);
    }

    fn report(&mut self, mut standing: Standing, is_last: bool) {
        let report = self.figures(&standing, is_last);
        if is_last {
            standing.state = MemberState::Stopped;
        }
        // The process may have served only between two reports.
        if report.takeover.is_some() {
            self.served.get_or_insert_with(Instant::now);
        }
        let (state, held) = (standing.state, standing.held);
        let notes = self.notes(standing);
        let request = self.session.compose_report(&report, state, held, &notes);
        if self.rest.covers(&request, self.session.control()) {
            return;
        }
        self.rest.allow(Duration::ZERO);
        match self.session.send_report(request) {
            Ok(_) if is_last => {}
            Ok(answer) => {
                if matches!(state, MemberState::Primary | MemberState::Backup) {
                    // The rest ends between two looks, so that their exact times do not matter.
                    self.rest
                        .allow(Duration::from_millis(answer.rest_ms) + REPORT_EVERY / 2);
                }
                let orders = MemberOrders::from(answer);
                // First, so that an order to stop arrives before the permission to take over.
                self.member.obey(&orders);
                self.membership.change(|state| {
                    state.permission.answer(orders, Instant::now());
                    state.refusal = None;
                });
            }
            Err(error) => {
                tracing::debug!(%error, "the manager did not take the report");
                self.rest = Rest::default();
                let mut state = self.membership.lock();
                state.takeover = state.takeover.take().or(report.takeover);
                if matches!(error, Error::NoAccess { .. }) {
                    state.refusal = Some(error.to_string());
                }
            }
        }
    }

    fn figures(&self, standing: &Standing, is_last: bool) -> MemberReport {
        let takeover = self.membership.lock().takeover.take();
        MemberReport {
            pair: self.profile.name.clone(),
            id: self.membership.id().to_vec(),
            address: self.profile.address.clone(),
            role: match standing.state {
                MemberState::Primary => Role::Primary,
                _ => Role::Backup,
            },
            generation: standing.generation,
            sequence: standing.sequence,
            state_bytes: standing.state_bytes,
            max_state_bytes: standing.max_state_bytes,
            journal_used_bytes: standing.journal.used,
            journal_capacity_bytes: standing.journal.capacity,
            takeover: takeover.map(|takeover| TakeoverView {
                member: self.profile.address.clone(),
                ..takeover
            }),
            leaving: is_last,
        }
    }

    fn notes(&mut self, standing: Standing) -> MemberNotes {
        let mut notes = MemberNotes::default();
        let stall = self
            .membership
            .stall()
            .filter(|_| standing.state == MemberState::Backup);
        notes.why = stall.unwrap_or(standing.why);
        notes.warning = standing.warning;
        notes.conditions = standing.conditions;
        (notes.protection, notes.gate) = (standing.protection, standing.gate);
        notes.ledger = standing.ledger;
        notes.restarted = standing.restarted;
        (notes.requirements, notes.service_addresses) = (standing.requirements, standing.service_addresses);
        notes.kind = self.profile.kind;
        notes.clients.clone_from(&self.profile.clients);
        notes
            .certificate_validity
            .clone_from(&self.profile.certificate_validity);
        match standing.state {
            MemberState::Primary => self.served = Some(Instant::now()),
            _ => notes.served_ago = self.served.map(|at| at.elapsed()),
        }
        notes.has_never_served = self.served.is_none();
        let permission = &mut self.membership.lock().permission;
        // The wait for the first orders begins with the first report.
        permission.doubt(Instant::now());
        notes.confirm(&permission.orders);
        notes
    }
}
