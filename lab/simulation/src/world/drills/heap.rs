//! A heap with one process on each host. Its bytes are a function of the number of its commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use outlive::Session;
use outlive_heap::{Finder, Heap, Options};

use crate::machine::{self, Process};
use crate::world::actor::{Actor, UNITS};
use crate::world::judge::violation;
use crate::world::networks::Networks;
use crate::world::pair::connect;

pub(super) const HEAP: &str = "heap";
const HEAP_BYTES: usize = 128 << 10;
/// Each commit fills the next block. A block spans several pages, and shares two with others.
const BLOCK_BYTES: usize = 14_000;
const BLOCKS: usize = 5;
const COMMIT_EVERY: Duration = Duration::from_millis(50);
/// Shorter than the default, which would only make runs longer.
const SUSPECT_AFTER: Duration = Duration::from_millis(500);

/// What the owners have done so far.
#[derive(Default)]
pub(super) struct Ledger {
    acknowledged: BTreeSet<usize>,
    /// The highest number of a commit that was begun.
    pub(super) begun: usize,
    /// The host of the newest owner.
    pub(super) owner: u8,
    pub(super) owners: u64,
}

impl Ledger {
    pub(super) fn last_acknowledged(&self) -> usize {
        self.acknowledged.last().copied().unwrap_or(0)
    }
}

pub(super) struct HeapProcesses {
    networks: Arc<Networks>,
    ledger: Arc<Mutex<Ledger>>,
    running: BTreeMap<u8, Process>,
}

impl HeapProcesses {
    pub(super) fn new(networks: Arc<Networks>) -> Self {
        Self {
            networks,
            ledger: Arc::default(),
            running: BTreeMap::new(),
        }
    }

    pub(super) fn ledger<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        with(&self.ledger, |ledger| read(ledger))
    }

    pub(super) fn owner(&self) -> Process {
        self.running[&self.ledger(|ledger| ledger.owner)]
    }

    /// Starts the process of a host that has booted. It opens the heap again after each failure.
    pub(super) fn boot(&mut self, host: u8) {
        self.networks.cut(Actor::Writer(host));
        self.block(host, false);
        let (networks, ledger) = (Arc::clone(&self.networks), Arc::clone(&self.ledger));
        let process = machine::start(&format!("heap-{host}"), move || {
            let session = connect(&networks, Actor::Writer(host));
            loop {
                let Err(error) = follow_and_commit(&session, host, &ledger);
                let is_fenced = matches!(error, outlive_heap::Error::Region(outlive::Error::Fenced { .. }));
                if !is_fenced && !error.is_transient() {
                    violation("heap-fails", error.to_string());
                }
                machine::trace(|| format!("opens the heap again: {error}"));
                std::thread::sleep(COMMIT_EVERY);
            }
        });
        self.running.insert(host, process);
    }

    /// The host loses power, so the process's connections stay open.
    pub(super) fn cut_power(&mut self, host: u8) {
        self.block(host, true);
        self.running.remove(&host).into_iter().for_each(machine::kill);
    }

    pub(super) fn kill_all(&mut self) {
        std::mem::take(&mut self.running)
            .into_values()
            .for_each(machine::kill);
        (0..UNITS).for_each(|host| self.networks.cut(Actor::Writer(host)));
    }

    /// Blocks or restores the heap's traffic to and from a host.
    fn block(&self, host: u8, is_blocked: bool) {
        for (client, servers) in (0..UNITS).flat_map(|other| [(host, other), (other, host)]) {
            for server in [Actor::Unit(servers), Actor::ManagerOn(servers)] {
                self.networks.block(Actor::Writer(client), server, is_blocked);
                self.networks.block(server, Actor::Writer(client), is_blocked);
            }
        }
    }
}

/// Becomes the owner of a heap, checks its bytes, and returns it with the number of its commit.
pub(super) fn own(session: &Session, name: &str) -> outlive_heap::Result<(Heap, usize)> {
    let mut options = Options::new(HEAP_BYTES);
    // The kernel's tracking of pages is not simulated.
    options.finder = Some(Finder::Compare);
    (options.owner, options.copies, options.suspect_after) = ("drill".to_owned(), 2, SUSPECT_AFTER);
    let mut heap = Heap::open(session, name, &options)?.own()?;
    let number = *heap.value::<usize>("number")?;
    let mut expected = vec![0; BLOCKS * BLOCK_BYTES];
    (1..=number)
        .rev()
        .take(BLOCKS)
        .for_each(|commit| fill(&mut expected, commit));
    if *heap.slice::<u8>("blocks", expected.len())? != *expected {
        violation(
            "heap-torn",
            format!("{name} does not have the bytes of its commit {number}"),
        );
    }
    Ok((heap, number))
}

fn follow_and_commit(session: &Session, host: u8, ledger: &Mutex<Ledger>) -> outlive_heap::Result<!> {
    let (mut heap, mut number) = own(session, HEAP)?;
    with(ledger, |ledger| {
        (ledger.owner, ledger.owners) = (host, ledger.owners + 1)
    });
    loop {
        number += 1;
        *heap.value("number")? = number;
        fill(heap.slice("blocks", BLOCKS * BLOCK_BYTES)?, number);
        with(ledger, |ledger| ledger.begun = ledger.begun.max(number));
        heap.commit()?.wait()?;
        // An owner that lacks an acknowledged commit uses its number again.
        if !with(ledger, |ledger| ledger.acknowledged.insert(number)) {
            violation(
                "heap-commit-lost",
                format!("two owners have committed number {number}"),
            );
        }
        std::thread::sleep(COMMIT_EVERY);
    }
}

fn fill(blocks: &mut [u8], commit: usize) {
    blocks[commit % BLOCKS * BLOCK_BYTES..][..BLOCK_BYTES].fill(commit.to_le_bytes()[0]);
}

fn with<T>(ledger: &Mutex<Ledger>, access: impl FnOnce(&mut Ledger) -> T) -> T {
    machine::uninterrupted(|| access(&mut ledger.lock().unwrap_or_else(PoisonError::into_inner)))
}
