//! Transfers the catalog's bytes: posts what the layout planned, and waits for the completions.

use std::io::IoSlice;
use std::time::{Duration, Instant};

use outlive_fabric::{
    Completion, Endpoint, ExposedPart, FabricError, Outcome, Refusal, RemoteKey, Unpersisted,
};
use outlive_layout::heartbeat::FLOOR_OFFSET;
use outlive_layout::{HeaderWrite, SealedSnapshot, SetPlan, SnapshotPlan, Source, bugs};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use thiserror::Error;

use crate::limits;

/// Maximum bytes of one operation, if the endpoint does not allow less.
const PIECE_BYTES: usize = 1 << 20;

/// The catalog's data connection, used only by the catalog's thread. After a failed write or a lost
/// connection, the outcome of operations in flight is unknown. The catalog is then recovered over a
/// new connection.
pub(crate) struct Driver {
    endpoint: Box<dyn Endpoint>,
    key: RemoteKey,
    len: u64,
    unpersisted: Unpersisted,
    completions: Vec<Completion>,
}

/// Why a transfer of catalog bytes failed.
#[derive(Debug, Error)]
pub(crate) enum DriveError {
    #[error("the connection to the catalog failed")]
    Fabric(#[from] FabricError),
    #[error("the unit refused an operation on the catalog: {0}")]
    Refused(Refusal),
    #[error("no progress on the catalog for {} s", limits::CATALOG_OP.as_secs())]
    TimedOut,
    #[error("the connection does not give access to the catalog")]
    NoAccess,
    #[error("a read of the catalog returned {got} bytes instead of {expected}")]
    Short { expected: usize, got: usize },
}

impl DriveError {
    /// The error for callers if the write failed because the disk below the unit's medium is full.
    pub(crate) fn full_disk(&self) -> Option<ControlError> {
        match self {
            Self::Refused(Refusal::DiskFull(why)) => Some(ControlError::new(ErrorCode::DiskFull, why)),
            _ => None,
        }
    }
}

impl Driver {
    /// Drives the catalog over `endpoint`.
    pub(crate) fn new(endpoint: Box<dyn Endpoint>) -> Result<Self, DriveError> {
        let data = endpoint
            .session()
            .access
            .iter()
            .find(|access| access.part == ExposedPart::Data);
        let data = data
            .filter(|access| access.rights.allows_write())
            .ok_or(DriveError::NoAccess)?;
        let (key, len) = (data.key, data.len);
        Ok(Self {
            endpoint,
            key,
            len,
            unpersisted: Unpersisted::all(len),
            completions: Vec::new(),
        })
    }

    /// Bytes of the catalog region.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Posts a set. The next [`commit`](Self::commit) makes it durable.
    pub(crate) fn post_set(&mut self, plan: &SetPlan, payload: &[u8]) -> Result<(), DriveError> {
        if let Some(HeaderWrite { offset, header }) = &plan.wrap {
            self.post(*offset, &[header])?;
        }
        self.post(plan.offset, &[&plan.header, payload])
    }

    /// Makes everything posted durable at the strongest level that the medium offers, and waits for
    /// that.
    pub(crate) fn commit(&mut self) -> Result<(), DriveError> {
        if bugs::is_made("catalog-reply-before-persist") {
            while self.endpoint.outstanding() > 0 {
                self.collect()?;
            }
            return self.check_completions();
        }
        if self.endpoint.session().persist.is_some() {
            let range = self.unpersisted.take();
            self.endpoint
                .post_persist(self.key, range.start, range.end - range.start)?;
        }
        while self.endpoint.outstanding() > 0 {
            self.collect()?;
        }
        self.check_completions()
    }

    /// Posts the floor record without waiting for it. With this record, recovery can tell damage to
    /// the last committed sets from sets that never existed. The next [`commit`](Self::commit)
    /// awaits its completion.
    pub(crate) fn tell_floor(&mut self, record: &[u8]) -> Result<(), DriveError> {
        let unpersisted = self.unpersisted.clone();
        self.post(FLOOR_OFFSET, &[record])?;
        // Keep the record out of the next range to persist: it lies far from the sets and would
        // widen it.
        self.unpersisted = unpersisted;
        Ok(self.endpoint.flush()?)
    }

    /// Like [`tell_floor`](Self::tell_floor), but waits until the record is durable.
    pub(crate) fn write_floor(&mut self, record: &[u8]) -> Result<(), DriveError> {
        self.post(FLOOR_OFFSET, &[record])?;
        self.commit()
    }

    /// Writes a snapshot and publishes its seal, in the layout's three phases.
    pub(crate) fn write_snapshot(
        &mut self,
        plan: &SnapshotPlan,
        payload: &[u8],
    ) -> Result<SealedSnapshot, DriveError> {
        let (offset, bytes) = plan.invalidate();
        self.post(offset, &[&bytes])?;
        self.commit()?;
        let mut checksum = plan.checksum();
        let mut at = plan.payload_offset();
        for piece in payload.chunks(PIECE_BYTES) {
            checksum.update(piece);
            self.post(at, &[piece])?;
            at += piece.len() as u64;
        }
        self.commit()?;
        let sealed = plan.seal(&checksum);
        let (offset, bytes) = sealed.publish();
        self.post(offset, &[&bytes])?;
        self.commit()?;
        Ok(sealed)
    }

    /// Reads a snapshot back and compares it.
    pub(crate) fn verify_snapshot(&mut self, sealed: &SealedSnapshot) -> Result<bool, DriveError> {
        let (offset, published) = sealed.publish();
        let mut seal = vec![0; published.len()];
        self.read_at(offset, &mut seal)?;
        let (offset, len) = sealed.payload();
        let mut checksum = sealed.checksum();
        let mut piece = vec![0; PIECE_BYTES];
        let mut done = 0;
        while done < len {
            let step = usize::try_from(len - done)
                .unwrap_or(PIECE_BYTES)
                .min(PIECE_BYTES);
            self.read_at(offset + done, &mut piece[..step])?;
            checksum.update(&piece[..step]);
            done += step as u64;
        }
        Ok(sealed.verify(&seal, &checksum))
    }

    /// Removes the seal of a snapshot that does not read back as it was written. Otherwise the next
    /// manager would find a damaged catalog, although the previous snapshot and the journal hold
    /// everything.
    pub(crate) fn withdraw_snapshot(&mut self, sealed: &SealedSnapshot) -> Result<(), DriveError> {
        let (offset, bytes) = sealed.withdraw();
        self.post(offset, &[&bytes])?;
        self.commit()
    }

    /// Posts raw bytes.
    pub(crate) fn post(&mut self, offset: u64, parts: &[&[u8]]) -> Result<(), DriveError> {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        self.unpersisted.wrote(offset, total as u64);
        if total <= self.max_op() {
            let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
            self.endpoint.post_write(self.key, offset, &slices)?;
            return Ok(());
        }
        let whole = parts.concat();
        let mut at = offset;
        for piece in whole.chunks(self.max_op()) {
            self.endpoint.post_write(self.key, at, &[IoSlice::new(piece)])?;
            at += piece.len() as u64;
        }
        Ok(())
    }

    fn max_op(&self) -> usize {
        usize::try_from(self.endpoint.max_op_bytes())
            .unwrap_or(PIECE_BYTES)
            .clamp(1, PIECE_BYTES)
    }

    /// Waits for at least one completion.
    fn collect(&mut self) -> Result<(), DriveError> {
        let begun = Instant::now();
        while self.endpoint.wait(&mut self.completions, limits::CATALOG_OP)? == 0 {
            if begun.elapsed() >= limits::CATALOG_OP {
                return Err(DriveError::TimedOut);
            }
        }
        Ok(())
    }

    fn check_completions(&mut self) -> Result<(), DriveError> {
        self.completions
            .drain(..)
            .try_for_each(|completion| match completion.result {
                Ok(_) => Ok(()),
                Err(refusal) => Err(DriveError::Refused(refusal)),
            })
    }
}

impl Source for Driver {
    type Error = DriveError;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), DriveError> {
        let mut at = offset;
        for piece in into.chunks_mut(self.max_op()) {
            // At most PIECE_BYTES, which fits.
            let len = u32::try_from(piece.len()).unwrap_or(u32::MAX);
            self.endpoint.post_read(self.key, at, len)?;
            while self.endpoint.outstanding() > 0 {
                self.collect()?;
            }
            let outcome = self
                .completions
                .drain(..)
                .next_back()
                .map(|completion| completion.result);
            let bytes = match outcome {
                Some(Ok(Outcome::Read(bytes))) => bytes,
                Some(Err(refusal)) => return Err(DriveError::Refused(refusal)),
                _ => {
                    return Err(DriveError::Short {
                        expected: piece.len(),
                        got: 0,
                    });
                }
            };
            if bytes.len() != piece.len() {
                return Err(DriveError::Short {
                    expected: piece.len(),
                    got: bytes.len(),
                });
            }
            piece.copy_from_slice(&bytes);
            at += len as u64;
        }
        Ok(())
    }

    fn is_unreadable(error: &DriveError) -> bool {
        matches!(error, DriveError::Refused(Refusal::Unreadable(_)))
    }

    fn pause(&mut self, time: Duration) {
        std::thread::sleep(time);
    }
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver")
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}
