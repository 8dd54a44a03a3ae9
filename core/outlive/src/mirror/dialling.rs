//! Connects to the members of a region, and waits for no more of them than necessary.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, mem};

use outlive_fabric::{FabricError, Refusal};
use outlive_layout::UnitId;
use outlive_layout::bugs::is_made;
use outlive_proto::v1;

use super::arrival::{Arrival, MemberEvent, dial_all, members_of};
use super::timeouts::{LATE, LONG_SILENCE, READER_SILENCE, SILENCE, takeover_patience};
use crate::connecting::Transport;
use crate::link::{FirstReads, LinkError, describe};

/// How long to wait for members while too few have answered. An unreachable host is given up a
/// little earlier.
pub(super) const LONGEST: Duration = Duration::from_secs(3);

/// See the module.
pub(super) struct Dialling {
    all: Vec<Member>,
    pub(super) found: Vec<Arrival>,
    missed: Vec<(String, LinkError)>,
    pub(super) sender: Sender<MemberEvent>,
    pub(super) dialled: Receiver<MemberEvent>,
}

/// A member that is being dialled.
struct Member {
    unit: Vec<u8>,
    address: String,
    /// Whether a backup that takes over has just heard from it.
    is_heard: bool,
    /// Until when it is worth waiting for, if the others are enough.
    deadline: Instant,
}

impl Member {
    fn new(grant: &v1::Opened, connected: &[Arrival], now: Instant) -> Self {
        let is_this =
            |known: &&Arrival| known.unit == *grant.unit && known.incarnation() == grant.incarnation;
        let known = connected.iter().find(is_this);
        let silent = known.map(|known| known.endpoint.silent_for());
        let is_heard = silent.is_some_and(|silent| silent < LATE);
        // Without connections this is an open, for which the manager has just reached the member.
        // In a takeover clients are waiting, and a member that is not heard may have died with the
        // primary.
        let patience = match is_heard || connected.is_empty() {
            true => LONG_SILENCE,
            false => known.map_or(SILENCE, |it| {
                takeover_patience(it.endpoint.silent_for(), it.unheard_for())
            }),
        };
        Self {
            unit: grant.unit.clone(),
            address: grant.data_address.clone(),
            is_heard,
            deadline: now + patience,
        }
    }
}

impl Dialling {
    /// Takes the members out of the grant, and dials them. A backup that takes over uses the
    /// connections that it has.
    ///
    /// Backups that race for a generation first ask one member, the same for all, and a loser
    /// leaves the others alone. If each got a mirror, the winner would have only one mirror.
    pub(super) fn new(
        transport: &Arc<dyn Transport>,
        opened: &mut v1::Opened,
        mut connected: Vec<Arrival>,
        first_reads: &FirstReads,
    ) -> Self {
        let mut grants = members_of(opened);
        connected.iter_mut().for_each(Arrival::await_sign_of_life);
        // Silence is known as of the last poll.
        connected.retain_mut(|member| member.endpoint.poll(&mut Vec::new()).is_ok());
        let now = Instant::now();
        let (sender, dialled) = channel();
        let mut asked = Self {
            all: grants
                .iter()
                .map(|grant| Member::new(grant, &connected, now))
                .collect(),
            found: Vec::new(),
            missed: Vec::new(),
            sender,
            dialled,
        };
        let mut existing: Vec<_> = connected
            .into_iter()
            .map(|known| (known.unit, known.endpoint))
            .collect();
        let heard = asked
            .all
            .iter()
            .filter(|member| member.is_heard && !is_made("race-is-split"));
        if let Some(first) = heard.map(|member| member.unit.clone()).min() {
            let its_grant = grants.extract_if(.., |grant| grant.unit == first).collect();
            let its_connection = existing.extract_if(.., |(unit, _)| *unit == *first).collect();
            dial_all(transport, its_grant, its_connection, first_reads, &asked.sender);
            asked.hear(now + READER_SILENCE);
            if matches!(
                asked.missed[..],
                [(_, LinkError::Refused(Refusal::Fenced { .. }))]
            ) {
                asked.all.retain(|member| member.unit == first);
                return asked;
            }
        }
        dial_all(transport, grants, existing, first_reads, &asked.sender);
        asked
    }

    /// Waits until enough members have answered, or no other answer can be expected.
    pub(super) fn collect(&mut self, is_enough: impl Fn(&[Arrival]) -> bool) {
        let longest = Instant::now() + LONGEST;
        while !is_enough(&self.found) && self.found.len() + self.missed.len() < self.all.len() {
            let Some(usual) = self.unanswered().map(|member| member.deadline).max() else {
                return;
            };
            // Most members refuse a standby ticket when a manager has voided it. That manager can
            // grant the region immediately, and a dead host must not delay asking it.
            let is_refused = 2 * self.missed.len() > self.all.len();
            if !self.hear(if is_refused { usual } else { longest }) {
                return;
            }
        }
    }

    /// Waits for the members that are wanted, each until its deadline.
    pub(super) fn await_members(&mut self, is_wanted: impl Fn(UnitId) -> bool) {
        let is_awaited = |member: &&Member| UnitId::try_from(&*member.unit).is_ok_and(&is_wanted);
        loop {
            let deadline = self
                .unanswered()
                .filter(is_awaited)
                .map(|member| member.deadline)
                .max();
            if !deadline.is_some_and(|deadline| self.hear(deadline)) {
                return;
            }
        }
    }

    fn unanswered(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|member| {
            self.found.iter().all(|found| found.unit != *member.unit)
                && self.missed.iter().all(|(address, _)| *address != member.address)
        })
    }

    /// Takes the next answer. Returns whether one came before the deadline.
    fn hear(&mut self, deadline: Instant) -> bool {
        match self
            .dialled
            .recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            Ok(MemberEvent::Dialled(Ok(arrival))) => self.found.push(arrival),
            Ok(MemberEvent::Dialled(Err(failure))) => self.missed.push(failure),
            Ok(_) => {}
            Err(_) => return false,
        }
        true
    }

    pub(super) fn failure(&mut self, why: &str) -> LinkError {
        failure(why, mem::take(&mut self.missed))
    }
}

/// Why the region cannot be reached. If all members refuse for the same reason, that is the reason.
fn failure(why: &str, missed: Vec<(String, LinkError)>) -> LinkError {
    let mut details = Vec::new();
    let mut fenced = None;
    for (address, error) in missed {
        match error {
            LinkError::Refused(refusal @ Refusal::Fenced { .. }) => fenced = Some(refusal),
            LinkError::Refused(refusal) => details.push(format!("{address}: {refusal}")),
            LinkError::Lost(error) => details.push(format!("{address}: {}", describe(&error))),
        }
    }
    match fenced {
        Some(refusal) if details.is_empty() => LinkError::Refused(refusal),
        _ => {
            let details = if details.is_empty() {
                String::new()
            } else {
                format!(" ({})", details.join("; "))
            };
            LinkError::Lost(FabricError::Lost(io::Error::other(format!("{why}{details}"))))
        }
    }
}
