//! How threads and futures wait for commits. One of them, the *leader*, drives the connection for
//! all.

mod future_leader;
pub(super) mod patience;
pub(super) mod polling;
pub(super) mod target;
pub(super) mod wait_queue;
pub(super) mod waiters;
mod wakers;
pub(super) mod watch;
