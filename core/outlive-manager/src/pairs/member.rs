//! A member of a pair: its last report, and what has happened to it since.

use std::time::Duration;

use outlive_proto::timing;
use outlive_proto::v1::{ClientAccess, Condition, Conditions, MemberKind, MemberState, MemberStatus, Role};
use tokio::time::Instant;

use super::lines::Line;
use crate::limits;

/// A member that reported within this time (or waits in a long poll now) counts as present.
pub(super) const PRESENT: Duration = timing::MEMBER_ABSENT;
/// Neither side gives up on a connection after so short a silence.
const CLOSED_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Member {
    /// Its last report.
    pub(super) status: MemberStatus,
    pub(super) first_heard: Instant,
    pub(super) reported_at: Instant,
    /// Its last report, or the end of a long poll.
    pub(super) heard: Instant,
    /// Its long polls that wait now.
    pub(super) polls: u32,
    /// The connection of its last report; `None` if unknown.
    pub(super) line: Option<Line>,
    /// It reported that it is stopping.
    pub(super) has_stopped: bool,
}

impl Member {
    pub(super) fn is(&self, role: Role) -> bool {
        self.status.role == i32::from(role)
    }

    /// Whether it owns the directory of a program that does not serve yet. Other starting hosts
    /// report no generation.
    pub(super) fn is_unready_owner(&self) -> bool {
        self.status.kind() == MemberKind::Program
            && self.state() == MemberState::Starting
            && self.status.generation > 0
    }

    pub(super) fn says(&self, condition: Condition) -> bool {
        self.status.known_conditions().contains(&condition)
    }

    /// Whether it reported a moment ago. It may have lost its connection since and be back soon, so
    /// its state still counts.
    pub(super) fn is_present(&self) -> bool {
        !self.has_stopped && (self.polls > 0 || self.heard.elapsed() < PRESENT)
    }

    /// Its state, without regard to the other members.
    pub(super) fn state(&self) -> MemberState {
        if self.has_stopped {
            MemberState::Stopped
        } else if self.is_cut_off() || !self.is_present() {
            MemberState::Gone
        } else {
            self.reported()
        }
    }

    /// Whether an operator means this member by its address, the host in that, or its host's name.
    pub(super) fn is_called(&self, name: &str) -> bool {
        let rest = self.status.address.strip_prefix(name);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with([':', ' ']))
            || self.status.host_name.eq_ignore_ascii_case(name)
    }

    fn is_cut_off(&self) -> bool {
        self.line.as_ref().is_some_and(|line| line.get().is_some())
    }

    /// Whether its host has closed its connection, as after a kill. That of a member which hangs
    /// or is unreachable ends only by a timeout.
    pub(super) fn has_exited(&self) -> bool {
        let ended = self.line.as_ref().and_then(|line| line.get());
        ended.is_some_and(|at| *at < self.reported_at + CLOSED_WITHIN)
    }

    fn reported(&self) -> MemberState {
        match self.status.state() {
            said @ (MemberState::Primary
            | MemberState::Backup
            | MemberState::Starting
            | MemberState::Holding) => said,
            // `Session::report_member` reports only a role.
            _ if self.is(Role::Primary) => MemberState::Primary,
            _ => MemberState::Backup,
        }
    }

    /// Whether this member's report shows that `old` cannot be primary any more. Generations of
    /// different regions cannot be compared. If one of the members does not name its region, this
    /// member counts only while it serves.
    pub(super) fn has_replaced(&self, old: &Self) -> bool {
        let region = |member: &Self| member.status.held.as_ref().map(|held| held.region.clone());
        let is_same_region = match (region(self), region(old)) {
            (Some(mine), Some(other)) => mine == other,
            _ => self.is_present() && self.is(Role::Primary),
        };
        is_same_region && self.status.generation > old.status.generation
    }

    /// Whether this member was started on the host of `old` after that one had ended. Silence alone
    /// does not show an end: its connection has ended, or the host was booted since.
    pub(super) fn succeeds(&self, old: &Self) -> bool {
        let (mine, other) = (&self.status, &old.status);
        let is_same_host = !mine.host_name.is_empty() && mine.host_name == other.host_name;
        let has_rebooted = outlive_proto::is_same_boot(&mine.boot_id, &other.boot_id) == Some(false);
        is_same_host && self.first_heard > old.heard && (old.is_cut_off() || has_rebooted)
    }

    /// Whether it is still shown. Members that left on request are shown for a short time only, and
    /// so are all ended members while the pair is served.
    pub(super) fn is_kept(&self, is_served: bool) -> bool {
        let was_asked = self.has_stopped && self.status.why.is_empty();
        let kept = if is_served || was_asked {
            limits::MEMBER_ENDED
        } else {
            limits::MEMBER_LOST
        };
        self.polls > 0 || self.heard.elapsed() < kept
    }

    /// Its settings for clients. A secret could be guessed from its digest, so the place of the
    /// first member of the pair with the same digest is shown instead.
    fn shown_clients(&self, pair: &[Self]) -> Option<ClientAccess> {
        let own = self.status.clients.as_ref()?;
        let masked = |digest: fn(&ClientAccess) -> &[u8]| {
            let mut digests = pair.iter().map(|it| it.status.clients.as_ref().map(digest));
            let first = digests.position(|other| other == Some(digest(own)));
            let first = first.filter(|_| !digest(own).is_empty());
            Vec::from_iter(first.map(|at| u8::try_from(at).unwrap_or(u8::MAX)))
        };
        Some(ClientAccess {
            password: masked(|it| &it.password),
            arguments: masked(|it| &it.arguments),
            ..own.clone()
        })
    }

    /// Its status, as clients see it. `pair` has all members.
    pub(super) fn shown(&self, state: MemberState, pair: &[Self]) -> MemberStatus {
        let (why, ending) = match state {
            MemberState::Fenced => (
                "another member has taken over, which this one has not noticed yet",
                None,
            ),
            MemberState::Gone if self.is_cut_off() => ("its connection to the manager ended", None),
            MemberState::Gone => ("it has fallen silent", Some(Condition::Silent)),
            MemberState::Stopped if self.status.why.is_empty() => ("it left", Some(Condition::Left)),
            MemberState::Stopped | MemberState::Starting | MemberState::Backup => (&*self.status.why, None),
            _ => ("", None),
        };
        let held = self.status.known_conditions().into_iter().chain(ending);
        MemberStatus {
            silent_ms: u64::try_from(self.heard.elapsed().as_millis()).unwrap_or(u64::MAX),
            state: state.into(),
            why: why.to_owned(),
            conditions: Some(Conditions {
                held: held.map(i32::from).collect(),
            }),
            clients: self.shown_clients(pair),
            ..self.status.clone()
        }
    }
}
