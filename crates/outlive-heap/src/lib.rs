//! Memory that outlives its process.
//!
//! A program keeps its data in a [`Heap`] and calls [`commit`](Heap::commit). The changed bytes
//! become one update of a checkpoint region. A [`Standby`] applies each update to its own memory,
//! so a takeover has nothing to load or replay. Nothing is serialised, and the program need not be
//! deterministic.
//!
//! ```
//! # fn main() -> Result<(), outlive_heap::Error> {
//! # let server = outlive_testing::Server::in_memory("64MiB");
//! # let session = server.session();
//! use outlive_heap::{Heap, Options};
//!
//! let options = Options::new(1 << 20);
//! let mut heap = Heap::open(&session, "grid", &options)?.own()?; // follows until it owns
//! heap.slice::<f64>("u", 1000)?[17] = 1.0;
//! heap.commit()?.wait()?;
//! drop(heap);
//!
//! let mut next = Heap::open(&session, "grid", &options)?.own()?;
//! assert_eq!(next.slice::<f64>("u", 1000)?[17], 1.0);
//! # Ok(())
//! # }
//! ```
//!
//! Safe Rust gets plain data only. Its standard collections have no stable layout, and belong in
//! `outlive-pair`. The crate `outlive-c` offers heaps with pointers to C, C++ and Fortran.
//!
//! # Mechanism
//!
//! One file in memory is mapped twice. The *image* is shared, and holds the last commit. The *view*
//! is private, and belongs to the program: the kernel copies a page of it at the first write. A
//! commit asks the [`Finder`] which pages may differ, compares them, appends the differences, and
//! applies them to the image. A thread *folds* the journal into a snapshot of the image meanwhile.
//!
//! # Invariants
//!
//! - Each snapshot holds exactly one commit, and needs no update.
//! - Changes are applied only to the commit before them.
//! - A standby checks the layout number and the declared types, and maps the address, before it
//!   fences the owner.
//! - A migration is one commit.
//! - An owner that obeys `switchover` or `stop` first completes every commit that has begun.
//! - A failed commit ends the heap. Open it again to learn what the region holds.

mod arena;
mod check;
mod comparison;
mod containers;
mod error;
mod extension;
mod finder;
mod findings;
mod follower;
#[doc(hidden)]
pub mod format;
mod growth;
mod guard;
mod handover;
mod heap;
mod image;
mod member;
mod memory;
mod options;
mod owner;
mod pagemap;
mod pins;
mod recorder;
mod region;
mod rescue;
mod root_type;
mod roots;
mod shards;
mod standby;
mod sys;
mod types;
mod writers;

pub use error::Error;
pub use finder::Finder;
pub use findings::{Findings, Location};
pub use heap::{Heap, KeepMapped, Root, Status};
pub use memory::LOCAL_BYTES;
pub use options::{Address, Options};
pub use root_type::RootType;
pub use standby::Standby;

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Tests the example in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
