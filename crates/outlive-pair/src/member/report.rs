//! What a pair's member reports, and how it takes orders.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use outlive::membership::{Member, MemberOrders, Profile, Reporter, Standing};
use outlive::status::{Condition, MemberState, TakeoverView};
use outlive::{RegionSpec, Session};
use tracing::warn;

use crate::{PairConfig, Role, Takeover, ledger};

use super::belonging::{Belonging, Memory};
use super::set_aside::SetAside;
use super::shared::{Input, Shared, State, lock};

/// A member without a region is reported only after this time, which is longer than opening
/// one takes. Earlier there may be nothing to report.
const SLOW_START: Duration = Duration::from_secs(1);

/// A primary whose core has stood still for so long is reported. Its heartbeats go on meanwhile.
const STUCK_AFTER: Duration = Duration::from_secs(10);
const STUCK: &str = "it answers no request, probably because a call of its service does not return. \
    If that stays, kill this process, and its backup takes over";

pub(super) fn start(
    shared: &Arc<Shared>,
    session: &Session,
    config: &PairConfig,
    memory: Memory,
) -> io::Result<Reporter> {
    let mut profile = Profile::new(&config.pair, &config.advertise, config.kind);
    profile
        .certificate_validity
        .clone_from(&config.certificate_validity);
    profile.clients.clone_from(&config.clients);
    if let Some(clients) = &mut profile.clients {
        clients.is_placed = config.level == Some(outlive::Level::Placed);
    }
    let reported = Reported {
        shared: Arc::clone(shared),
        profile: profile.clone(),
        memory,
        unit: String::new(),
        is_inactive: false,
        unchecked: config.region.clone(),
        session: session.clone(),
        since: Instant::now(),
        pulse: (0, Instant::now()),
    };
    Reporter::start(session, profile, &shared.membership, reported)
}

/// The member, as the reporter's thread sees it. That thread also does what no caller should wait
/// for. It saves the region's id to disk, and warns once if the region has another number of
/// mirrors than was configured.
struct Reported {
    shared: Arc<Shared>,
    profile: Profile,
    memory: Memory,
    /// The unit's id, as the manager last reported it.
    unit: String,
    /// Its region waits for `outlive activate`.
    is_inactive: bool,
    unchecked: Option<RegionSpec>,
    session: Session,
    /// When the member was started.
    since: Instant,
    /// The core's pulse, and when it last changed.
    pulse: (u64, Instant),
}

impl Member for Reported {
    fn standing(&mut self, is_last: bool) -> Option<Standing> {
        if let Some(spec) = self.unchecked.take()
            && let Some(warning) = self.session.other_copies(&self.profile.name, &spec)
        {
            warn!("{warning}");
        }
        let view = self.shared.view.borrow().clone();
        let state = lock(&self.shared.state).clone();
        if is_last {
            self.remember();
        }
        let is_early = !is_last && self.since.elapsed() < SLOW_START;
        if is_early && view.role == Role::Starting && state.region.is_none() {
            return None;
        }
        let pulse = self.shared.counters.pulse.load(Ordering::Relaxed);
        if pulse != self.pulse.0 || view.role != Role::Primary {
            self.pulse = (pulse, Instant::now());
        }
        let metrics = self.shared.counters.read();
        let mut standing = Standing::new(state_of(view.role), view.generation);
        standing.sequence = metrics.sequence;
        standing.state_bytes = metrics.state_bytes;
        standing.max_state_bytes = metrics.max_state_bytes;
        standing.journal.used = metrics.journal_used_bytes;
        standing.journal.capacity = metrics.journal_capacity_bytes;
        standing.ledger.clone_from(&lock(&self.shared.ledger));
        standing
            .service_addresses
            .clone_from(&lock(&self.shared.service_addresses));
        standing.warning = self.warning(&standing, &state).unwrap_or_default();
        standing
            .conditions
            .extend(state.is_forked.then_some(Condition::Forked));
        standing.conditions.extend(state.unchecked);
        standing.held = state.held;
        // A backup's sequence also counts the marks of takeovers, which add nothing to its state.
        if let Some(held) = standing.held.as_mut().filter(|held| held.served) {
            held.place.sequence = held.place.sequence.max(metrics.sequence);
        }
        let why = match standing.state {
            MemberState::Holding => state.missing,
            MemberState::Starting => state.waits_for,
            _ => None,
        };
        standing.why = why.unwrap_or_default();
        Some(standing)
    }

    fn obey(&mut self, orders: &MemberOrders) {
        let inputs = [
            orders.switchover.then_some(Input::Switchover),
            orders.rehome.then_some(Input::Rehome),
            orders.stop.then_some(Input::Leave),
        ];
        for input in inputs.into_iter().flatten() {
            self.shared.tell(input);
        }
        self.unit.clone_from(&orders.unit);
        self.look_for_activation();
        self.look_for_set_aside();
        self.remember();
    }
}

impl Reported {
    /// The findings about its snapshots, and the most urgent other problem.
    fn warning(&self, standing: &Standing, state: &State) -> Option<String> {
        let own = match standing.state {
            MemberState::Primary if self.pulse.1.elapsed() >= STUCK_AFTER => STUCK.to_owned(),
            MemberState::Primary => lock(&self.shared.warning).clone(),
            MemberState::Backup | MemberState::Holding if let Some(why) = &state.divergence => why.clone(),
            MemberState::Backup if state.refuses_takeover_until_ms.is_some_and(is_ahead) => {
                "it would not take over now: the pair has reached its limit on crash loops".to_owned()
            }
            _ => String::new(),
        };
        let validity = self.profile.certificate_validity.as_ref();
        let urgent = Some(own)
            .filter(|own| !own.is_empty())
            .or_else(|| certificate_warning(validity?, SystemTime::now()).map(str::to_owned))
            .or_else(|| lock(&self.shared.listener_warning).clone())
            .or_else(|| lock(&self.shared.outside_warning).clone());
        let set_aside = lock(&self.shared.set_aside).clone().map(|it| it.warning);
        let ledger = standing.ledger.as_ref().and_then(|view| match self.is_inactive {
            true => Some(ledger::inactive_warning(&self.profile.name)),
            false => ledger::warning(view, &self.profile.name, self.shared.now_ms()),
        });
        let others = [
            urgent,
            lock(&self.shared.service_warning).clone(),
            set_aside,
            ledger,
        ];
        let all = state.findings.iter().cloned().chain(others.into_iter().flatten());
        all.reduce(|first, next| format!("{first}. Also, {next}"))
    }

    /// Asks whether its region waits for an operator, until the answer is no.
    fn look_for_activation(&mut self) {
        let (own, active) = (lock(&self.shared.state).region, &self.shared.active_region);
        if own.is_some()
            && *active.borrow() != own
            && !active.is_closed()
            && let Ok(region) = self.session.describe(&self.profile.name)
            && Some(region.id) == own
        {
            self.is_inactive = region.purpose.is_inactive;
            active.send_replace(own.filter(|_| !self.is_inactive));
        }
    }

    /// Ends the warning about a state that was set aside, once its region is removed.
    fn look_for_set_aside(&self) {
        let region = lock(&self.shared.set_aside)
            .as_mut()
            .and_then(SetAside::due_region);
        if let Some(region) = region
            && let Err(outlive::Error::NoSuchRegion { .. }) = self.session.describe(&region)
        {
            *lock(&self.shared.set_aside) = None;
        }
    }

    /// Records the region that the member belongs to, once it has opened it.
    fn remember(&mut self) {
        let role = self.shared.view.borrow().role;
        let state = lock(&self.shared.state).clone();
        if let (Role::Primary | Role::Backup, Some(region)) = (role, state.region) {
            let now = Belonging::new(
                &self.profile.name,
                region,
                &self.unit,
                state.generation,
                state.is_volatile,
            );
            self.memory.remember(now);
        }
    }
}

pub(super) fn takeover_view(takeover: &Takeover) -> TakeoverView {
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
        member: String::new(),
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
