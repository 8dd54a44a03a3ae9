//! Internal to Outlive: the control plane's messages, services and errors. Programs use the
//! `outlive` crate.
//!
//! The definitions are in `proto/`. `cargo run -p outlive-codegen` generates [`v1`] from them.
//! [`ControlError`] carries a typed reason in a gRPC status.

mod boot;
#[cfg(feature = "server")]
mod causes;
pub mod conditions;
#[cfg(feature = "server")]
mod epoch;
mod error;
pub mod events;
pub mod formats;
mod hidden;
#[cfg(feature = "server")]
mod known_hosts;
pub mod location;
pub mod owner_labels;
mod secrets;
pub mod timing;
mod transports;
#[cfg(feature = "server")]
mod unit_client;

/// Generated from `proto/outlive/v1`.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    clippy::unwrap_used
)]
pub mod v1 {
    include!("generated/outlive.v1.rs");
}

pub use boot::{boot_id, is_same_boot};
#[cfg(feature = "server")]
pub use causes::with_causes;
#[cfg(feature = "server")]
pub use epoch::Epoch;
pub use error::{ControlError, FromStatus};
pub use hidden::is_hidden;
#[cfg(feature = "server")]
pub use known_hosts::KnownHosts;
#[cfg(feature = "server")]
pub use unit_client::{UnitClient, UnitEvents};

/// The answer to `WhoAmI` has this header once for each control address of the site's managers.
pub const MANAGER_HEADER: &str = "outlive-manager";
/// The answer to `WhoAmI` has this header if hosts can join the site, so that its managers change.
pub const JOINED_HEADER: &str = "outlive-joined";
/// Most addresses that the members of one session probe, and report as missed.
pub const PROBED_ADDRESSES: usize = 64;
/// Most IP addresses that move with one service.
pub const MOST_SERVICE_ADDRESSES: usize = 8;
/// Most timers, and most consumers, in the report of a member.
pub const LEDGER_ENTRIES: usize = 16;
/// Most bytes of a name or an error in those entries.
pub const LEDGER_TEXT_BYTES: usize = 200;
/// Sent to a standby manager in place of a TLS handshake. It repeats this, adds a space and an
/// address for each manager of its site, and closes the connection.
pub const MANAGERS_QUESTION: &str = "managers?";
/// The answer to `WhoAmI` has this header if the manager signs certificates. It changes with the
/// manager's authorities, and a client then calls `RenewCertificate`.
pub const AUTHORITIES_HEADER: &str = "outlive-authorities";
/// Follows that header in a site that was restored from a backup, and names the earlier authorities
/// whose clients it admits.
pub const PREDECESSORS_HEADER: &str = "outlive-predecessors";
