//! A replica frozen at one moment. It is written as a snapshot while later requests are carried
//! out.

use std::io::{self, Read, Take, Write};

use serde::Deserialize;

use crate::Frozen;
use crate::batch::{BatchError, Body, Bounds};
use crate::deploy::trial::Spare;
use crate::replies::{FrozenReplies, SavedSession};
use crate::tenure::Tenure;

/// Version of the snapshot encoding.
pub(crate) const VERSION: u8 = 1;
/// The same encoding, if the last primary takes leases. A build that would not wait for their end
/// refuses it.
const VERSION_WITH_LEASES: u8 = 2;

/// A measurement asks after so many bytes whether it is still wanted. Otherwise each handover could
/// leave a thread behind that holds a frozen state.
const MEASURE_STEP_BYTES: u64 = 1 << 20;

/// The part before the service's own state: journalled time, last primary, bounds and replies.
type Head = (u64, Tenure, Bounds, FrozenReplies);

/// A frozen replica. It is written as the version, the head, the length of the service's snapshot,
/// and that snapshot.
#[derive(Debug)]
pub struct FrozenReplica {
    head: Head,
    /// The frozen state, or the snapshot of a service that cannot be frozen.
    service: Result<Frozen, Vec<u8>>,
    /// It must load the service's snapshot before that is written.
    spare: Option<Spare>,
    /// The state is too large for a copy of its snapshot.
    pub(crate) is_large: bool,
}

impl FrozenReplica {
    pub(crate) fn new(head: Head, service: Result<Frozen, Vec<u8>>, spare: Option<Spare>) -> Self {
        Self {
            head,
            service,
            spare,
            is_large: false,
        }
    }

    /// Measures the snapshot by writing the whole state once without keeping the bytes. With a
    /// spare, it keeps them and tries them there. A large state is written to the spare once more.
    ///
    /// # Errors
    /// Errors of the service itself. Counting its bytes cannot fail.
    pub fn measure(self) -> io::Result<Measured> {
        self.measure_while(&|| true)
    }

    /// As [`measure`](Self::measure), but stops counting once the snapshot is no longer wanted.
    pub(crate) fn measure_while(mut self, is_wanted: &dyn Fn() -> bool) -> io::Result<Measured> {
        if let Some(spare) = self.spare.take_if(|_| !(self.is_large && self.service.is_ok())) {
            let snapshot = match self.service {
                Ok(frozen) => {
                    let mut snapshot = Vec::new();
                    frozen.write_to(&mut snapshot)?;
                    snapshot
                }
                Err(snapshot) => snapshot,
            };
            spare.try_snapshot(&snapshot)?;
            self.service = Err(snapshot);
        }
        let service_bytes = match &self.service {
            Ok(frozen) => {
                let mut count = Count { bytes: 0, is_wanted };
                frozen.write_to(&mut count)?;
                count.bytes
            }
            Err(snapshot) => snapshot.len() as u64,
        };
        if let (Some(spare), Ok(frozen)) = (self.spare, &mut self.service) {
            spare.try_stream(frozen, service_bytes)?;
        }
        let version = if self.head.1.is_leased {
            VERSION_WITH_LEASES
        } else {
            VERSION
        };
        let before = postcard::to_extend(&(&self.head, service_bytes), vec![version]);
        Ok(Measured {
            before: before.map_err(io::Error::other)?,
            service: self.service,
            service_bytes,
        })
    }

    /// The whole snapshot in memory.
    ///
    /// # Errors
    /// As for [`measure`](Self::measure).
    pub(crate) fn into_bytes(self) -> io::Result<Vec<u8>> {
        let measured = self.measure()?;
        let mut snapshot = Vec::with_capacity(usize::try_from(measured.len()).unwrap_or(0));
        measured.write_to(&mut snapshot)?;
        Ok(snapshot)
    }
}

/// The encoded form of a [`FrozenReplica`], with the service's snapshot or only its length.
#[derive(Deserialize)]
pub(crate) struct Saved<T> {
    pub(crate) at_ms: u64,
    pub(crate) tenure: Tenure,
    pub(crate) bounds: Bounds,
    pub(crate) sessions: Vec<SavedSession>,
    pub(crate) service: T,
}

impl Saved<u64> {
    /// Reads up to the service's snapshot, and limits the stream to that.
    pub(crate) fn read(snapshot: &mut Take<impl Read>) -> Result<Self, BatchError> {
        let mut version = [0];
        snapshot.read_exact(&mut version).map_err(|_| BatchError::Empty)?;
        let is_leased = has_leases(version[0])?;
        let (mut saved, _): (Self, _) =
            postcard::from_io((&mut *snapshot, &mut [])).map_err(BatchError::Malformed)?;
        if saved.service > snapshot.limit() {
            return Err(BatchError::Malformed(postcard::Error::DeserializeUnexpectedEnd));
        }
        snapshot.set_limit(saved.service);
        saved.tenure.is_leased = is_leased;
        Ok(saved)
    }
}

impl<'a> Saved<Body<'a>> {
    pub(crate) fn decode(snapshot: &'a [u8]) -> Result<Self, BatchError> {
        let (&version, rest) = snapshot.split_first().ok_or(BatchError::Empty)?;
        let is_leased = has_leases(version)?;
        let mut saved: Self = postcard::from_bytes(rest).map_err(BatchError::Malformed)?;
        saved.tenure.is_leased = is_leased;
        Ok(saved)
    }
}

fn has_leases(version: u8) -> Result<bool, BatchError> {
    match version {
        VERSION | VERSION_WITH_LEASES => Ok(version == VERSION_WITH_LEASES),
        other => Err(BatchError::Version(other)),
    }
}

/// A frozen replica whose length is known.
#[derive(Debug)]
pub struct Measured {
    before: Vec<u8>,
    service: Result<Frozen, Vec<u8>>,
    service_bytes: u64,
}

impl Measured {
    /// Length of the snapshot in bytes.
    pub fn len(&self) -> u64 {
        self.before.len() as u64 + self.service_bytes
    }

    /// Always `false`: a snapshot has at least its version.
    pub fn is_empty(&self) -> bool {
        false
    }

    /// Writes the snapshot.
    ///
    /// # Errors
    /// Errors of the writer, and an error if the service writes another length than it did when
    /// measured.
    pub fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.before)?;
        let frozen = match &self.service {
            Ok(frozen) => frozen,
            Err(snapshot) => return to.write_all(snapshot),
        };
        let mut counted = Counted { to, count: 0 };
        frozen.write_to(&mut counted)?;
        if counted.count == self.service_bytes {
            return Ok(());
        }
        let (count, measured) = (counted.count, self.service_bytes);
        let why = format!(
            "the service wrote {count} bytes of its frozen state, and {measured} when it was measured"
        );
        Err(io::Error::other(why))
    }
}

/// Counts bytes and discards them.
struct Count<'a> {
    bytes: u64,
    is_wanted: &'a dyn Fn() -> bool,
}

impl Write for Count<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let steps = self.bytes / MEASURE_STEP_BYTES;
        self.bytes += bytes.len() as u64;
        if self.bytes / MEASURE_STEP_BYTES > steps && !(self.is_wanted)() {
            return Err(io::Error::other("the save has ended"));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Counts bytes and passes them on.
struct Counted<'a> {
    to: &'a mut dyn Write,
    count: u64,
}

impl Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.to.write(bytes)?;
        self.count += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
