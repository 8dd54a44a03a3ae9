//! The actors of the simulated world.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Every process or group of processes that can be killed, stopped, or cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Actor {
    /// A unit.
    Unit(u8),
    /// The manager.
    Manager,
    /// The manager on this host, where each host has one.
    ManagerOn(u8),
    /// A member of the pair.
    Member(u8),
    /// A process that tries to own the plain region.
    Writer(u8),
    /// A process that follows the plain region as a backup.
    Follower,
    /// The pair's clients.
    Clients,
}

/// Number of units where regions have copies on two of them.
pub(super) const UNITS: u8 = 3;
/// Number of members in the pair.
pub(super) const MEMBERS: u8 = 3;
/// Number of processes that try to own the plain region.
pub(super) const WRITERS: u8 = 2;

impl Actor {
    /// The processes of a host, where each host has one of each kind.
    pub(super) fn on_host(host: u8) -> [Self; 3] {
        [Self::Unit(host), Self::ManagerOn(host), Self::Member(host)]
    }

    /// All actors that call the manager and use the unit.
    pub(super) fn users() -> impl Iterator<Item = Self> {
        let members = (0..MEMBERS).map(Self::Member);
        members
            .chain((0..WRITERS).map(Self::Writer))
            .chain([Self::Follower])
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unit(number) => write!(f, "unit {number}"),
            Self::Manager => f.write_str("the manager"),
            Self::ManagerOn(host) => write!(f, "manager {host}"),
            Self::Member(number) => write!(f, "member {number}"),
            Self::Writer(number) => write!(f, "writer {number}"),
            Self::Follower => f.write_str("the follower"),
            Self::Clients => f.write_str("the clients"),
        }
    }
}
