//! What a member adds to its reports, and the orders that it gets in return.

use std::net::IpAddr;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outlive_proto::v1;

use crate::membership::{Restart, Restarted};
use crate::status::{
    ClientAccess, Condition, GateWaits, HeldState, LedgerView, MemberKind, Protection, hexadecimal,
};

/// A pair whose state was written to another region.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RehomeView {
    /// Address of the member whose state was written. It is primary now.
    pub primary: String,
    /// Time from the request to that member's report.
    pub took: Duration,
}

/// The manager's answer to a member's report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberOrders {
    /// The primary should hand over.
    pub switchover: bool,
    /// The member should write its state to the region that the unit has now.
    pub rehome: bool,
    /// The newest state that another member holds, and that member's address.
    pub newest: Option<(HeldState, String)>,
    /// How long the manager has been collecting reports. `None` if it has refused to tell this
    /// member about the others.
    pub listening: Option<Duration>,
    /// The unit's identity in hexadecimal digits; empty if it is not known.
    pub unit: String,
    /// The member must not take over.
    pub stay_back: bool,
    /// How long the member waits before it takes over, so that a fitter backup comes first.
    pub takeover_delay: Duration,
    /// The member should end.
    pub stop: bool,
    /// The owner should restart its program, or send it a signal.
    pub restart: Option<Restart>,
    /// How many other members follow as backups.
    pub backups: u32,
    pause: u64,
}

impl MemberOrders {
    /// Whether an operator has [paused](crate::admin::PairOrder::Pause) the pair.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.pause % 2 == 1
    }

    /// How often the pair was paused or resumed. The manager takes the highest count that a member
    /// reports, so a member that stores it preserves a pause.
    #[must_use]
    pub fn pause_count(&self) -> u64 {
        self.pause
    }

    /// The orders that follow from a stored [count](Self::pause_count), until a manager answers.
    #[must_use]
    pub fn with_pause_count(pause: u64) -> Self {
        Self {
            pause,
            stay_back: pause % 2 == 1,
            ..Self::default()
        }
    }
}

/// Details that a member adds to its report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberNotes {
    /// Why it does not serve, in words; empty if nothing prevents it.
    pub why: String,
    /// A problem that needs an operator, although the member serves or follows.
    pub warning: String,
    /// What it is.
    pub kind: MemberKind,
    /// The settings on which its clients depend.
    pub clients: Option<ClientAccess>,
    /// When the certificate that it shows to its clients is valid.
    pub certificate_validity: Option<Range<SystemTime>>,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) served_ago: Option<Duration>,
    pub(crate) has_never_served: bool,
    pub(crate) protection: Option<Protection>,
    pub(crate) gate: GateWaits,
    pub(crate) ledger: Option<LedgerView>,
    pub(crate) restarted: Option<Restarted>,
    pub(crate) requirements: u64,
    pub(crate) service_addresses: Vec<IpAddr>,
    stays_back: bool,
    pause: u64,
}

impl MemberNotes {
    /// Confirms these orders with the next reports. Call it once the member obeys them.
    pub fn confirm(&mut self, orders: &MemberOrders) {
        (self.stays_back, self.pause) = (orders.stay_back, orders.pause);
    }

    /// For a backup that last read its region and applied the result so long ago. If that is too
    /// long, it is reported as stuck: its reports go on while it waits for a network or a disk.
    pub fn followed(&mut self, ago: Duration) {
        if let Some(why) = stall(ago) {
            self.why = why;
        }
    }

    pub(crate) fn add_to(&self, member: &mut v1::MemberStatus) {
        match member.state() {
            v1::MemberState::Holding => member.missing = in_brief(&self.why),
            _ => member.why = in_brief(&self.why),
        }
        member.warning = in_brief(&self.warning);
        member.clients = self.clients.clone().map(v1::ClientAccess::from);
        if let Some(validity) = &self.certificate_validity {
            let unix_ms = |time: SystemTime| {
                time.duration_since(UNIX_EPOCH)
                    .map_or(0, |it| it.as_secs().saturating_mul(1000))
            };
            member.valid_from_unix_ms = unix_ms(validity.start);
            member.valid_until_unix_ms = unix_ms(validity.end);
        }
        member.conditions = Some(v1::Conditions {
            held: self.conditions.iter().map(|it| it.to_proto().into()).collect(),
        });
        member.served_ago_ms = self.served_ago.and_then(|ago| ago.as_millis().try_into().ok());
        member.has_never_served = self.has_never_served;
        member.set_protection(self.protection.map(Protection::to_proto).unwrap_or_default());
        member.gate = self.gate.to_proto();
        member.ledger = self.ledger.as_ref().map(LedgerView::to_proto);
        member.restarted = self.restarted.as_ref().map(|it| v1::Restarted {
            id: it.id,
            failure: in_brief(&it.failure),
        });
        member.requirements = self.requirements;
        member.service_addresses = self.service_addresses.iter().map(IpAddr::to_string).collect();
        member.set_kind(self.kind.to_proto());
        (member.stays_back, member.pause) = (self.stays_back, self.pause);
    }
}

/// Says that a backup is stuck, if it last followed its region too long ago.
pub(crate) fn stall(ago: Duration) -> Option<String> {
    /// Twenty idle rounds of a backup, or several retransmissions of a packet.
    const STUCK_AFTER: Duration = Duration::from_secs(2);
    (ago >= STUCK_AFTER).then(|| format!("it has not followed its region for {} s", ago.as_secs()))
}

/// Shortens `text` to one line within the manager's limit.
pub(crate) fn in_brief(text: &str) -> String {
    within(1024, text)
}

/// Shortens `text` to one line of visible characters, of at most so many bytes.
pub(crate) fn within(most_bytes: usize, text: &str) -> String {
    let words = text.split(|letter: char| letter.is_whitespace() || outlive_proto::is_hidden(letter));
    let mut text = words
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(" ");
    text.truncate(text.floor_char_boundary(most_bytes));
    text
}

impl From<v1::ReportMemberResponse> for MemberOrders {
    fn from(answer: v1::ReportMemberResponse) -> Self {
        Self {
            switchover: answer.switchover,
            rehome: answer.rehome,
            newest: answer
                .newest
                .map(|held| (HeldState::from(held), answer.newest_address)),
            listening: answer.listening_ms.map(Duration::from_millis),
            unit: hexadecimal(&answer.unit),
            stay_back: answer.stay_back,
            takeover_delay: Duration::from_millis(answer.takeover_delay_ms),
            stop: answer.stop,
            restart: answer
                .restart
                .map(|v1::RestartOrder { id, signal }| Restart { id, signal }),
            backups: answer.backups.unwrap_or_default(),
            pause: answer.pause,
        }
    }
}
