//! Creates and deletes regions beside the others. Changes that the manager has confirmed must be
//! permanent.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use outlive::status::RegionView;
use outlive::{Error, RegionSpec, Session};

use super::judge::violation;
use super::networks::Networks;
use crate::machine;

const BYTES: u64 = 8 << 10;
/// Only checkpoint regions can have copies.
const MIRRORED_BYTES: u64 = 64 << 10;
/// Most regions at a time, since the medium is small.
const MOST: usize = 12;

/// What is known about each region, by name.
#[derive(Default)]
pub(super) struct RegionChurn {
    regions: Mutex<BTreeMap<String, Known>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Known {
    /// The manager has confirmed that the region exists.
    There,
    /// The manager has confirmed that the region is deleted.
    Gone,
    /// A call is in progress, or its outcome is unknown.
    Open,
}

impl RegionChurn {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Known>> {
        self.regions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy of the current state.
    pub(super) fn copy(&self) -> Self {
        let regions = machine::uninterrupted(|| self.lock().clone());
        Self {
            regions: Mutex::new(regions),
        }
    }

    /// The medium was replaced by one from the time of this copy, and all actors that created
    /// regions have ended.
    pub(super) fn return_to(&self, copy: &Self) {
        machine::uninterrupted(|| *self.lock() = copy.lock().clone());
    }

    fn set(&self, name: &str, known: Known) {
        machine::uninterrupted(|| self.lock().insert(name.to_owned(), known));
    }

    /// Creates a region or deletes one.
    pub(super) fn change(&self, session: &Session, networks: &Networks) -> Result<(), Error> {
        if let Some(name) = self.choose() {
            session.delete(&name)?;
            self.set(&name, Known::Gone);
        } else {
            let name = format!("made-{}", machine::random());
            self.set(&name, Known::Open);
            let spec = match networks.copies() {
                1 => RegionSpec::raw(BYTES),
                copies => RegionSpec::checkpoint(MIRRORED_BYTES).copies(copies),
            };
            session.create(&name, &spec)?;
            self.set(&name, Known::There);
        }
        networks.judge.told();
        Ok(())
    }

    /// Chooses a region to delete, if there are enough. No other caller gets the same one.
    fn choose(&self) -> Option<String> {
        machine::uninterrupted(|| {
            let mut regions = self.lock();
            let there = regions.iter_mut().filter(|(_, known)| **known == Known::There);
            let mut there: Vec<_> = there.collect();
            if there.is_empty() || (there.len() < MOST && machine::below(3) > 0) {
                return None;
            }
            let chosen = usize::try_from(machine::below(there.len() as u64)).expect("few");
            let (name, known) = there.swap_remove(chosen);
            *known = Known::Open;
            Some(name.clone())
        })
    }

    /// Checks that all confirmed regions exist, and no deleted one does.
    pub(super) fn check(&self, found: &[RegionView]) {
        for (name, known) in self.lock().iter() {
            let is_there = found.iter().any(|region| region.name == *name);
            match (known, is_there) {
                (Known::There, false) => {
                    violation("region-lost", format!("{name} was made, and is not there"))
                }
                (Known::Gone, true) => violation(
                    "deleted-region-is-back",
                    format!("{name} was deleted, and is there"),
                ),
                _ => {}
            }
        }
    }
}
