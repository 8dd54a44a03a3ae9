//! Heaps on a unit in the test's own process.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod deploys;
mod finders;
mod growth;
mod older_media;
mod orders;
mod own_process;
mod power_cuts;
mod random_writes;
mod ranks;
mod refusals;
mod takeovers;

use std::time::Duration;

use outlive::Session;
use outlive_heap::{Error, Finder, Heap, Options, Standby};

/// Bytes of the root that most tests use.
const DATA: usize = 400_000;

/// A standby never replaces an owner that is merely slow.
fn options(owner: &str) -> Options {
    let mut options = Options::new(512 << 10);
    (options.owner, options.suspect_after) = (owner.to_owned(), Duration::ZERO);
    options
}

/// Creates the region with a journal so short that a change of all data needs a snapshot.
fn create(session: &Session) {
    let spec = outlive::RegionSpec::checkpoint(1400 << 10).max_snapshot(516 << 10);
    session.create("h", &spec).unwrap();
}

fn open(session: &Session, owner: &str) -> Standby {
    Heap::open(session, "h", &options(owner)).unwrap()
}

fn own(session: &Session, options: &Options) -> Heap {
    Heap::open(session, "h", options).unwrap().own().unwrap()
}

fn data(heap: &mut Heap) -> &mut [u8] {
    heap.slice("data", DATA).unwrap()
}

fn commit(heap: &mut Heap) {
    heap.commit().unwrap().wait().unwrap();
}

/// Lets a standby read once, while the owner lives.
fn follow(standby: &mut Standby) {
    let error = standby.own_within(Duration::ZERO).err();
    assert!(
        matches!(error, Some(Error::Region(outlive::Error::Owned { .. }))),
        "{error:?}"
    );
}

/// Options for each finder that this machine has.
fn each_finder() -> impl Iterator<Item = Options> {
    let kernel = Finder::probe().inspect_err(|error| eprintln!("SKIPPED in part: {error}"));
    let finders = [Finder::Touch, Finder::Compare]
        .into_iter()
        .chain(kernel.map(|()| Finder::Userfaultfd))
        .chain(Finder::fastest().map(|_| Finder::Pagemap));
    finders.map(|finder| {
        let mut options = options("first");
        options.finder = Some(finder);
        options
    })
}
