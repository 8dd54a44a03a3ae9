//! One-sided access by RDMA: InfiniBand, RoCE and iWARP adapters, through `libibverbs` and
//! `librdmacm`.
//!
//! The libraries are loaded at first use, so the same program also runs on systems without them.
//! The target decides over TCP which ranges a client may reach, with the same handshake as without
//! adapters. Then the two hosts' adapters are connected in addition, and reads and writes bypass
//! the target's code. The TCP connection stays open: it detects immediately when the other side is
//! gone, which adapters do not, and it carries the operations that adapters cannot do.
//!
//! Access is bound to the connection by type-2 memory windows, which are valid on its queue pair
//! only. For an adapter without windows, the connection gets a protection domain of its own. Once a
//! connection is confirmed stopped, its windows are invalid and its queue pair is destroyed.
//!
//! A target whose medium cannot be pinned offers a [cache](CacheMemory) instead. Reads and writes
//! are still one-sided, but a write completes only when the target has copied it to the medium.

mod adapter_side;
mod attachment;
mod baseline;
mod cache;
mod connect;
mod endpoint;
mod file_baseline;
mod lending;
mod memory;
pub mod offer;
mod path;
pub(crate) mod requests;
mod staging;
mod survey;
mod sys;
mod target;
mod totals;
mod upgrading;

pub(crate) use adapter_side::AdapterSide;
pub(crate) use attachment::Attachment;
pub use baseline::{Baseline, adapter_at};
pub use cache::{CacheMemory, Cached, Pin, Uncached};
pub use connect::Unattached;
pub use endpoint::{Counts, VerbsEndpoint};
pub use file_baseline::FileBaseline;
pub use lending::{Block, Buffer, Lender, Obstacle, Registered, SpareBlocks, obstacle};
pub use memory::{Binding, ExposedRange, SharedMemory};
pub(crate) use offer::ANSWER_BYTES;
pub use path::{PathSettings, traffic_class};
pub use survey::{AdapterInfo, adapters};
pub use sys::library::has_adapter;
pub use target::Adapters;
pub use totals::Totals;
pub(crate) use upgrading::Upgrading;

use thiserror::Error;

use crate::{FabricError, Refusal};

/// Why a connection does not use RDMA.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum VerbsError {
    /// The system has no adapter.
    #[error("this host has no RDMA adapter (nothing in /sys/class/infiniband)")]
    NoAdapter,
    /// The system has an adapter, but this program was built without the feature `rdma`.
    #[error("this program was built without RDMA: build it with the feature `rdma` of the crate `outlive`")]
    LeftOut,
    /// The system has an adapter, but this program is linked statically.
    #[error(
        "this static binary cannot load the RDMA libraries: use the Debian package, or build with `cargo`"
    )]
    Static,
    /// A library of rdma-core is missing.
    #[error(
        "{library} cannot be loaded; install rdma-core's libraries (Debian: libibverbs1 librdmacm1 ibverbs-providers)"
    )]
    Missing {
        /// The name of the library.
        library: &'static str,
        /// The error of the system.
        #[source]
        source: std::io::Error,
    },
    /// The adapter or its driver failed, or lacks a required feature.
    #[error("the RDMA adapter cannot be used: {0}")]
    Adapter(std::io::Error),
    /// The target does not accept connections of adapters, or not this one.
    #[error(transparent)]
    Refused(Refusal),
    /// The target is still filling the region's cache.
    #[error("the unit is still loading the region into pinned memory")]
    Loading,
    /// The target does not cache the region now, but may do so later.
    #[error(transparent)]
    Uncached(Refusal),
    /// The TCP connection was lost while the adapters were being connected.
    #[error(transparent)]
    Lost(Box<FabricError>),
    /// The target's answer violates the protocol.
    #[error("the unit's answer about its adapter does not decode")]
    Protocol,
}
