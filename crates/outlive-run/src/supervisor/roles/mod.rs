//! What a host does as it joins, stands by and serves, and what passes from one owner to the next.

mod hooks;
mod joining;
mod lease;
pub(super) mod note;
mod serving;
pub(super) mod standby;
pub(super) mod surroundings;
pub(super) mod watch;
