//! What a process says about itself.

use std::net::IpAddr;
use std::ops::Range;
use std::time::SystemTime;

use crate::membership::{MemberOrders, Restarted};
use crate::status::{
    ClientAccess, Condition, GateWaits, HeldState, LedgerView, MemberKind, MemberState, Protection,
};
use crate::writing::JournalUsage;

/// The process's side of its membership. Both calls are made on the reporter's thread.
pub trait Member: Send + 'static {
    /// What the process does now. `None` leaves this report out. `is_last` is true for the report
    /// with which the process [leaves](super::Reporter::leave).
    fn standing(&mut self, is_last: bool) -> Option<Standing>;

    /// Receives the answer to each report but the last. An order is repeated until a report shows
    /// that it was carried out.
    fn obey(&mut self, orders: &MemberOrders);
}

/// What stays the same in all reports of a process.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Profile {
    /// The name of the service, and of its region.
    pub name: String,
    /// Names the process to operators and clients. It is also its label as the region's owner.
    pub address: String,
    /// What the process is.
    pub kind: MemberKind,
    /// The settings on which its clients depend.
    pub clients: Option<ClientAccess>,
    /// When the certificate that it shows to its clients is valid.
    pub certificate_validity: Option<Range<SystemTime>>,
}

impl Profile {
    /// A profile that says nothing about clients.
    #[must_use]
    pub fn new(name: &str, address: &str, kind: MemberKind) -> Self {
        Self {
            name: name.to_owned(),
            address: address.to_owned(),
            kind,
            ..Self::default()
        }
    }
}

/// What a process does at the time of one report.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Standing {
    /// Whether it starts, serves, follows, or holds a state that it cannot serve.
    pub state: MemberState,
    /// The generation that it serves or follows.
    pub generation: u64,
    /// The last sequence that it has committed or applied.
    pub sequence: u64,
    /// The size of its state.
    pub state_bytes: u64,
    /// The size that its state can reach in the region as it is.
    pub max_state_bytes: u64,
    /// How full the region's journal is.
    pub journal: JournalUsage,
    /// The state in its memory, if it can write that to a region which has lost it.
    pub held: Option<HeldState>,
    /// Why it neither serves nor follows, for people.
    pub why: String,
    /// What needs an operator although it serves or follows, for people.
    pub warning: String,
    /// The facts on which other processes act.
    pub conditions: Vec<Condition>,
    /// How the writes that its program acknowledges are kept, or will be after a takeover. `None`
    /// if it is no program.
    pub protection: Option<Protection>,
    /// How long the packets of its program have waited.
    pub gate: GateWaits,
    /// The timers and consumers of its typed state.
    pub ledger: Option<LedgerView>,
    /// The outcome of its last restart. With `None`, the manager refuses to order one.
    pub restarted: Option<Restarted>,
    /// A digest of what a host needs to run the primary's program, or 0. A backup gives the one
    /// against which it has checked itself, and counts as ready only while both are equal.
    pub requirements: u64,
    /// The service's own addresses, at most
    /// [`MOST_SERVICE_ADDRESSES`](super::MOST_SERVICE_ADDRESSES), while this host has them.
    pub service_addresses: Vec<IpAddr>,
}

impl Standing {
    /// A standing without figures or problems.
    #[must_use]
    pub fn new(state: MemberState, generation: u64) -> Self {
        Self {
            state,
            generation,
            sequence: 0,
            state_bytes: 0,
            max_state_bytes: 0,
            journal: JournalUsage { used: 0, capacity: 0 },
            held: None,
            why: String::new(),
            warning: String::new(),
            conditions: Vec::new(),
            protection: None,
            gate: GateWaits::default(),
            ledger: None,
            restarted: None,
            requirements: 0,
            service_addresses: Vec::new(),
        }
    }
}
