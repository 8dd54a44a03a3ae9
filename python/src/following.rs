//! Follows a name, whichever region has it and whatever its unit has lost.

use outlive::{Backup, Error, LoadOptions, Result, Session, SetKind};

use crate::set::Set;

/// A backup, and what its caller has got from it.
pub(crate) struct Following {
    pub(crate) backup: Backup,
    name: String,
    size: u64,
    /// A standby stays with its region and its state, which a takeover compares.
    is_standby: bool,
    /// The unit's incarnation that is known to hold `last`.
    incarnation: u64,
    /// The last set that the caller has got.
    last: Option<Mark>,
    /// The backup's cursor says nothing about what the caller has.
    is_astray: bool,
}

/// What tells a set from one with the same sequence in another history.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Mark {
    kind: SetKind,
    generation: u64,
    sequence: u64,
    unix_ms: u64,
}

impl Following {
    pub(crate) fn new(backup: Backup, name: &str, is_standby: bool) -> Self {
        Self {
            name: name.to_owned(),
            size: backup.region().size,
            is_standby,
            incarnation: backup.incarnation(),
            last: None,
            is_astray: false,
            backup,
        }
    }

    /// At least all sets that were there at the call. A faster writer cannot keep the call going:
    /// it ends after as many bytes as the region has.
    pub(crate) fn read_all_new(&mut self, session: &Session) -> Result<Vec<Set>> {
        let (mut sets, mut more) = self.read_batch(session)?;
        let bytes = |sets: &[Set]| sets.iter().map(|set| set.len() as u64).sum::<u64>();
        let mut read = bytes(&sets);
        while more && read < self.size {
            // What was read must be returned. An error that lasts ends the next call.
            let Ok((next, has_more)) = self.read_batch(session) else {
                break;
            };
            (read, more) = (read + bytes(&next), has_more && !next.is_empty());
            sets.extend(next);
        }
        Ok(sets)
    }

    /// Some of the new sets, and whether more are ready.
    pub(crate) fn read_batch(&mut self, session: &Session) -> Result<(Vec<Set>, bool)> {
        if self.is_astray || !self.is_standby && self.backup.has_lost_name() {
            return self.begin_again(session);
        }
        let fresh = match self.backup.read_new() {
            Err(Error::NoSuchRegion { .. }) if !self.is_standby => return self.begin_again(session),
            fresh => fresh?,
        };
        let incarnation = self.backup.incarnation();
        if incarnation != self.incarnation && !self.is_standby && !begins_whole(&fresh.sets) {
            // A unit that has lost sets, or serves an older medium, looks like an idle one.
            self.is_astray = true;
            if !self.has_last()? {
                return self.begin_again(session);
            }
            self.is_astray = false;
        }
        self.incarnation = incarnation;
        Ok((self.hand_out(fresh.sets), fresh.more))
    }

    /// Reads the region that has the name now, from its beginning.
    fn begin_again(&mut self, session: &Session) -> Result<(Vec<Set>, bool)> {
        let mut backup = session.backup(&self.name)?;
        let fresh = backup.read_new()?;
        *self = Self::new(backup, &self.name, false);
        // The caller may have a state from `load`, too.
        let clear = (!begins_whole(&fresh.sets)).then(Set::clear);
        let sets = clear.into_iter().chain(self.hand_out(fresh.sets));
        Ok((sets.collect(), fresh.more))
    }

    fn hand_out(&mut self, sets: Vec<outlive::Set>) -> Vec<Set> {
        self.last = sets.last().map(Mark::of).or(self.last);
        sets.into_iter().map(Set::from).collect()
    }

    /// Whether the region holds the last set that the caller has got.
    fn has_last(&mut self) -> Result<bool> {
        let Some(last) = self.last else {
            return Ok(true);
        };
        if last.kind == SetKind::Snapshot {
            let wanted = (last.generation, last.sequence, last.unix_ms);
            let mut kept = self.backup.snapshots()?.into_iter();
            return Ok(kept.any(|kept| (kept.generation, kept.sequence, kept.unix_ms) == wanted));
        }
        let options = LoadOptions {
            sequence: Some(last.sequence),
            ..LoadOptions::default()
        };
        match self.backup.load(&options) {
            Err(Error::NoSuchSet { .. }) => Ok(false),
            found => Ok(found?.iter().any(|set| Mark::of(set) == last)),
        }
    }
}

impl Mark {
    fn of(set: &outlive::Set) -> Self {
        Self {
            kind: set.kind,
            generation: set.generation,
            sequence: set.sequence,
            unix_ms: set.unix_ms,
        }
    }
}

/// Whether these sets replace all that the caller has.
fn begins_whole(sets: &[outlive::Set]) -> bool {
    sets.first().is_some_and(|set| set.kind != SetKind::Update)
}
