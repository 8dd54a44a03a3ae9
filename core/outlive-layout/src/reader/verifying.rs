//! A follower verifies each new snapshot in steps, so that its takeover need not.

use super::{Cursor, Reader};
use crate::bounds::VERIFY_STEP_BYTES;
use crate::checksum::Checksum;
use crate::{ReadError, SnapshotCheck, Source};

impl Reader {
    /// Whether `cursor` has no verdict yet on the newest snapshot, as of the last read of the head,
    /// or on the journal of a [restarted unit](Cursor::recheck_in).
    pub fn has_to_verify(&self, cursor: &Cursor) -> bool {
        if cursor.is_recheck_due() {
            return true;
        }
        let newest = self.newest_seal.as_ref().map(crate::Seal::order);
        newest.is_some() && newest != cursor.snapshot && newest != cursor.damaged_snapshot
    }

    /// Verifies at most one more mebibyte of the newest snapshot, in place if the source can
    /// compute checksums. After the last step `cursor` holds the verdict. A
    /// [recovery](Self::recover) from that cursor reads the snapshot only if it is damaged.
    /// The journal of a [restarted unit](Cursor::recheck_in) comes first.
    ///
    /// # Errors
    /// Errors of the source.
    pub fn verify_step<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &mut Cursor,
    ) -> Result<(), ReadError<S::Error>> {
        if cursor.is_recheck_due() {
            return self.recheck(source, cursor, VERIFY_STEP_BYTES.into());
        }
        let Some(seal) = self.newest_seal.as_ref().filter(|_| self.has_to_verify(cursor)) else {
            return Ok(());
        };
        let begun = self.check.take().filter(|check| check.seal() == seal);
        let mut check = begun.unwrap_or_else(|| SnapshotCheck::new(self.region, seal));
        let (offset, rest) = check.rest(self.geometry());
        let len = u32::try_from(rest).map_or(VERIFY_STEP_BYTES, |rest| rest.min(VERIFY_STEP_BYTES));
        let verdict = match sum(&mut self.map().over(source), offset, len) {
            Ok(piece) => {
                check.add(&piece, len);
                check.verifies()
            }
            Err(error) if S::is_unreadable(&error) => Some(false),
            Err(source) => {
                let len = len.into();
                return Err(ReadError::Source { offset, len, source });
            }
        };
        match verdict {
            None => self.check = Some(check),
            Some(true) => cursor.snapshot = Some(check.seal().order()),
            // The writer may have overwritten the slot meanwhile. Then this is not the newest
            // snapshot any more, and the verdict has no effect.
            Some(false) => cursor.damaged_snapshot = Some(check.seal().order()),
        }
        Ok(())
    }
}

fn sum<S: Source>(source: &mut S, offset: u64, len: u32) -> Result<Checksum, S::Error> {
    let mut checksum = Checksum::unseeded();
    if len > 0 && !source.sum(offset, len.into(), &mut checksum)? {
        source.read_summed(offset, &mut vec![0; len as usize], &mut checksum)?;
    }
    Ok(checksum)
}
