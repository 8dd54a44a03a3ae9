//! Directs the state's allocations to the slabs, and all others to the system's allocator.
//!
//! `unsafe` is needed to implement `GlobalAlloc`, and to map and release pages. Stable Rust has no
//! other way to give an `Arc` its memory.
//!
//! # Safety
//! The slabs lie in one mapping that is never removed, so an address shows which allocator owns it.
//! [`Slabs`] hands out disjoint blocks, and releases only pages without a block. Its lock is held
//! until the system has taken those pages.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::sync::{Mutex, OnceLock, PoisonError};

use rustix::mm::{Advice, MapFlags, MprotectFlags, ProtFlags, madvise, mmap_anonymous, mprotect};
use rustix::process::{Resource, getrlimit};

use super::slabs::{ALIGN, MAX_BLOCK_BYTES, Slabs, block_bytes};

/// The mapping is this many times as large as the host's memory, since slabs can be sparse.
const ADDRESSES_PER_BYTE: usize = 4;

/// Set by the first allocation for a state. `None` if the system has refused the mapping.
static SPACE: OnceLock<Option<Space>> = OnceLock::new();

thread_local!(static USES_SLABS: Cell<bool> = const { Cell::new(false) });

/// A global allocator with which a [`Server`](crate::Server) returns the memory of deleted data to
/// the system, without making its clients wait.
///
/// It holds only keys and values. All other allocations go to [`System`].
///
/// ```
/// #[global_allocator]
/// static ALLOCATOR: outlive_kv::Allocator = outlive_kv::Allocator::new();
/// # fn main() {}
/// ```
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Allocator;

impl Allocator {
    /// The allocator. It reserves nothing until a state needs memory.
    pub const fn new() -> Self {
        Self
    }
}

/// Runs `work`, and puts its allocations into the slabs. Any thread may free them later.
#[inline]
pub(crate) fn in_slabs<T>(work: impl FnOnce() -> T) -> T {
    let _choice = Choice::new(true);
    work()
}

/// Returns a slab's unused pages to the system. The result is their bytes, or `None` if there is no
/// slab with this number.
pub(super) fn release_slab(number: usize) -> Option<usize> {
    let (space, mut bytes) = (SPACE.get()?.as_ref()?, 0);
    let release = |pages: Range<usize>| {
        // SAFETY: these are whole pages of the mapping. No block overlaps them, and the lock keeps
        // it so. They stay mapped, and read as zeros afterwards (madvise(2)).
        let released = unsafe { madvise(space.at(pages.start).cast(), pages.len(), Advice::LinuxDontNeed) };
        bytes += released.map_or(0, |()| pages.len());
    };
    let withdraw = |slab| space.withdraw(slab);
    space.locked(|slabs| (number < slabs.len()).then(|| slabs.release(number, release, withdraw)))?;
    Some(bytes)
}

/// Lets glibc return the buffers that it keeps after they were freed. musl keeps none.
pub(super) fn release_buffers() {
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim(3) is thread-safe, and affects only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

// SAFETY: each block returns to the allocator that it came from. A block in a slab is writable, is
// at least as large and aligned as its layout, and overlaps no other. No method unwinds.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if USES_SLABS.get()
            && let Some(block) = Space::allocate(layout)
        {
            return block;
        }
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc(layout) }
    }

    /// The system can provide zeros without touching the pages, and the state needs hardly any.
    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match Space::of(block) {
            Some(space) => space.free(block),
            // SAFETY: the block is in no slab, so `System` has allocated it, with this layout.
            None => unsafe { System.dealloc(block, layout) },
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        let Some(space) = Space::of(block) else {
            // SAFETY: the block is in no slab, so `System` has allocated it, with this layout.
            return unsafe { System.realloc(block, layout, bytes) };
        };
        if block_bytes(bytes) == block_bytes(layout.size()) {
            return block;
        }
        // SAFETY: the caller guarantees that the new size is not zero, and suits this alignment.
        let moved = unsafe { self.alloc(Layout::from_size_align_unchecked(bytes, layout.align())) };
        if !moved.is_null() {
            // SAFETY: both blocks are in use, so they are disjoint, and each has this many bytes.
            unsafe { ptr::copy_nonoverlapping(block, moved, bytes.min(layout.size())) };
            space.free(block);
        }
        moved
    }
}

/// The addresses that are reserved for slabs.
struct Space {
    start: usize,
    bytes: usize,
    /// Boxed, so that its writes share no cache line with the bounds, which every thread reads.
    slabs: Box<Mutex<Slabs>>,
}

impl Space {
    #[inline]
    fn of(block: *mut u8) -> Option<&'static Self> {
        match SPACE.get() {
            Some(Some(space)) if block.addr().wrapping_sub(space.start) < space.bytes => Some(space),
            _ => None,
        }
    }

    #[inline(never)]
    fn allocate(layout: Layout) -> Option<*mut u8> {
        if layout.size() > MAX_BLOCK_BYTES || layout.align() > ALIGN {
            return None;
        }
        let space = SPACE.get_or_init(|| bookkeeping(Self::reserve)).as_ref()?;
        let offset = space.locked(|slabs| slabs.allocate(layout.size(), |slab| space.provide(slab)))?;
        Some(space.at(offset))
    }

    #[inline(never)]
    fn free(&self, block: *mut u8) {
        self.locked(|slabs| slabs.free(block.addr() - self.start));
    }

    fn reserve() -> Option<Self> {
        // Under `ulimit -v`, the reservation would take addresses that other allocations need.
        if getrlimit(Resource::As).current.is_some() {
            return None;
        }
        let host = rustix::system::sysinfo();
        let units = usize::try_from(host.totalram).ok()?;
        let bytes = units.checked_mul(host.mem_unit as usize * ADDRESSES_PER_BYTE)?;
        // SAFETY: the kernel chooses the address, so no other mapping is replaced (mmap(2)).
        let start =
            unsafe { mmap_anonymous(ptr::null_mut(), bytes, ProtFlags::empty(), MapFlags::PRIVATE) }.ok()?;
        // Huge pages would fill the released gaps again. A kernel without them refuses the advice.
        // SAFETY: this is the new mapping, and the advice changes no content.
        let _ = unsafe { madvise(start, bytes, Advice::LinuxNoHugepage) };
        Some(Self {
            start: start.expose_provenance(),
            bytes,
            slabs: Box::new(Mutex::new(Slabs::new(rustix::param::page_size()))),
        })
    }

    /// Makes a slab writable. Only then does it count as memory that the process has committed.
    fn provide(&self, slab: Range<usize>) -> bool {
        if slab.end > self.bytes {
            return false;
        }
        let access = MprotectFlags::READ | MprotectFlags::WRITE;
        // SAFETY: these are whole pages of the mapping, and nothing uses them yet.
        unsafe { mprotect(self.at(slab.start).cast(), slab.len(), access) }.is_ok()
    }

    /// Undoes [`provide`](Self::provide) for an empty slab, if a limit counts all that is writable.
    /// Otherwise it would only split the mapping. Returns whether the slab must be provided again.
    fn withdraw(&self, slab: Range<usize>) -> bool {
        getrlimit(Resource::Data).current.is_some()
            // SAFETY: these are whole pages of the mapping. They hold no block, and the caller's
            // lock keeps it so.
            && unsafe { mprotect(self.at(slab.start).cast(), slab.len(), MprotectFlags::empty()) }.is_ok()
    }

    fn at(&self, offset: usize) -> *mut u8 {
        ptr::with_exposed_provenance_mut(self.start + offset)
    }

    fn locked<T>(&self, work: impl FnOnce(&mut Slabs) -> T) -> T {
        bookkeeping(|| work(&mut self.slabs.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

/// Runs the allocator's own work. That gets its memory from the system, so it never takes the lock
/// a second time. A panic ends the process, because an allocator must not unwind.
fn bookkeeping<T>(work: impl FnOnce() -> T) -> T {
    let _choice = Choice::new(false);
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| std::process::abort())
}

/// Chooses this thread's allocator until it is dropped.
struct Choice {
    used_slabs: bool,
}

impl Choice {
    #[inline]
    fn new(uses_slabs: bool) -> Self {
        Self {
            used_slabs: USES_SLABS.replace(uses_slabs),
        }
    }
}

impl Drop for Choice {
    #[inline]
    fn drop(&mut self) {
        USES_SLABS.set(self.used_slabs);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    fn is_in_slab<T>(items: &[T]) -> bool {
        Space::of(items.as_ptr().cast_mut().cast()).is_some()
    }

    #[test]
    fn only_suitable_blocks_of_the_state_lie_in_slabs() {
        #[repr(align(64))]
        struct Aligned {
            _byte: u8,
        }
        assert!(is_in_slab(&in_slabs(|| vec![1_u8; MAX_BLOCK_BYTES])));
        assert!(!is_in_slab(&in_slabs(|| vec![1_u8; MAX_BLOCK_BYTES + 1])));
        assert!(!is_in_slab(&in_slabs(|| vec![Aligned { _byte: 1 }])));
        assert!(catch_unwind(|| in_slabs(|| panic!("a command fails"))).is_err());
        assert!(!is_in_slab(&Vec::from([1_u8; 100])));
    }

    #[test]
    fn contents_survive_resizing_while_other_threads_allocate_and_release() {
        let resize = |byte: u8| {
            let mut blocks = vec![Vec::new(); 13];
            for step in 0..4000 {
                let (block, len) = (&mut blocks[step % 13], step * 7919 % (1 << (step % 19)));
                assert!(*block == vec![byte; block.len()]);
                block.truncate(len);
                block.extend_from_slice(&vec![byte; len - block.len()]);
                block.shrink_to_fit();
            }
        };
        let threads = [1, 2, 3].map(|byte| std::thread::spawn(move || in_slabs(|| resize(byte))));
        while !threads.iter().all(|thread| thread.is_finished()) {
            (0..).map_while(release_slab).for_each(drop);
        }
        for thread in threads {
            thread.join().expect("the contents are intact");
        }
    }
}
