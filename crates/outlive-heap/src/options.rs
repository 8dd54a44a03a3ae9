//! How a heap is opened.

use std::time::Duration;

use outlive::Level;

use crate::format::{GRAIN_BYTES, MAX_HEAP_BYTES, Shape};
use crate::{Error, Finder, Result, RootType};

/// Options for [`Heap::open`](crate::Heap::open).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Bytes of the heap at first, rounded up to 64 KiB. Only allocated ones take memory. A missing
    /// region is created, 2.5 times as large and up to 4 MiB more. A smaller heap grows when this
    /// process becomes its owner; a standby that cannot grow it warns. 0: the heap must exist.
    pub size: usize,
    /// The heap grows up to this size when an allocation does not fit. `None`: as far as its units
    /// have room, but not for a block that is more than four times as large as the heap. A heap
    /// that release 0.1.0 created grows in use only if this is set.
    pub max_size: Option<usize>,
    /// The version of the program's data structures. A heap with another number is refused.
    pub layout: u64,
    /// Other layout numbers that this program can [convert](crate::Heap::migrate). It follows and
    /// owns such a heap, too.
    pub migrates_from: Vec<u64>,
    /// The types that the program will ask for, so that another type is refused before the owner is
    /// fenced; see [`expect`](Self::expect). A type without a root's name refuses nothing: a
    /// standby only logs a warning if a stored type of the same name differs.
    pub roots: Vec<(Option<String>, RootType)>,
    /// Where the heap is mapped.
    pub address: Address,
    /// `None`: the first that works of [`Finder::Userfaultfd`], [`Finder::Pagemap`] and
    /// [`Finder::Compare`].
    pub finder: Option<Finder>,
    /// Runs [`Heap::check`](crate::Heap::check) at each commit, which is slow. A missed change is
    /// an error, and a pointer that leads outside is logged. `OUTLIVE_HEAP_CHECK=1` sets this.
    pub checks: bool,
    /// Names a service. `outlive status` reports a problem if a service dies without a successor,
    /// has lost its standby, or is full. A heap that has had a standby is a service without a name.
    pub owner: String,
    /// Level of the commits. `None`: the strongest that the unit's medium offers.
    pub level: Option<Level>,
    /// Copies of a new region; see [`outlive::RegionSpec::copies`].
    pub copies: u32,
    /// A standby replaces an owner that is silent for this long. The default is 3 s, because a
    /// replaced program usually ends. A killed owner is replaced immediately.
    pub suspect_after: Duration,
    /// An outage of this length ends the owner. `None`: the owner waits for any time, unless the
    /// session has another time than the default, or release 0.1.0 created the heap. The session's
    /// time counts then.
    pub retry_for: Option<Duration>,
    /// Whether a heap of 128 MiB or more [starts a keeper](outlive_pair::start_keeper). Turn this
    /// off in a process that will call `exec`.
    pub starts_keeper: bool,
}

/// Where a heap is mapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Address {
    /// Anywhere, for a program that follows no pointers in the heap.
    Any,
    /// At the same address in every process. It is chosen once, by the heap's name.
    Fixed,
    /// At this multiple of 64 KiB. A heap that has another address is refused.
    At(usize),
}

impl Options {
    /// The defaults for a heap of plain data.
    pub fn new(size: usize) -> Self {
        Self {
            size,
            max_size: None,
            layout: 0,
            migrates_from: Vec::new(),
            roots: Vec::new(),
            address: Address::Any,
            finder: None,
            checks: std::env::var_os("OUTLIVE_HEAP_CHECK").is_some_and(|value| value == "1"),
            owner: String::new(),
            level: None,
            copies: 0,
            suspect_after: Duration::from_secs(3),
            retry_for: None,
            starts_keeper: true,
        }
    }

    /// Declares that the program will ask for this [slice](crate::Heap::slice).
    #[must_use]
    pub fn expect<T>(mut self, name: &str, len: usize) -> Self {
        self.roots.push((Some(name.to_owned()), RootType::of::<T>(len)));
        self
    }

    /// The shape that these options give a new heap.
    pub(crate) fn shape(&self) -> Result<Shape> {
        if self.size > MAX_HEAP_BYTES {
            return Err(Error::invalid(format!(
                "a heap has at most {MAX_HEAP_BYTES} bytes"
            )));
        }
        if self.max_size.is_some_and(|max_size| max_size < self.size) {
            return Err(Error::invalid("a heap's max_size cannot be less than its size"));
        }
        let address = match self.address {
            Address::At(address) if address <= GRAIN_BYTES || !address.is_multiple_of(GRAIN_BYTES) => {
                return Err(Error::invalid(
                    "a heap's address is a multiple of 64 KiB, from 128 KiB on",
                ));
            }
            Address::At(address) => address,
            Address::Any | Address::Fixed => 0,
        };
        Ok(Shape {
            address,
            size: self.size.next_multiple_of(GRAIN_BYTES),
            layout: self.layout,
        })
    }
}
