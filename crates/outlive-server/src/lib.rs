//! Internal to Outlive: the server. Programs use `outlive` or `outlive-embedded`.
//!
//! It holds everything around a unit (`outlive-unit`) and a manager (`outlive-manager`) that makes
//! them a running service. It parses no arguments and prints nothing. It logs with `tracing`, and
//! returns a [`ServerError`] if it cannot start or continue.
//!
//! | module | job | used by |
//! |---|---|---|
//! | [`node`] | a unit, an active manager, and the control listener | command, `outlive-embedded` |
//! | [`election`] | when a manager takes over, and when it steps down | command, simulation |
//! | [`repair`] | resync of unused mirrors, checks of disks and catalogs | all three |
//! | [`check`] | background scrub, and `fsck` of a closed medium | command |
//! | [`health`] | the problems of a site, and their remedies | command |
//! | `daemon` | the processes of `outlive serve`, `unit` and `manager` | command |
//! | `metrics` | `/metrics` for Prometheus | command |
//! | `console` | the live page | command |
//!
//! The last three are features, and off by default. Only `daemon` touches process-wide state
//! (signals, resource limits, the service manager), so the rest can run inside another program.

pub mod check;
#[cfg(feature = "console")]
pub mod console;
#[cfg(feature = "daemon")]
pub mod daemon;
pub mod election;
mod error;
pub mod files;
pub mod health;
#[cfg(any(feature = "console", feature = "metrics"))]
mod http;
#[cfg(any(feature = "console", feature = "daemon", feature = "metrics"))]
mod locks;
#[cfg(feature = "metrics")]
mod metrics;
pub mod node;
pub mod repair;
pub mod text;

pub use error::{Listener, ServerError, SiteError};
