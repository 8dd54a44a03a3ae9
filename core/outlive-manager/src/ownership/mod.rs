//! Who may write a region: opens, takeovers, fencing, tickets, and the backups that may take over
//! without the manager. Start at `grant.rs`.

pub(crate) mod admission;
pub(crate) mod expectations;
pub(crate) mod forgotten_owner;
pub(crate) mod former_members;
pub(crate) mod grant;
pub(crate) mod locking;
pub(crate) mod programming;
pub(crate) mod rejoin;
pub(crate) mod succession;
pub(crate) mod successors;
pub(crate) mod takeovers;
pub(crate) mod tickets;
pub(crate) mod watch;
