//! Reads a shard that a manifest names.

use super::member::label;
use super::{Group, Shard};
use crate::{Backup, Error, Result};

/// A shard that is open for reading.
pub struct StoredShard {
    backup: Backup,
    sequence: u64,
    bytes: u64,
}

impl Group {
    /// Opens a shard of a [manifest](Self::manifest).
    ///
    /// # Errors
    /// [`Error::NoSuchSet`] if it was overwritten; [`Error::NoSuchRegion`]; [`Error::Unreachable`].
    pub fn open(&self, shard: &Shard) -> Result<StoredShard> {
        let (name, region, sequence) = (&self.name, &shard.region, shard.sequence);
        let needed = || format!("{region} (group {name} needs it: restore a backup of {name})");
        let mut backup = self.session.backup(region).map_err(|error| match error {
            Error::NoSuchRegion { .. } => Error::NoSuchRegion { region: needed() },
            error => error,
        })?;
        // A region that was replaced may have another snapshot with this sequence. A damaged label
        // is empty, and says nothing.
        let labels = [label(shard.coordinator), String::new()];
        let mut kept = backup.snapshots()?.into_iter();
        match kept.find(|kept| kept.sequence == sequence && labels.contains(&kept.label)) {
            Some(found) => Ok(StoredShard {
                backup,
                sequence,
                bytes: found.bytes,
            }),
            None => Err(Error::NoSuchSet {
                region: needed(),
                sequence,
            }),
        }
    }
}

impl StoredShard {
    /// The sequence of its snapshot.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Its length.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Fills the buffers, one after the other, with its bytes from `offset` on.
    ///
    /// # Errors
    /// As for [`Backup::load_into`].
    pub fn read<'a>(
        &mut self,
        mut offset: u64,
        buffers: impl IntoIterator<Item = &'a mut [u8]>,
    ) -> Result<()> {
        let placed = buffers.into_iter().map(|buffer| {
            let start = offset;
            offset = offset.saturating_add(buffer.len() as u64);
            (start, buffer)
        });
        self.backup.load_into(self.sequence, placed)
    }

    /// All its bytes.
    ///
    /// # Errors
    /// As for [`Backup::load_into`].
    pub fn read_all(&mut self) -> Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.bytes).unwrap_or(usize::MAX)];
        self.read(0, [&mut bytes[..]])?;
        Ok(bytes)
    }
}
