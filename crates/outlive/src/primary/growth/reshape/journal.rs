//! Reads the journal after the newest snapshot in batches, so that it may be larger than memory.

use outlive_layout::{Cursor, Fresh, ReadError, Reader, SetHeader, SetKind, Source};

use crate::{Backup, DirectRead, Error, Set};

/// Bytes of the journal in one read.
const BATCH_BYTES: u64 = 4 << 20;

impl Backup {
    /// Passes each update and clear after the newest snapshot to `visit`. Does not move the cursor.
    ///
    /// # Errors
    /// [`Error::Overwritten`] if an owner reuses that part of the journal meanwhile.
    #[doc(hidden)]
    pub fn walk_journal<E: From<Error>>(
        &mut self,
        mut visit: impl FnMut(Set) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut cursor = None;
        loop {
            let (Fresh::Sets { more, .. }, sets, next) = self.read_directly(Batch(cursor))? else {
                let region = self.region().name;
                return Err(Error::Overwritten { region, tries: 1 }.into());
            };
            sets.into_iter().try_for_each(&mut visit)?;
            if !more {
                return Ok(());
            }
            cursor = Some(next);
        }
    }
}

/// Reads from a cursor, or else from the newest snapshot.
struct Batch(Option<Cursor>);

impl DirectRead for Batch {
    type Found = (Fresh, Vec<Set>, Cursor);

    fn read<S: Source>(
        &mut self,
        reader: &mut Reader,
        source: &mut S,
    ) -> Result<Self::Found, ReadError<S::Error>> {
        let mut cursor = match &self.0 {
            Some(cursor) => cursor.clone(),
            None => Cursor::behind(reader.newest_seal(source)?.as_ref()),
        };
        let mut sets = Vec::new();
        let is_wanted = |kind| matches!(kind, SetKind::Update | SetKind::Clear);
        let keep = |header: &SetHeader, payload: &[u8]| sets.push(Set::of(header, payload.to_vec()));
        let fresh = reader.follow_some(source, &mut cursor, BATCH_BYTES, is_wanted, keep)?;
        Ok((fresh, sets, cursor))
    }
}
