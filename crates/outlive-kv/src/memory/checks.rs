//! The questions that a request asks before it takes much memory.
//!
//! Only the primary refuses, within [`checked`]. A backup must apply every entry of the journal, so
//! all its questions pass. **A command asks before its first change, and never after it:** the
//! journal then omits a command that was refused, and the members stay equal.

use std::cell::Cell;

use super::gauge::{self, Data, Leave};
use super::{LARGE_BYTES, in_slabs};
use crate::error::CommandError;

/// Less is granted without a question, so that small reads and deletions always work.
const SMALL_BYTES: usize = 16 << 10;
/// The memory of an item in a collection or a reply, beside its strings.
const ITEM_BYTES: usize = 192;
/// A string of a write or of its reply is held this often: by itself, encoded, in the journal's
/// set, and by the store or a session.
const COPIES: usize = 4;
/// What a write copies while a snapshot shares the pages that it changes.
const PAGE_BYTES: usize = 2 << 10;

/// A request that takes more after its first write must leave the reserve, because its rollback
/// would need memory too.
const HEAVY_BYTES: usize = 4 << 20;

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Unchecked,
    Checked,
    Refused,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Unchecked) };
    /// What the request has taken since its first write.
    static SINCE_WRITE: Cell<Option<usize>> = const { Cell::new(None) };
    /// What the running script may still take without a question.
    static SET_ASIDE: Cell<usize> = const { Cell::new(0) };
}

/// Runs a client's request, whose questions may be refused.
#[inline]
pub(crate) fn checked<T>(request: impl FnOnce() -> T) -> T {
    /// Also ends the checks after a panic, because this thread may replay the journal next.
    struct End;
    impl Drop for End {
        #[inline]
        fn drop(&mut self) {
            MODE.set(Mode::Unchecked);
        }
    }
    let _end = End;
    MODE.set(Mode::Checked);
    SINCE_WRITE.set(None);
    request()
}

/// Notes that a refusal of this request takes a rollback from now on.
#[inline]
pub(crate) fn note_write() {
    SINCE_WRITE.set(SINCE_WRITE.get().or(Some(0)));
}

#[inline]
pub(crate) fn is_checked() -> bool {
    MODE.get() != Mode::Unchecked
}

/// Whether a question of this request was refused.
#[inline]
pub(crate) fn has_refused() -> bool {
    MODE.get() == Mode::Refused
}

/// As [`has_refused`], for the caller that deals with the refusal.
#[inline]
pub(crate) fn take_refusal() -> bool {
    has_refused() && MODE.replace(Mode::Checked) == Mode::Refused
}

/// Notes a refusal, and returns its error.
pub(crate) fn refuse() -> CommandError {
    if is_checked() {
        MODE.set(Mode::Refused);
    }
    CommandError::NoMemory
}

/// Asks for so many bytes.
#[inline]
pub(crate) fn afford(bytes: usize) -> Result<(), CommandError> {
    match bytes < SMALL_BYTES || !is_checked() {
        true => Ok(()),
        false => take(bytes, Data::default()),
    }
}

/// Asks for the reply of a write, whose strings have these lengths.
#[inline]
pub(crate) fn afford_reply(lengths: impl IntoIterator<Item = usize>) -> Result<(), CommandError> {
    match is_checked() {
        true => afford(lengths.into_iter().map(|len| COPIES * len + ITEM_BYTES).sum()),
        false => Ok(()),
    }
}

/// The memory that a write with so many words and bytes may take, if it stores only those.
#[inline]
pub(crate) fn write_bytes(words: usize, bytes: usize) -> usize {
    PAGE_BYTES + COPIES * bytes + words * ITEM_BYTES / 2
}

/// Asks for a write to this data. It passes while its request has taken little, with this write,
/// so that a worker's script can finish.
#[inline]
pub(crate) fn afford_write(bytes: usize, request_bytes: usize, data: Data) -> Result<(), CommandError> {
    if request_bytes < LARGE_BYTES {
        gauge::draw(bytes);
        return Ok(());
    }
    take(bytes, data)
}

/// Whether the data may grow by so many bytes, and still leave the reserve.
#[inline]
pub(crate) fn has_room(bytes: usize, data: Data) -> bool {
    gauge::available(bytes, Leave::Reserve(data)) == bytes
}

fn take(bytes: usize, data: Data) -> Result<(), CommandError> {
    SINCE_WRITE.set(SINCE_WRITE.get().map(|taken| taken.saturating_add(bytes)));
    let leave = match SINCE_WRITE.get() > Some(HEAVY_BYTES) {
        true => Leave::Reserve(data),
        false => Leave::Unshared(data),
    };
    let wanted = bytes.saturating_add(SET_ASIDE.get());
    if gauge::available(wanted, leave) < wanted {
        return Err(refuse());
    }
    gauge::draw(bytes);
    Ok(())
}

/// Memory that a script takes without asking. Other questions leave it alone until this is dropped.
pub(crate) struct Share(usize);

impl Share {
    /// A third of what is available, but at most `wanted`: a script's buffers take as much again,
    /// and its commands need the rest.
    pub(crate) fn set_aside(wanted: usize) -> Self {
        SET_ASIDE.set(gauge::available(3 * wanted, Leave::Unshared(Data::default())) / 3);
        Self(SET_ASIDE.get())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        SET_ASIDE.set(0);
    }
}

/// Asks for many small allocations, one [large](LARGE_BYTES) amount at a time.
#[derive(Default)]
pub(crate) struct Meter {
    bytes: usize,
}

impl Meter {
    /// Asks for an item whose strings take so many bytes.
    #[inline]
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.bytes += bytes + ITEM_BYTES;
        match self.bytes < LARGE_BYTES {
            true => Ok(()),
            false => afford(std::mem::take(&mut self.bytes)),
        }
    }

    /// As [`add`](Self::add), and appends the item. A long vector grows by an eighth at a time.
    pub(crate) fn push<T>(&mut self, all: &mut Vec<T>, bytes: usize, item: T) -> Result<(), CommandError> {
        self.add(bytes)?;
        if all.len() == all.capacity() && size_of_val(&all[..]) >= LARGE_BYTES {
            afford(size_of_val(&all[..]) / 8)?;
            all.reserve_exact(all.len() / 8);
        }
        all.push(item);
        Ok(())
    }
}

/// Lets `make` build a collection of the items, as long as there is memory for their `bytes`. It
/// lies in the slabs, which return to the system even if it is only the step to a reply.
pub(crate) fn build<T, C>(
    items: impl Iterator<Item = T>,
    bytes: impl Fn(&T) -> usize,
    make: impl FnOnce(&mut dyn Iterator<Item = T>) -> C,
) -> Result<C, CommandError> {
    let (mut meter, mut outcome) = (Meter::default(), Ok(()));
    let mut granted = items.take_while(|item| {
        outcome = meter.add(bytes(item));
        outcome.is_ok()
    });
    let made = in_slabs(|| make(&mut granted));
    drop(granted);
    outcome.map(|()| made)
}
