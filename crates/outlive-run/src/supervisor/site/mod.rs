//! The host's dealings with the manager: its reports, its orders, and what it learns of other
//! hosts.

pub(super) mod member;
pub(super) mod orders;
pub(super) mod other_site;
pub(super) mod peers;
