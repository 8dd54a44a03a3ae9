//! The host's dealings with the manager: its reports, its orders, what it learns of other hosts,
//! and which failures it outlasts.

pub(super) mod member;
pub(super) mod orders;
mod other_site;
pub(super) mod peers;
pub(super) mod retry;
