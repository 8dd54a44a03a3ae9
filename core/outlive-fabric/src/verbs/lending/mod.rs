//! Memory that an adapter sends from, without a copy. `docs/internals/zero-copy.md` has the
//! reasons.
//!
//! A [`Buffer`] owns its memory together with its registrations, so none outlives the memory. An
//! endpoint holds the buffer of a write until the adapter has finished with it. Nothing is
//! registered before an RDMA endpoint gets the buffer, so other transports pay nothing.

mod block;
mod lender;
mod pinner;
mod registered;

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;

pub use self::block::{Block, SpareBlocks};
pub use self::lender::Lender;
pub(super) use self::pinner::Pinner;
pub use self::pinner::{Obstacle, obstacle};
pub use self::registered::Registered;
use super::sys::adapter::Adapter;
use super::sys::chain::Local;
use super::sys::pinned::Pinned;

/// A caller's memory is registered in segments of this size. That bounds the pinned memory of a
/// transfer, and the time for which one registration holds up heartbeats.
pub(super) const SEGMENT_BYTES: usize = 8 << 20;
/// Memory up to this size is copied if its registration would serve only once.
pub(super) const COPIED_BYTES: usize = 1 << 20;

/// Keeps memory allocated, and registered once an adapter has used it.
#[derive(Clone)]
pub struct Buffer(Arc<Shared>);

struct Shared {
    /// One for each adapter that was tried. Must be dropped before the memory.
    pins: Mutex<Vec<Pin>>,
    addresses: Range<usize>,
    /// The processor writes to it between transfers, so a pinned page must not be copy-on-write.
    is_rewritten: bool,
    /// The memory, if a caller wants it back when its writes have completed.
    lent: Option<Bytes>,
    /// The memory of a [`Block`], after that was dropped.
    orphan: OnceLock<Vec<u8>>,
}

struct Pin {
    adapter: Adapter,
    /// `None` if the adapter has refused the memory.
    pinned: Option<Arc<Pinned>>,
}

/// A range of a buffer that an adapter can read for as long as this exists.
pub(super) struct Borrowed {
    /// Must be dropped before the buffer.
    pinned: Arc<Pinned>,
    buffer: Buffer,
    range: Range<usize>,
}

impl Buffer {
    fn new(start: *const u8, len: usize, lent: Option<Bytes>, is_rewritten: bool) -> Self {
        let start = start.expose_provenance();
        Self(Arc::new(Shared {
            pins: Mutex::default(),
            addresses: start..start + len,
            is_rewritten,
            lent,
            orphan: OnceLock::new(),
        }))
    }

    fn lent(bytes: Bytes, is_rewritten: bool) -> Self {
        Self::new(bytes.as_ptr(), bytes.len(), Some(bytes), is_rewritten)
    }

    fn contains(&self, bytes: &[u8]) -> bool {
        let start = bytes.as_ptr().addr();
        self.0.addresses.start <= start && start + bytes.len() <= self.0.addresses.end
    }

    /// As much of the beginning of `bytes` as lies in this buffer, if that can be registered.
    pub(super) fn borrow(&self, bytes: &[u8], pinner: &Pinner) -> Option<Borrowed> {
        let addresses = &self.0.addresses;
        let start = Some(bytes.as_ptr().addr()).filter(|start| addresses.contains(start))?;
        let at = start - addresses.start;
        Some(Borrowed {
            pinned: self.pin(pinner)?,
            buffer: self.clone(),
            range: at..addresses.len().min(at + bytes.len()),
        })
    }

    fn pin(&self, pinner: &Pinner) -> Option<Arc<Pinned>> {
        let (mut pins, adapter) = (lock(&self.0.pins), pinner.domain().adapter());
        if let Some(known) = pins.iter().find(|pin| pin.adapter == adapter) {
            return known.pinned.clone();
        }
        let pinned = match pinner.pin(self.0.addresses.clone(), self.0.is_rewritten) {
            // There may be room later, and another attempt costs nothing.
            Err(error) if error.kind() == ErrorKind::QuotaExceeded => return None,
            pinned => pinned.ok().map(Arc::new),
        };
        pins.push(Pin {
            adapter,
            pinned: pinned.clone(),
        });
        pinned
    }
}

impl std::fmt::Debug for Buffer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Buffer of {} bytes", self.0.addresses.len())
    }
}

impl Borrowed {
    pub(super) fn len(&self) -> usize {
        self.range.len()
    }

    pub(super) fn local(&self) -> Local {
        self.pinned.local(self.range.start, self.len())
    }

    /// Its bytes, if they belong to a caller and not to a [`Block`].
    pub(super) fn lent(&self) -> Option<&[u8]> {
        Some(&self.buffer.0.lent.as_ref()?[self.range.clone()])
    }
}

/// The segments of `whole` that `range` touches.
fn segments(whole: &Bytes, range: Range<usize>) -> impl Iterator<Item = Bytes> {
    let starts = (range.start - range.start % SEGMENT_BYTES..range.end).step_by(SEGMENT_BYTES);
    starts.map(|start| whole.slice(start..whole.len().min(start + SEGMENT_BYTES)))
}

/// False in a forked child of a process that has asked before. The child's tables name its parent's
/// pages, and their locks may belong to threads that it does not have.
fn owns_tables() -> bool {
    static OWNER: OnceLock<u32> = OnceLock::new();
    let process = std::process::id();
    *OWNER.get_or_init(|| process) == process
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
