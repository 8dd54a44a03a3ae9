//! Watches the program and its host. What these monitors find goes to the machine or, if it needs
//! only a warning, straight into the status.

pub(super) mod below;
pub(super) mod check;
pub(super) mod disk;
pub(super) mod fitness;
pub(super) mod mounts;
pub(super) mod outside;
pub(super) mod unused;
pub(super) mod watchdog;
