//! Internal to Outlive: the manager. Programs that host one use `outlive-embedded`, and clients use
//! `outlive`.
//!
//! A [`Manager`] keeps the catalog, allocates space, grants access and fences earlier owners. It
//! reaches its units only through their admin service and, for the catalog, through the fabric like
//! any other primary. It serves `outlive.v1.Manager`. It never sees a region's payload.
//!
//! Invariants:
//! - A change is durable in the catalog before it takes effect. It is never reported as done while
//!   its outcome is unknown: the manager then attaches again, recovers the catalog and compares.
//! - Free space is all space that the catalog does not name. So no space leaks, and none is granted
//!   twice.
//! - A new generation is durable first, then all lower generations are fenced and confirmed, then
//!   access is granted.
//! - Access is checked in one place, for every call, against the current catalog.
//! - Every table is bounded by a constant in [`limits`].
//!
//! Each failed call returns a [`ControlError`](outlive_proto::ControlError). While the unit is
//! unreachable, calls answer `UNIT_UNREACHABLE` and the manager keeps trying to attach. Once
//! another manager has attached, every call answers `SUPERSEDED`, permanently.
//!
//! The source is in layers. Each imports only those below it:
//!
//! | module | job |
//! |---|---|
//! | `api` | the gRPC services; wires the other parts together |
//! | `membership` | attaches to units, adds and removes them, reconciles them; identities |
//! | `regions` | creates, resizes, renames and deletes regions |
//! | `ownership` | opens, takeovers, fences and tickets |
//! | `status` | the calls that change nothing |
//! | `mirrors` | which mirrors are in sync, damaged, or to be replaced |
//! | `directory` | the stores of units and identities; the election |
//! | `site` | what all units say together; calls to a majority |
//! | `unit` | one unit: its connection and its live state |
//! | `catalog`, `pairs` | one unit's durable state; what the members of pairs report |
//! | `archives` | what `outlive backup` reports |
//! | `access` | rights, quotas and rate limits |
//!
//! ```no_run
//! # async fn example(
//! #     unit: outlive_proto::UnitClient,
//! #     tls: outlive_identity::ServerTls,
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! use outlive_identity::{ListenOptions, listen};
//! use outlive_manager::{Manager, ManagerOptions};
//!
//! let manager = Manager::attach(ManagerOptions::new(unit, b"shared secret".to_vec())).await?;
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:7780").await?;
//! let incoming = listen(listener, tls, ListenOptions::default(), |_| {})?;
//! let server = tonic::transport::Server::builder().add_routes(manager.routes());
//! server.serve_with_incoming(incoming).await?;
//! # Ok(())
//! # }
//! ```

mod access;
mod api;
mod archives;
mod catalog;
mod directory;
mod error;
mod label;
pub mod limits;
mod locks;
mod manager;
mod membership;
mod mirrors;
mod names;
mod options;
mod ownership;
mod pairs;
mod regions;
mod site;
mod status;
mod unit;

pub use access::rights::RECOVERY;
pub use api::observer::{Observer, Visible};
#[cfg(feature = "etcd")]
pub use directory::etcd::{EtcdOptions, EtcdTls};
pub use directory::standby::{ElectionBackoff, Standby};
pub use error::AttachError;
pub use manager::Manager;
pub use membership::host_links::HostLinks;
pub use mirrors::scrubs::ScrubWorker;
pub use mirrors::unused::Unattended;
pub use options::{CatalogConnector, HostNetwork, ManagerOptions, UnitConnector, UnitNetwork, tcp_connector};
pub use ownership::takeovers::TakeoverRecord;
pub use pairs::lines::{Lines, OpenLine};
pub use unit::remote::{try_unit, unit_at};
