//! A backup that follows the whole site into a store in memory.

use std::error::Error;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use object_store::memory::InMemory;
use outlive::Session;
use outlive::status::RegionView;
use outlive_backup::{Contents, Describer, Plan, Restore, Scope, Store};

use super::heap::{self, HEAP, HeapProcesses, Ledger};
use crate::machine::{self, Process};
use crate::world::actor::Actor;
use crate::world::judge::violation;
use crate::world::networks::Networks;
use crate::world::pair::connect;

const RESTORED: &str = "restored";
/// A backup's times are whole milliseconds.
const TICK: Duration = Duration::from_millis(1);

pub(super) struct StoredBackup {
    objects: Arc<InMemory>,
    stop: Arc<AtomicBool>,
    process: Process,
}

/// A time, and the commits that the heap may have had then.
pub(super) struct Moment {
    unix_ms: u64,
    commits: RangeInclusive<usize>,
}

impl Moment {
    pub(super) fn now(heap: &HeapProcesses) -> Self {
        let acknowledged = heap.ledger(Ledger::last_acknowledged);
        std::thread::sleep(TICK);
        let unix_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        std::thread::sleep(TICK);
        Self {
            unix_ms: unix_ms.try_into().expect("the time fits"),
            commits: acknowledged..=heap.ledger(|ledger| ledger.begun),
        }
    }
}

impl StoredBackup {
    /// Starts the backup on the clients' host.
    pub(super) fn start(networks: Arc<Networks>) -> Self {
        let (objects, stop) = (Arc::new(InMemory::new()), Arc::default());
        let store = open(&objects, Arc::clone(&stop));
        let process = machine::start("backup", move || {
            if let Err(error) = follow(&connect(&networks, Actor::Clients), &store) {
                violation("backup-fails", error.to_string());
            }
        });
        Self {
            objects,
            stop,
            process,
        }
    }

    pub(super) fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
        machine::wait(self.process);
    }

    /// Verifies the stopped backup, and restores each of these moments.
    pub(super) fn check(&self, session: &Session, moments: &[Moment]) -> Result<(), Box<dyn Error>> {
        let contents = Contents::read(&open(&self.objects, Arc::default()))?;
        contents.verify_descriptions()?;
        for catalog in contents.catalogs() {
            let damaged = outlive_backup::verify(&catalog, &|_| ())?.damaged;
            if !damaged.is_empty() {
                violation("backup-damaged", format!("{damaged:?}"));
            }
        }
        let catalog = contents.region(HEAP)?;
        for Moment { unix_ms, commits } in moments {
            Restore::at(&catalog, Some(*unix_ms))?.to_regions(session, RESTORED, |spec| spec, &|_| ())?;
            let (heap, number) = heap::own(session, RESTORED)?;
            if !commits.contains(&number) {
                violation(
                    "restore-differs",
                    format!("it has commit {number} instead of {commits:?}"),
                );
            }
            heap.close()?;
            session.delete(RESTORED)?;
        }
        Ok(())
    }
}

fn follow(session: &Session, store: &Store) -> outlive_backup::Result<()> {
    let describer = Describer::new(session, store)?;
    let describe = |regions: &[RegionView]| describer.site(regions);
    let tell = |name: &str, event| machine::trace(|| format!("{name}: {event:?}"));
    Plan::new(session, Scope::Site(&describe), store, &tell)
        .follow(|| None)
        .map(drop)
}

fn open(objects: &Arc<InMemory>, stop: Arc<AtomicBool>) -> Store {
    Store::over(Arc::<InMemory>::clone(objects), Duration::ZERO, stop).expect("the machine has threads")
}
