//! One data connection to a region: an endpoint and its access rights.

use std::io::{ErrorKind, IoSlice};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::time::{Duration, Instant};

use outlive_fabric::{
    AccessInfo, Completion, Endpoint, ExposedPart, FabricError, OpId, Outcome, PersistMethod, Pulse, Refusal,
    Unpersisted,
};
use outlive_layout::heartbeat::{PAUSE_BIT, WORD_OFFSET};
use outlive_layout::survey::Patches;
use outlive_layout::{MetadataPage, ReadError};

use crate::mirror::{Footprint, InFlight, MirrorStatus, Trigger, ViewCheck};
use crate::status::RegionView;
use crate::{Error, Level};

mod ahead;
mod connect;
mod opening;
mod pieces;
mod source;

pub(crate) use ahead::{FirstReads, ReadAhead};
pub(crate) use connect::{Granted, connect, connect_over, dial};

/// Largest operation. Writes and snapshots are split into operations of this size: large enough
/// that the split has no measurable cost, small enough that heartbeats and journal sets get in
/// between.
pub(crate) const CHUNK_BYTES: u32 = 1 << 20;
/// Operations of one large write in flight at a time. They hide the round trip, and bound the
/// buffered bytes.
const CHUNKS_IN_FLIGHT: usize = 8;
/// How long a synchronous operation waits for its completion before the connection counts as lost.
/// If nothing arrives at all, the endpoint itself gives up within seconds. But a unit that reports
/// that it is busy may be flushing a whole region for a new owner, at a slow disk's pace.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(1800);
/// How often a metadata page is read before it counts as damaged. The unit may be writing it at
/// that moment.
const LOOKS_AT_METADATA: usize = 3;

/// How often a new owner checks whether its survey has ended.
const SURVEY_LOOK: Duration = Duration::from_millis(1);

/// Why an operation on a link failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    /// The connection is lost. Another one may work.
    #[error("the connection to the unit is lost")]
    Lost(#[source] FabricError),
    /// The unit refused the operation, or stopped the connection permanently.
    #[error("the unit refused")]
    Refused(#[source] Refusal),
}

impl From<FabricError> for LinkError {
    /// A fence is final, and so is every refusal, except that of a unit that shuts down: it may
    /// come back. Any other stop (a shutdown, a limit) may be over at the next attempt. So may a
    /// revocation: the manager is asked again, and says which right is missing.
    fn from(error: FabricError) -> Self {
        match error {
            error @ FabricError::Refused(Refusal::ShuttingDown) => Self::Lost(error),
            FabricError::Refused(refusal) => Self::Refused(refusal),
            FabricError::Stopped(refusal @ (Refusal::Fenced { .. } | Refusal::Media(_))) => {
                Self::Refused(refusal)
            }
            error => Self::Lost(error),
        }
    }
}

/// A connection bound to one region.
pub(crate) struct Link {
    pub(crate) endpoint: Box<dyn Endpoint>,
    /// A second descriptor of the connection. Threads can wait for it without the lock that guards
    /// the endpoint.
    readiness: Option<Arc<OwnedFd>>,
    pub(crate) data: AccessInfo,
    metadata: Option<AccessInfo>,
    /// The unit's address, for errors.
    pub(crate) address: String,
    pub(crate) region: RegionView,
    pub(crate) incarnation: u64,
    /// How the unit persists; `None` if it cannot.
    pub(crate) persist: Option<PersistMethod>,
    /// Whether the unit's medium keeps nothing beyond the unit's process.
    pub(crate) is_volatile: bool,
    /// The range that the next persist covers.
    pub(crate) unpersisted: Unpersisted,
    /// What a takeover over this connection reads first.
    pub(crate) first_reads: FirstReads,
    /// What was read already, until this owner begins to write.
    pub(crate) ahead: Option<Box<ReadAhead>>,
    /// The head as a new connection found it; see [`read_for_open`](Self::read_for_open).
    pub(crate) first_head: Option<Box<ReadAhead>>,
    /// For the owner of a mirrored region: the state of its mirrors.
    pub(crate) mirrors: Option<Arc<MirrorStatus>>,
    /// For the owner of a mirrored region: the last owner has seen the mirror that is read in sync,
    /// and its unit was not restarted since.
    pub(crate) is_vouched_for: bool,
    /// For a reader of a mirrored region: tells whether its mirror still is in sync.
    pub(crate) view_check: Option<ViewCheck>,
    /// The last read has shown the mirror's view unchanged; see [`read_pieces`](Self::read_pieces).
    has_confirmed_view: bool,
    /// Bytes from other mirrors, while a read that has met damage is repeated.
    pub(crate) patches: Patches,
    /// Set by a read that has succeeded, but may have missed a set because of damage.
    pub(crate) doubt: bool,
    /// For an owner whose driver does not have this link yet: the interval of the heartbeats that
    /// a wait for the unit sends. Zero: none.
    pub(crate) heartbeat: Duration,
}

impl Link {
    /// A link over an endpoint that has access to a region's data.
    pub(crate) fn over(
        endpoint: Box<dyn Endpoint>,
        region: RegionView,
        address: String,
        incarnation: u64,
        is_volatile: bool,
    ) -> std::result::Result<Self, LinkError> {
        let session = endpoint.session().clone();
        let part = |part| session.access.iter().find(|access| access.part == part).cloned();
        let data = part(ExposedPart::Data).ok_or_else(|| broken("no access to the region's data"))?;
        let readiness = endpoint
            .readiness()
            .and_then(|fd| fd.try_clone_to_owned().ok())
            .map(Arc::new);
        Ok(Self {
            endpoint,
            readiness,
            is_volatile,
            address,
            metadata: part(ExposedPart::Metadata),
            unpersisted: Unpersisted::all(data.len),
            data,
            region,
            incarnation,
            persist: session.persist,
            first_reads: FirstReads::default(),
            ahead: None,
            first_head: None,
            mirrors: None,
            is_vouched_for: false,
            view_check: None,
            has_confirmed_view: false,
            patches: Patches::default(),
            doubt: false,
            heartbeat: Duration::ZERO,
        })
    }

    pub(crate) fn len(&self) -> u64 {
        self.data.len
    }

    /// The region's identity, as the layout's type.
    pub(crate) fn layout_id(&self) -> outlive_layout::RegionId {
        outlive_layout::RegionId(self.data.region.0)
    }

    /// A descriptor that becomes readable when there is something to poll for.
    pub(crate) fn readiness(&self) -> Option<Arc<OwnedFd>> {
        self.readiness.clone()
    }

    /// Converts the failure to this crate's error. A lost connection becomes `Unreachable`, tried
    /// once.
    pub(crate) fn error(&self, error: LinkError) -> Error {
        match error {
            LinkError::Lost(error) if is_out_of_memory(&error) => Error::Limit {
                reason: "no memory for what is read: this process or its host has none left".to_owned(),
            },
            LinkError::Lost(error) => Error::Unreachable {
                what: "the unit",
                address: self.address.clone(),
                tried: Duration::ZERO,
                reason: describe(&error),
            },
            LinkError::Refused(refusal) => Error::from_refusal(&refusal, &self.region.name),
        }
    }

    /// Why a reader should leave this link for another one, if it should. A unit whose medium has
    /// failed stays connected and refuses everything, while another mirror may serve.
    pub(crate) fn reason_to_leave(&self, error: &LinkError) -> Option<String> {
        match error {
            LinkError::Lost(error) if !is_out_of_memory(error) => Some(describe(error)),
            LinkError::Refused(
                refusal @ (Refusal::Media(_) | Refusal::DiskFull(_) | Refusal::ShuttingDown),
            ) if self.view_check.is_some() => Some(refusal.to_string()),
            LinkError::Lost(_) | LinkError::Refused(_) => None,
        }
    }

    /// Like [`error`](Self::error), for an error of a layout reader.
    pub(crate) fn read_error(&self, error: ReadError<LinkError>) -> Error {
        match error {
            ReadError::Source { source, .. } => self.error(source),
            error => Error::from_read(error, &self.region.name),
        }
    }

    pub(crate) fn read_ahead_took(&self) -> Duration {
        self.ahead.as_ref().map_or(Duration::ZERO, |ahead| ahead.took)
    }

    /// Largest operation that this connection posts.
    pub(crate) fn chunk_bytes(&self) -> u32 {
        CHUNK_BYTES.min(self.endpoint.max_op_bytes())
    }

    /// Reads `into.len()` bytes at `offset` of the region's data. The link stays usable after a
    /// refusal.
    pub(crate) fn read(&mut self, offset: u64, into: &mut [u8]) -> std::result::Result<(), LinkError> {
        self.read_showing(offset, into, &mut |_| {})
    }

    /// Like [`read`](Self::read). Passes the bytes to `arrived`, in order, as they come in.
    fn read_showing(
        &mut self,
        offset: u64,
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> std::result::Result<(), LinkError> {
        let read = self.endpoint.read(self.data.key, offset, into, arrived)?;
        read.map_err(LinkError::Refused)
    }

    /// The unit's view of whether the region's writer is alive. `None` if the unit cannot tell.
    pub(crate) fn pulse(&mut self) -> std::result::Result<Option<Pulse>, LinkError> {
        Ok(self.endpoint.pulse(self.data.key)?)
    }

    /// What is wrong with the region's metadata page, if anything. Skipped if this link has no
    /// access to the page.
    pub(crate) fn check_metadata(&mut self) -> std::result::Result<Option<String>, LinkError> {
        if self.metadata.is_none() {
            return Ok(None);
        }
        match self.read_metadata() {
            Ok(_) => Ok(None),
            Err(LinkError::Refused(refusal)) if is_of_page(&refusal) => Ok(Some(refusal.to_string())),
            Err(error) => Err(error),
        }
    }

    /// Reads the region's metadata page. The unit rewrites the page when the region grows or
    /// changes its owner, so a page that does not verify is read again.
    pub(crate) fn read_metadata(&mut self) -> std::result::Result<MetadataPage, LinkError> {
        let mut page = self.look_at_metadata();
        for _ in 1..LOOKS_AT_METADATA {
            match &page {
                Err(LinkError::Refused(refusal)) if is_of_page(refusal) => page = self.look_at_metadata(),
                _ => break,
            }
        }
        page
    }

    fn look_at_metadata(&mut self) -> std::result::Result<MetadataPage, LinkError> {
        let missing = || LinkError::Refused(Refusal::Protocol("no access to the metadata page".into()));
        let access = self.metadata.clone().ok_or_else(missing)?;
        self.endpoint
            .post_read(access.key, 0, u32::try_from(access.len).unwrap_or(u32::MAX))?;
        let mut page = Vec::new();
        while self.endpoint.outstanding() > 0 {
            for completion in self.next_completions()? {
                page = expect_read(completion)?;
            }
        }
        MetadataPage::decode(&page)
            .map_err(|error| LinkError::Refused(Refusal::Protocol(format!("the metadata page: {error}"))))
    }

    /// Writes `bytes` at `offset` of the region's data and waits until they are placed.
    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) -> std::result::Result<(), LinkError> {
        let key = self.data.key;
        let mut at = offset;
        let mut refused = None;
        for chunk in bytes.chunks(self.chunk_bytes() as usize) {
            while self.endpoint.outstanding() >= CHUNKS_IN_FLIGHT {
                note_refusal(self.next_completions()?, &mut refused);
            }
            self.endpoint.post_write(key, at, &[IoSlice::new(chunk)])?;
            self.unpersisted.wrote(at, chunk.len() as u64);
            at += chunk.len() as u64;
        }
        self.drain(refused)
    }

    /// Makes all earlier writes persistent, on this link or by an earlier owner.
    pub(crate) fn persist(&mut self) -> std::result::Result<(), LinkError> {
        self.begin_persist()?;
        self.drain(None)
    }

    /// Sends a [`persist`](Self::persist). [`drain`](Self::drain) waits for it.
    pub(crate) fn begin_persist(&mut self) -> std::result::Result<(), LinkError> {
        self.post_persist()?;
        Ok(self.endpoint.flush()?)
    }

    /// Posts a [`persist`](Self::persist). The endpoint sends it with its next operations.
    pub(crate) fn post_persist(&mut self) -> std::result::Result<OpId, FabricError> {
        let range = self.unpersisted.take();
        self.endpoint
            .post_persist(self.data.key, range.start, range.end - range.start)
    }

    /// Waits until the unit has made the owner's name as durable as it can, and the existing sets
    /// if [it persists them](Granted::unit_persists). Until then the unit answers no persist, not
    /// even an empty one.
    pub(crate) fn await_owner_durable(&mut self) -> std::result::Result<(), LinkError> {
        if self.persist.is_some() {
            self.endpoint.post_persist(self.data.key, 0, 0)?;
            self.endpoint.flush()?;
        }
        self.drain(None)
    }

    /// For a new owner that has not written yet: surveys the mirrors, and returns the patches for
    /// the one that is read. [`own`](Self::own) writes them. There are none for a region on one
    /// unit.
    pub(crate) fn survey(&mut self, occasion: Trigger) -> std::result::Result<Patches, LinkError> {
        let Some(answer) = self.mirrors.as_ref().map(|mirrors| mirrors.checks.ask(occasion)) else {
            return Ok(Patches::default());
        };
        loop {
            self.endpoint.wait(&mut Vec::new(), SURVEY_LOOK)?;
            match answer.try_recv() {
                Ok(patches) => return Ok(patches),
                Err(TryRecvError::Empty) => {}
                // No data may be declared lost before that survey.
                Err(TryRecvError::Disconnected) => {
                    let why = std::io::Error::other("its mirrors could not be verified");
                    return Err(LinkError::Lost(FabricError::Lost(why)));
                }
            }
        }
    }

    /// Lets [`own`](Self::own) keep the mirrors that are in sync. Without this, all but the one
    /// that was read are resynced.
    pub(crate) fn keep_mirrors(&self, in_flight: impl FnOnce() -> InFlight) {
        if let Some(mirrors) = &self.mirrors {
            mirrors.set_in_flight(in_flight());
        }
    }

    /// Where an owner tells a resync what it writes.
    pub(crate) fn footprint(&self) -> Arc<Footprint> {
        self.mirrors
            .as_deref()
            .map(MirrorStatus::footprint)
            .unwrap_or_default()
    }

    /// Begins to write as the region's owner, whose commits have this level. Returns when no loss
    /// of power can undo its ownership. `unit_persists`: as in [`Granted`].
    pub(crate) fn own(&mut self, level: Level, unit_persists: bool) -> std::result::Result<(), LinkError> {
        if let Some(mirrors) = &self.mirrors {
            mirrors.set_commits_persist(level == Level::Persistent);
            // Only a change makes the mirrors take this owner, and a medium may allow no persist.
            if self.persist.is_none() {
                self.endpoint.post_write(self.data.key, 0, &[])?;
            }
        } else if !unit_persists {
            return Ok(());
        }
        self.await_owner_durable()
    }

    /// Like [`own`](Self::own), for a mirrored region, but leaves the work to the first write. That
    /// write follows the owner's first view without a pause, and completes when that is settled.
    pub(crate) fn own_with_first_write(&self, level: Level) {
        if let Some(mirrors) = &self.mirrors {
            mirrors.set_commits_persist(level == Level::Persistent);
        }
    }

    /// On how many units a committed set is.
    pub(crate) fn copies(&self) -> u32 {
        self.mirrors.as_ref().map_or(1, |mirrors| mirrors.copies())
    }

    /// Whether the connection must be driven without operations: to resync a mirror, or to settle a
    /// view.
    pub(crate) fn is_busy(&self) -> bool {
        self.mirrors.as_ref().is_some_and(|mirrors| mirrors.is_busy())
    }

    /// Writes a few small pieces, makes them persistent if `persist` is set, and waits once for all
    /// of it.
    pub(crate) fn commit(
        &mut self,
        pieces: &[(u64, &[u8])],
        persist: bool,
    ) -> std::result::Result<(), LinkError> {
        for (offset, bytes) in pieces {
            self.endpoint
                .post_write(self.data.key, *offset, &[IoSlice::new(bytes)])?;
            self.unpersisted.wrote(*offset, bytes.len() as u64);
        }
        if persist {
            self.begin_persist()?;
        }
        self.drain(None)
    }

    /// Like [`persist`](Self::persist), but does nothing if the unit's medium cannot persist.
    pub(crate) fn persist_if_possible(&mut self) -> std::result::Result<(), LinkError> {
        self.persist.map_or(Ok(()), |_| self.persist())
    }

    pub(crate) fn drain(&mut self, mut refused: Option<Refusal>) -> std::result::Result<(), LinkError> {
        while self.endpoint.outstanding() > 0 {
            note_refusal(self.next_completions()?, &mut refused);
        }
        refused.map_or(Ok(()), |refusal| Err(LinkError::Refused(refusal)))
    }

    /// Waits for at least one completion.
    fn next_completions(&mut self) -> std::result::Result<Vec<Completion>, LinkError> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        let (mut completions, mut beaten) = (Vec::new(), Instant::now());
        while completions.is_empty() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let ms = u64::try_from(OPERATION_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
                return Err(LinkError::Lost(FabricError::TimedOut { ms }));
            }
            if self.heartbeat.is_zero() {
                self.endpoint.wait(&mut completions, left)?;
                continue;
            }
            self.endpoint.wait(&mut completions, left.min(self.heartbeat))?;
            if completions.is_empty() && beaten.elapsed() >= self.heartbeat {
                beaten = Instant::now();
                // Any word that changes is a heartbeat.
                let word = (u64::try_from(left.as_micros()).unwrap_or(0) | PAUSE_BIT).to_le_bytes();
                self.endpoint
                    .post_write(self.data.key, WORD_OFFSET, &[IoSlice::new(&word)])?;
            }
        }
        Ok(completions)
    }
}

/// The error for a protocol violation by a unit or manager.
pub(crate) fn broken(what: &str) -> LinkError {
    LinkError::Refused(Refusal::Protocol(what.to_owned()))
}

/// Whether the refusal is about a damaged metadata page.
fn is_of_page(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Protocol(_) | Refusal::Unreadable(_))
}

fn note_refusal(completions: Vec<Completion>, refused: &mut Option<Refusal>) {
    for completion in completions {
        if let Err(refusal) = completion.result {
            refused.get_or_insert(refusal);
        }
    }
}

fn expect_read(completion: Completion) -> std::result::Result<Vec<u8>, LinkError> {
    match completion.result {
        Ok(Outcome::Read(bytes)) => Ok(bytes),
        Ok(_) => Err(LinkError::Lost(FabricError::Protocol(
            "another completion than a read's".into(),
        ))),
        Err(refusal) => Err(LinkError::Refused(refusal)),
    }
}

/// Whether the connection was lost because this process has no memory for the data that it
/// received. The unit is well, and an immediate retry would need as much memory again.
pub(crate) fn is_out_of_memory(error: &FabricError) -> bool {
    matches!(error, FabricError::Lost(source) if source.kind() == ErrorKind::OutOfMemory)
}

/// The error and its cause in one line.
pub(crate) fn describe(error: &FabricError) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_that_ends_may_be_back_and_a_fence_is_final() {
        let passing = [
            FabricError::Refused(Refusal::ShuttingDown),
            FabricError::Stopped(Refusal::ShuttingDown),
            FabricError::Stopped(Refusal::Revoked),
        ];
        for error in passing {
            let error = LinkError::from(error);
            assert!(matches!(error, LinkError::Lost(_)), "{error:?}");
        }
        let last = [
            FabricError::Refused(Refusal::Fenced { generation: 2 }),
            FabricError::Stopped(Refusal::Fenced { generation: 2 }),
        ];
        for error in last {
            let error = LinkError::from(error);
            assert!(matches!(error, LinkError::Refused(_)), "{error:?}");
        }
    }
}
