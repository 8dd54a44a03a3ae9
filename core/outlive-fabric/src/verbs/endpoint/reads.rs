//! Long reads, whose bytes the adapter puts straight into the caller's memory.

use std::io;

use super::{MAX_OP_BYTES, VerbsEndpoint};
use crate::access::check_access;
use crate::endpoint::read_by_posting;
use crate::verbs::lending::{COPIED_BYTES, SEGMENT_BYTES};
use crate::verbs::sys::pinned::Pinned;
use crate::{Endpoint, FabricError, Refusal, RemoteKey};

/// Reads into borrowed memory. After an error or a panic, dropping it stops the adapter.
struct Reading<'a>(&'a mut VerbsEndpoint);

impl VerbsEndpoint {
    /// See [`Endpoint::read`].
    pub(super) fn read_in_place(
        &mut self,
        (key, mut offset): (RemoteKey, u64),
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> Result<Result<(), Refusal>, FabricError> {
        self.check_alive()?;
        let is_worth_it = into.len() > COPIED_BYTES && self.outstanding() == 0;
        let Some(pinner) = self.pinner.as_ref().filter(|_| is_worth_it).cloned() else {
            return read_by_posting(self, (key, offset), into, arrived);
        };
        let (access, len) = (self.access(key), into.len() as u64);
        if let Err(refusal) =
            access.and_then(|access| check_access(access.rights, false, offset, len, access.len))
        {
            return Ok(Err(refusal));
        }
        let segments = into.chunks_mut(SEGMENT_BYTES).map(|segment| {
            let start = segment.as_mut_ptr().expose_provenance();
            (pinner.pin(start..start + segment.len(), true).ok(), segment)
        });
        let mut segments = segments.peekable();
        while let Some((pinned, segment)) = segments.next() {
            if let Some(pinned) = &pinned {
                let mut reading = Reading(self);
                reading.post((key, offset), pinned, segment.len())?;
                // Registers the next segment while this one travels.
                segments.peek();
                reading.finish()?;
                arrived(segment);
            } else if let Err(refusal) = read_by_posting(self, (key, offset), segment, arrived)? {
                return Ok(Err(refusal));
            }
            offset += segment.len() as u64;
        }
        Ok(Ok(()))
    }
}

impl Reading<'_> {
    /// Posts several reads, so that their completions show that the target is alive.
    fn post(
        &mut self,
        (key, offset): (RemoteKey, u64),
        into: &Pinned,
        len: usize,
    ) -> Result<(), FabricError> {
        let most = MAX_OP_BYTES as usize;
        for at in (0..len).step_by(most) {
            self.0
                .read_range(key, offset + at as u64, into.local(at, most.min(len - at)))?;
        }
        self.0.submit()
    }

    fn finish(self) -> Result<(), FabricError> {
        while self.is_in_flight() {
            self.0.exchange()?;
        }
        Ok(())
    }

    fn is_in_flight(&self) -> bool {
        self.0.ended < self.0.last_read
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        if self.is_in_flight() {
            self.0.halt(&io::Error::other("a read was given up"));
        }
    }
}
