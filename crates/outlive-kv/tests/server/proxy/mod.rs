//! Clients of a proxy, which must not notice a takeover.

mod ends;
mod once;
mod rig;
mod state;
