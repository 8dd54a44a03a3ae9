//! Access control: every call by every kind of caller, and the effect of changes on open
//! connections.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod audited;
mod calls;
mod identities;
mod lists;
mod shares;
#[path = "../support/mod.rs"]
mod support;
