//! Clients of a proxy, which must not notice a takeover.

mod ends;
mod full;
mod messages;
mod once;
mod rig;
mod state;
mod watches;
