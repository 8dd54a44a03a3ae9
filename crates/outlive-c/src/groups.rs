//! The calls for groups.
//!
//! # Safety
//! Exported names begin with `outlive_`, so they replace no other symbol.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::io;
use std::sync::Mutex;

use outlive::Session;
use outlive::group::{self, JoinOptions, Rank, StoredShard};

use crate::arguments::{Growing, Out, Text, array, bytes_mut, duration};
use crate::failure::{Failure, Result, USAGE, code_of};
use crate::handle::{self, Borrowed, Owned, lock};
use crate::heaps::{self, Heap};
use crate::session::connect;

const RESHARDS: u32 = 1;

type Group = Mutex<Rank>;

/// `outlive_peers`
#[repr(C)]
struct Peers {
    rank: c_int,
    ranks: c_int,
    all_gather: Option<extern "C" fn(*mut c_void, *const u8, *mut u8, usize) -> c_int>,
    user: *mut c_void,
}

/// `outlive_group_options`
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Options {
    struct_size: usize,
    copies: u32,
    min_copies: u32,
    retry_for_ms: u32,
    flags: u32,
}

/// `outlive_group_info`
#[derive(Default)]
#[repr(C)]
struct Info {
    step: u64,
    saved_ranks: c_int,
}

#[unsafe(no_mangle)]
extern "C" fn outlive_group_join(
    session: Borrowed<'_, Session>,
    name: Text,
    peers: Peers,
    options: Growing<Options>,
    group: Out<'_, Owned<Group>>,
) -> c_int {
    code_of(|| {
        let place = group.required("group");
        let mut peers = peers.convert()?;
        let prepared = place.and_then(|place| Ok((place, options.read()?.convert(session, name.name()?)?)));
        let (place, (group, options)) =
            prepared.inspect_err(|failure| peers.refuse(failure.exit_code(), &failure.message))?;
        *place = handle::new(Mutex::new(group.join(peers, &options)?));
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_group_join_heap(
    session: Borrowed<'_, Session>,
    name: Text,
    peers: Peers,
    options: Growing<Options>,
    heap_options: Growing<heaps::Options>,
    group: Out<'_, Owned<Group>>,
    heap: Out<'_, Owned<Heap>>,
) -> c_int {
    code_of(|| {
        let places = (group.required("group"), heap.required("heap"));
        let mut peers = peers.convert()?;
        let prepared = heap_options.read().and_then(|heap_options| {
            Ok((
                (places.0?, places.1?),
                options.read()?.convert(session, name.name()?)?,
                heap_options.convert()?,
            ))
        });
        let (places, (group, options), heap_options) =
            prepared.inspect_err(|failure| peers.refuse(failure.exit_code(), &failure.message))?;
        let (rank, heap) = outlive_heap::Heap::join(&group, peers, &options, &heap_options)?;
        *places.0 = handle::new(Mutex::new(rank));
        *places.1 = handle::new(heap.into());
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_group_status(group: Borrowed<'_, Group>, info: Out<'_, Info>) -> c_int {
    with_rank(group, |rank| {
        *info.required("info")? = Info {
            step: rank.step().unwrap_or(0),
            saved_ranks: rank.saved_ranks().cast_signed(),
        };
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn outlive_group_save(
    group: Borrowed<'_, Group>,
    step: u64,
    parts: *const libc::iovec,
    count: usize,
) -> c_int {
    with_rank(group, |rank| {
        // SAFETY: an `iovec` describes its bytes.
        let bytes_of = |part: &libc::iovec| unsafe { array(part.iov_base.cast::<u8>(), part.iov_len) };
        // SAFETY: `outlive.h` asks for so many parts.
        let parts = unsafe { array(parts, count) };
        let parts: Vec<_> = or_refuse(rank, parts.and_then(|parts| parts.iter().map(bytes_of).collect()))?;
        Ok(rank.save(step, &parts)?)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn outlive_group_load(
    group: Borrowed<'_, Group>,
    parts: *const libc::iovec,
    count: usize,
) -> c_int {
    with_rank(group, |rank| {
        // SAFETY: an `iovec` describes its bytes, and `outlive.h` forbids parts that overlap.
        let bytes_of = |part: &libc::iovec| unsafe { bytes_mut(part.iov_base.cast(), part.iov_len) };
        // SAFETY: `outlive.h` asks for so many parts.
        let parts = unsafe { array(parts, count) }?;
        let parts = parts.iter().map(bytes_of).collect::<Result<Vec<_>>>()?;
        let (number, saved) = (rank.number(), rank.saved_ranks());
        if saved > 0 && saved != rank.ranks() {
            let advice = format!("{saved} ranks have saved the last step: divide it with outlive_group_read");
            return Err(Failure::new(USAGE, advice));
        }
        let mut shard = shard_of(rank, number.cast_signed())?;
        let (stored, wanted) = (
            shard.bytes(),
            parts.iter().map(|part| part.len() as u64).sum::<u64>(),
        );
        if stored != wanted {
            let advice =
                format!("rank {number} has saved {stored} bytes, not {wanted}: load the parts that it saved");
            return Err(Failure::new(USAGE, advice));
        }
        Ok(shard.read(0, parts)?)
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_group_size(group: Borrowed<'_, Group>, of_rank: c_int, size: Out<'_, u64>) -> c_int {
    with_rank(group, |rank| {
        let size = size.required("size")?;
        *size = shard_of(rank, of_rank)?.bytes();
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn outlive_group_read(
    group: Borrowed<'_, Group>,
    of_rank: c_int,
    offset: u64,
    bytes: *mut u8,
    size: usize,
) -> c_int {
    with_rank(group, |rank| {
        // SAFETY: `outlive.h` asks for so many bytes.
        let bytes = unsafe { bytes_mut(bytes, size) }?;
        Ok(shard_of(rank, of_rank)?.read(offset, [bytes])?)
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_group_commit(group: Borrowed<'_, Group>, step: u64, heap: Borrowed<'_, Heap>) -> c_int {
    with_rank(group, |rank| {
        or_refuse(rank, heaps::as_owner(heap, |_| Ok(())))?;
        heaps::as_owner(heap, |heap| heap.commit_with(rank, step))
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_group_close(group: Owned<Group>) -> c_int {
    handle::close(group, |_| Ok(()))
}

impl Peers {
    fn convert(self) -> Result<group::Peers> {
        let all_gather = self.all_gather.ok_or_else(|| Failure::null("peers.all_gather"))?;
        // As a number, since any thread may call. Only the program follows the pointer.
        let user = self.user.expose_provenance();
        let exchange = move |own: &[u8], all: &mut [u8]| {
            let user = std::ptr::with_exposed_provenance_mut(user);
            match all_gather(user, own.as_ptr(), all.as_mut_ptr(), own.len()) {
                0 => Ok(()),
                code => Err(io::Error::other(format!("the all-gather has returned {code}"))),
            }
        };
        Ok(group::Peers::new(
            number(self.rank)?,
            number(self.ranks)?,
            exchange,
        ))
    }
}

impl Options {
    fn convert(&self, session: Borrowed<'_, Session>, name: &str) -> Result<(group::Group, JoinOptions)> {
        if self.flags & !RESHARDS != 0 {
            return Err(Failure::new(USAGE, "these flags need a newer liboutlive"));
        }
        let mut options = JoinOptions::default();
        options.reshards = self.flags & RESHARDS != 0;
        options.retry_for = duration(self.retry_for_ms);
        let group = match session {
            Some(_) => group::Group::new(handle::value(session)?, name),
            None => group::Group::new(&connect(None)?, name),
        };
        Ok((group.copies(self.copies).min_copies(self.min_copies), options))
    }
}

fn with_rank(group: Borrowed<'_, Group>, body: impl FnOnce(&mut Rank) -> Result<()>) -> c_int {
    code_of(|| body(&mut *lock(handle::value(group)?)?))
}

/// A mistake in a collective call must not leave the other ranks waiting.
fn or_refuse<T>(rank: &mut Rank, argument: Result<T>) -> Result<T> {
    argument.inspect_err(|failure| rank.refuse(failure.exit_code(), &failure.message))
}

fn shard_of(rank: &Rank, of_rank: c_int) -> Result<StoredShard> {
    match <[_; 1]>::try_from(rank.shards(number(of_rank)?)?) {
        Ok([shard]) => Ok(shard),
        Err(_) => Err(Failure::new(
            USAGE,
            "this group holds heaps: open them with outlive_group_join_heap",
        )),
    }
}

fn number(rank: c_int) -> Result<u32> {
    u32::try_from(rank).map_err(|_| Failure::new(USAGE, format!("{rank} is no rank, and no number of ranks")))
}
