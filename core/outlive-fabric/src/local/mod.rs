//! Memory that an initiator shares with a target on the same host.
//!
//! The connection remains a TCP connection. Only two operations take a shortcut, where the target's
//! medium allows it: a write is a copy into a mapping, and a long read comes from the medium's
//! file.
//!
//! The target hands out no descriptor. It names its own, and the initiator opens them through
//! `/proc`. So the kernel decides, and a process gets nothing that it could not open by itself: in
//! practice, only a process of the same user does.
//!
//! The fence holds: a writer passes a gate for each copy. If one stalls inside the gate when its
//! connection is stopped, the target kills that process, and confirms the stop when it has ended.

mod endpoint;
mod gate;
pub mod offer;
mod target;
mod window;

pub use endpoint::LocalEndpoint;
pub use target::LocalMemory;
pub(crate) use target::LocalSide;
