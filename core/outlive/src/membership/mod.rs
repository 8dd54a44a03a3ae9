//! Makes a process a member of a service: `outlive status` shows it, and `switchover`, `pause` and
//! `stop` reach it. Pairs, `outlive run` and heaps are built on this.
//!
//! A [`Reporter`] thread sends the [`Standing`] of a [`Member`] to the manager, and brings orders
//! back. The process's other threads consult its [`Membership`], which answers from the last
//! orders. So a takeover needs no manager. Safety depends on none of this: the units' fence alone
//! decides who owns a region.
//!
//! This owner appears in the status until `outlive stop orders` ends it:
//!
//! ```no_run
//! use std::sync::mpsc::{SyncSender, sync_channel};
//! use std::time::Duration;
//!
//! use outlive::membership::{Member, MemberOrders, Membership, Profile, Reporter, Standing};
//! use outlive::status::{MemberKind, MemberState};
//! use outlive::{Context, OpenOptions, Session};
//!
//! struct Owner {
//!     generation: u64,
//!     stop: SyncSender<()>,
//! }
//!
//! impl Member for Owner {
//!     fn standing(&mut self, _is_last: bool) -> Option<Standing> {
//!         Some(Standing::new(MemberState::Primary, self.generation))
//!     }
//!
//!     fn obey(&mut self, orders: &MemberOrders) {
//!         if orders.stop {
//!             let _ = self.stop.try_send(());
//!         }
//!     }
//! }
//!
//! let session = Session::connect(&Context::discover(None)?)?;
//! let options = OpenOptions { owner: "host-a:7001".into(), ..OpenOptions::default() };
//! let primary = session.primary("orders", &options)?;
//! let (stop, stopped) = sync_channel(1);
//! let owner = Owner { generation: primary.generation(), stop };
//! let profile = Profile::new("orders", "host-a:7001", MemberKind::Service);
//! let reporter = Reporter::start(&session, profile, &Membership::new(Duration::ZERO), owner)?;
//! stopped.recv()?;
//! primary.close()?;
//! reporter.leave(None);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A standby also calls [`Membership::has_followed`] after each read, and asks
//! [`Membership::may_take_over`] while it suspects the primary.

mod handle;
mod permission;
mod reporter;
mod rest;
mod restart;
mod standing;

pub use handle::Membership;
pub use outlive_proto::{MOST_SERVICE_ADDRESSES, boot_id, is_same_boot};
pub use reporter::Reporter;
pub use restart::{Restart, Restarted};
pub use standing::{Member, Profile, Standing};

pub use crate::holding::{MemberNotes, MemberOrders};
pub use crate::status::{GateWaits, Protection};
