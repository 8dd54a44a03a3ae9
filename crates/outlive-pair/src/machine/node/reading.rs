//! Reads the region's sets into the state.

use std::io::BufRead;

use crate::deploy::check::Fingerprint;
use crate::replica::ReplicaError;
use crate::{Role, Service, batch};

use super::{Clock, Effect, Fed, Holds, Node, Transfer};

/// Result of reading sets into the state.
pub(crate) enum Reading {
    /// The state includes the last set.
    Whole,
    /// A snapshot is missing whose content is in no set. The region must be read again from its
    /// beginning.
    LacksSnapshot,
}

impl<S: Service> Node<S> {
    /// A backup begins to read. Any time may pass until the result arrives as an event.
    pub(crate) fn begin_read(&mut self, host: Clock) {
        self.following.read_began_ms = Some(host.mono_ms);
    }

    pub(super) fn fresh(&mut self, now: Clock, sets: &[Fed]) -> Vec<Effect> {
        let was_up_to_date = std::mem::replace(&mut self.following.is_up_to_date, sets.is_empty());
        if sets.is_empty() {
            self.following.found_end_ms = self.following.read_began_ms.unwrap_or(now.mono_ms);
            self.replica.basis.age();
        }
        if was_up_to_date {
            self.following.reread_for.clear();
        }
        let before_ms = self.replica.at_ms();
        match self.feed(sets) {
            Ok(Reading::Whole) if !sets.is_empty() && self.replica.replay().is_unjudged() => {
                vec![Effect::OpenBackup]
            }
            Ok(Reading::Whole) => {
                let (generation, at_ms) = (self.replica.generation(), self.replica.at_ms());
                // A check has no time, and may follow its requests by minutes.
                if was_up_to_date && at_ms > before_ms {
                    self.pair_clock
                        .observe(generation, at_ms, self.following.found_end_ms);
                }
                self.following.rereads_diverged &= !was_up_to_date || sets.is_empty();
                vec![]
            }
            Ok(Reading::LacksSnapshot) => vec![Effect::OpenBackup],
            Err(error) => self.stop(error.to_string(), vec![Effect::Abandon]),
        }
    }

    /// Replaces the state by everything that the region's owner has read.
    pub(super) fn load(&mut self, sets: &[Fed]) -> Result<(), ReplicaError> {
        self.forget()?;
        self.load_updates(sets, true).map(drop)
    }

    /// Begins a streamed load, after [`forget`](Self::forget), with a snapshot of so many `bytes`.
    pub(crate) fn load_snapshot(
        &mut self,
        snapshot: &mut dyn BufRead,
        bytes: u64,
        may_stream: bool,
    ) -> Result<(), ReplicaError> {
        self.replica.restore_from(snapshot, bytes, may_stream)?;
        self.part.holds = Some(Holds::Followed);
        self.following.is_behind_snapshot = true;
        self.note_restored(bytes);
        Ok(())
    }

    /// Continues a load with the next sets.
    pub(crate) fn load_updates(&mut self, sets: &[Fed], is_owner: bool) -> Result<Reading, ReplicaError> {
        self.following.is_up_to_date = false;
        if is_owner {
            // No other member writes, so a second read would find no other snapshot.
            self.following.reread_for = sets
                .iter()
                .filter_map(update)
                .filter_map(batch::began_anew)
                .collect();
        }
        self.feed(sets)
    }

    /// Returns to the state before the first request.
    pub(crate) fn forget(&mut self) -> Result<(), ReplicaError> {
        self.part.transfer = Transfer::None;
        self.following.is_behind_snapshot = false;
        self.following.unread_final = None;
        self.part.holds = None;
        self.replica.restore(None)
    }

    pub(super) fn feed(&mut self, sets: &[Fed]) -> Result<Reading, ReplicaError> {
        if self.part.transfer == Transfer::Reading && !sets.is_empty() {
            self.forget()?;
        }
        if !sets.is_empty() {
            self.part.holds = Some(Holds::Followed);
        }
        // A comparison costs a snapshot, so only the last fingerprint gets one. If that is blank,
        // the last real one does too.
        let fingerprint = |set: &Fed| Fingerprint::in_set(update(set)?);
        let is_real = |set: &Fed| fingerprint(set).is_some_and(|(_, it)| it != Fingerprint::Blank);
        let compared = [
            sets.iter().rposition(is_real),
            sets.iter().rposition(|set| fingerprint(set).is_some()),
        ];
        for (index, set) in sets.iter().enumerate() {
            match set {
                Fed::Snapshot(bytes) => {
                    self.replica.restore(Some(bytes))?;
                    self.note_restored(bytes.len() as u64);
                }
                Fed::Update(bytes) => {
                    if let Some(generation) = self.apply_update(bytes)? {
                        // Read again only once per generation. If the snapshot is still missing,
                        // the region's owners have accepted its loss.
                        self.following.reread_for.push(generation);
                        return Ok(Reading::LacksSnapshot);
                    }
                }
                Fed::Clear => self.replica.restore(None)?,
            }
            self.following.is_behind_snapshot = matches!(set, Fed::Snapshot(_));
            self.following.unread_final.take_if(|_| update(set).is_none());
            if let Some((writer, fingerprint)) = fingerprint(set).filter(|_| compared.contains(&Some(index)))
            {
                self.replica.compare_state(writer, fingerprint, self.served);
            }
        }
        Ok(Reading::Whole)
    }

    fn note_restored(&mut self, snapshot_bytes: u64) {
        self.state_bytes = snapshot_bytes;
        if self.role == Role::Backup && self.replica.basis.is_outdated {
            // Try now the snapshot that a takeover would begin with.
            self.snapshot_failure = self.replica.write_out().err().map(|error| error.to_string());
        }
    }

    /// Returns the generation whose snapshot must be read now, if any.
    fn apply_update(&mut self, set: &[u8]) -> Result<Option<u64>, ReplicaError> {
        let lacks = |generation: &u64| {
            !self.following.is_behind_snapshot && !self.following.reread_for.contains(generation)
        };
        let anew = batch::began_anew(set).filter(lacks);
        if anew.is_some_and(|generation| generation & batch::FINAL == 0) {
            return Ok(anew);
        }
        self.replica.apply_set(set)?;
        if self.replica.has_successor_of(self.generation) {
            // If the region is closed again, that successor has handed it back.
            self.yielding_until_ms = 0;
        }
        // A final snapshot waits until it is clear which member takes over.
        self.following.unread_final = anew.or(self.following.unread_final);
        let has_successor = anew.is_none() && self.replica.would_be_unclean();
        Ok(self.following.unread_final.filter(|_| has_successor))
    }
}

fn update(set: &Fed) -> Option<&[u8]> {
    match set {
        Fed::Update(bytes) => Some(bytes),
        Fed::Snapshot(_) | Fed::Clear => None,
    }
}
