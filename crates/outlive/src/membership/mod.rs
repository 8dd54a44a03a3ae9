//! Makes a process a member of a service: `outlive status` shows it, and `switchover`, `pause` and
//! `stop` reach it. Pairs, `outlive run` and heaps are built on this.
//!
//! A [`Reporter`] thread sends the [`Standing`] of a [`Member`] to the manager, and brings orders
//! back. The process's other threads consult its [`Membership`], which answers from the last
//! orders. So a takeover needs no manager. Safety depends on none of this: the units' fence alone
//! decides who owns a region.

mod handle;
mod permission;
mod reporter;
mod standing;

pub use handle::Membership;
pub use outlive_proto::{boot_id, is_same_boot};
pub use reporter::Reporter;
pub use standing::{Member, Profile, Standing};
