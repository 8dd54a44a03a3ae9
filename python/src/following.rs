//! Follows a name, whichever region has it and whatever its unit has lost.

use outlive::{Backup, Error, Result, Session, SetKind};

use crate::set::Set;

/// A backup, and what its caller has got from it.
pub(crate) struct Following {
    pub(crate) backup: Backup,
    name: String,
    size: u64,
    /// A standby stays with its region and its state, which a takeover compares.
    is_standby: bool,
}

impl Following {
    pub(crate) fn new(mut backup: Backup, name: &str, is_standby: bool) -> Self {
        if !is_standby {
            backup.follow_losses();
        }
        Self {
            name: name.to_owned(),
            size: backup.region().size,
            is_standby,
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
        if !self.is_standby && self.backup.has_lost_name() {
            return self.begin_again(session);
        }
        let fresh = match self.backup.read_new() {
            Err(Error::NoSuchRegion { .. }) if !self.is_standby => return self.begin_again(session),
            fresh => fresh?,
        };
        Ok((fresh.sets.into_iter().map(Set::from).collect(), fresh.more))
    }

    /// Reads the region that has the name now, from its beginning.
    fn begin_again(&mut self, session: &Session) -> Result<(Vec<Set>, bool)> {
        let mut backup = session.backup(&self.name)?;
        let fresh = backup.read_new()?;
        *self = Self::new(backup, &self.name, false);
        // The caller may have a state from `load`, too.
        let clear = (!begins_whole(&fresh.sets)).then(Set::clear);
        let sets = clear.into_iter().chain(fresh.sets.into_iter().map(Set::from));
        Ok((sets.collect(), fresh.more))
    }
}

/// Whether these sets replace all that the caller has.
fn begins_whole(sets: &[outlive::Set]) -> bool {
    sets.first().is_some_and(|set| set.kind != SetKind::Update)
}
