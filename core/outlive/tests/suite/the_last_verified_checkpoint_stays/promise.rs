//! What was written, what was promised about it and when, and whether the unit keeps the promise.

use std::collections::BTreeMap;

use outlive::reading::{Finding, Sets};
use outlive::{Error, LoadOptions, Session, Set, SetKind};

use super::REGION;

/// Generation and sequence, which order the sets.
pub(crate) type Order = (u64, u64);

/// A promise to a client that must hold from then on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Promise {
    /// The newest snapshot whose save was acknowledged: committed, read back and verified.
    pub(crate) verified: Option<Order>,
}

/// Everything that any owner has written to the region.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) snapshots: BTreeMap<Order, Vec<u8>>,
    pub(crate) updates: BTreeMap<Order, Vec<u8>>,
    /// Acknowledged journal sets, with the number of events on the medium at that time.
    pub(crate) committed: BTreeMap<Order, usize>,
    /// Snapshots that the device stored with other bytes, before they were verified.
    pub(crate) spoilt: Vec<Order>,
}

/// The result of reading the region.
pub(crate) struct Found {
    pub(crate) checkpoint: Option<Order>,
    /// A damaged snapshot that was never verified hides the sets before it, until an owner accepts
    /// the loss.
    pub(crate) hidden: bool,
}

impl Written {
    /// Reads the region as its users do, and compares the result with the promise.
    pub(crate) fn check(&self, session: &Session, promise: &Promise) -> Result<Found, String> {
        let text = |what: &str| {
            let what = what.to_owned();
            move |error: Error| format!("{what}: {error}")
        };
        let mut backup = session.backup(REGION).map_err(text("opening for reading"))?;
        let current = match backup.read_all() {
            Err(Error::Corrupt { sequence, .. }) if self.is_spoilt(sequence) => {
                return self.hidden(session, promise);
            }
            read => read.map_err(text("reading"))?,
        };
        self.as_written(&current)?;
        let log = backup.log().map_err(text("the log"))?;
        if let Some(bad) = log
            .iter()
            .find(|set| matches!(set.finding, Finding::Corrupt { .. }))
        {
            return Err(format!("{bad:?} is called corrupt, and nothing damaged it"));
        }
        let marks = log.iter().filter(|set| set.kind == SetKind::Clear);
        let clears: Vec<Order> = marks.map(|set| (set.generation, set.sequence)).collect();
        let cleared = clears.last().copied().unwrap_or_default();
        let kept = match current.snapshot.as_ref().map(order) {
            // Load it by name, as `load --cleared` does.
            None if !clears.is_empty() => {
                let options = LoadOptions {
                    cleared: true,
                    ..LoadOptions::default()
                };
                let sets = backup.load(&options).map_err(text("loading what was cleared"))?;
                self.as_written(&sets)?;
                sets
            }
            _ => current.clone(),
        };
        let checkpoint = kept.snapshot.as_ref().map(order);
        if checkpoint < promise.verified {
            return Err(format!(
                "the last verified checkpoint is {:?}, and {checkpoint:?} is loaded",
                promise.verified
            ));
        }
        self.nothing_missing(&current, cleared.max(checkpoint.unwrap_or_default()))?;
        Ok(Found {
            checkpoint,
            hidden: false,
        })
    }

    /// A damaged snapshot that was never verified is the newest. The verified one must be available
    /// by its sequence.
    fn hidden(&self, session: &Session, promise: &Promise) -> Result<Found, String> {
        if let Some((generation, sequence)) = promise.verified {
            let options = LoadOptions {
                sequence: Some(sequence),
                ..LoadOptions::default()
            };
            let loaded = session
                .backup(REGION)
                .and_then(|mut backup| backup.load(&options));
            let loaded = loaded.map_err(|error| format!("loading set {sequence} by name: {error}"))?;
            self.as_written(&loaded)?;
            if loaded.snapshot.as_ref().map(order) != Some((generation, sequence)) {
                return Err(format!("set {sequence} is not the snapshot that was verified"));
            }
        }
        Ok(Found {
            checkpoint: promise.verified,
            hidden: true,
        })
    }

    fn is_spoilt(&self, sequence: u64) -> bool {
        self.spoilt.iter().any(|(_, spoilt)| *spoilt == sequence)
    }

    /// Checks that every set has the bytes that were written.
    fn as_written(&self, sets: &Sets) -> Result<(), String> {
        for set in sets.iter() {
            let written = match set.kind {
                SetKind::Snapshot => self.snapshots.get(&order(set)),
                _ => self.updates.get(&order(set)),
            };
            if written != Some(&set.bytes) {
                return Err(format!("set {:?} is not what was written", order(set)));
            }
        }
        Ok(())
    }

    /// Checks that no acknowledged update after the checkpoint and the clear is missing.
    fn nothing_missing(&self, current: &Sets, behind: Order) -> Result<(), String> {
        let there: Vec<Order> = current.updates.iter().map(order).collect();
        let mut promised = self
            .committed
            .keys()
            .filter(|at| **at > behind && self.updates.contains_key(at));
        match promised.find(|at| !there.contains(at)) {
            None => Ok(()),
            Some(missing) => Err(format!(
                "{missing:?} was acknowledged and is missing from {there:?}"
            )),
        }
    }
}

pub(crate) fn order(set: &Set) -> Order {
    (set.generation, set.sequence)
}
