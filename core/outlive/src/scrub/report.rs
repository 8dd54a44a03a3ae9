//! The result of a scrub.

use outlive_layout::survey::{PieceKind, Survey};
use outlive_layout::unread::Unread;
use outlive_layout::{Finding, HeaderFault, ReadError, Scrubbed};

use super::paced::PacedError;
use crate::link::{Link, LinkError};
use crate::{Error, Result, SetKind};

/// Most damaged chunks of one mirror that a report lists. A failing disk can take millions.
const MOST_CHUNKS: usize = 16;

/// The result of scrubbing a region. Of several mirrors, the numbers are those of the best one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubReport {
    /// The region's name.
    pub region: String,
    /// Bytes of the region's data.
    pub size: u64,
    /// Number of sets that verify, marks included.
    pub sets: u64,
    /// Payload bytes of those sets.
    pub payload_bytes: u64,
    /// Bytes of the raw part that were checked; see
    /// [`register_raw_format`](crate::register_raw_format).
    pub raw_bytes: u64,
    /// Damage and harmless findings.
    pub findings: Vec<ScrubFinding>,
    /// Generation and sequence of the newest snapshot that verifies.
    pub snapshot: Option<(u64, u64)>,
    /// Generation and sequence of the last set up to which the journal verifies.
    pub last: Option<(u64, u64)>,
    /// The primary overwrote parts of the journal before they could be read, at every attempt.
    pub outrun: bool,
    /// The hosts of the mirrors that were verified. Empty for a region on one unit.
    pub hosts: Vec<String>,
    /// The hosts of mirrors in sync that could not be read.
    pub unreachable: Vec<String>,
    /// Of a mirror without a living owner: see [`outlive_layout::Reader::gap`].
    pub(super) gap: Option<u64>,
}

/// A single finding.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubFinding {
    /// The set, if it is known.
    pub set: Option<ScrubbedSet>,
    /// Position in bytes from the start of the region's data.
    pub offset: Option<u64>,
    /// Whether this is damage. Otherwise it is something that a crash may leave behind.
    pub damaged: bool,
    /// Whether the damage was repaired from another mirror during the scrub.
    pub repaired: bool,
    /// The host of the mirror, for a region on several units.
    pub host: Option<String>,
    /// Description of the finding.
    pub message: String,
}

/// The set that a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubbedSet {
    /// The kind of set.
    pub kind: SetKind,
    /// Its generation; 0 if its own header is damaged.
    pub generation: u64,
    /// Its sequence. If its own header is damaged, the first sequence that is missing.
    pub sequence: u64,
}

impl ScrubReport {
    /// Whether no damage is left.
    pub fn is_clean(&self) -> bool {
        self.findings
            .iter()
            .all(|finding| !finding.damaged || finding.repaired)
    }

    pub(super) fn new(region: &str, size: u64) -> Self {
        Self {
            region: region.to_owned(),
            size,
            sets: 0,
            payload_bytes: 0,
            raw_bytes: 0,
            findings: Vec::new(),
            snapshot: None,
            last: None,
            outrun: false,
            hosts: Vec::new(),
            unreachable: Vec::new(),
            gap: None,
        }
    }

    /// The report for a scrub that could not begin. Damage of the region becomes a finding,
    /// anything else an error.
    pub(super) fn of_failure(
        region: &str,
        link: &Link,
        error: ReadError<PacedError<LinkError>>,
    ) -> Result<Self> {
        let (offset, message) = match error {
            ReadError::Source {
                offset,
                source: PacedError::Source(error),
                ..
            } => match link.error(error) {
                error @ Error::Unreadable { .. } => (offset, error.to_string()),
                error => return Err(error),
            },
            ReadError::Source {
                source: PacedError::Stopped,
                ..
            } => return Err(Error::Closed),
            error @ (ReadError::NotACheckpoint | ReadError::Corrupt { .. }) => (0, error.to_string()),
            // The writer changed the region at every attempt, so nothing is known about it.
            ReadError::Busy { attempts } => {
                return Err(Error::Overwritten {
                    region: region.to_owned(),
                    tries: attempts,
                });
            }
            // Any other error is a limit of this process or similar. It says nothing about the
            // region either.
            error => {
                return Err(Error::Limit {
                    reason: error.to_string(),
                });
            }
        };
        let mut report = Self::new(region, link.len());
        report.find(None, Some(offset), true, message);
        Ok(report)
    }

    pub(super) fn metadata(&mut self, wrong: &Option<String>) {
        if let Some(wrong) = wrong {
            self.find(None, None, true, format!("metadata page: {wrong}"));
        }
    }

    pub(super) fn raw(&mut self, unread: &Unread) {
        for (offset, message) in unread.messages() {
            self.find(None, Some(offset), true, message);
        }
    }

    pub(super) fn checkpoint(&mut self, scrubbed: Scrubbed) {
        self.sets = scrubbed.sets;
        self.payload_bytes = scrubbed.bytes;
        self.snapshot = scrubbed.snapshot;
        self.last = Some(scrubbed.last).filter(|last| last.1 > 0);
        self.outrun = scrubbed.outrun;
        for finding in &scrubbed.findings {
            let damaged = !finding.is_harmless();
            self.find(set_of(finding), finding.offset(), damaged, finding.to_string());
        }
    }

    /// Takes a gap for damage if another mirror goes on to `furthest`: a killed owner may have
    /// acknowledged all those sets before any floor said so. Returns the finding's message.
    pub(super) fn compare_end(&mut self, furthest: (u64, u64)) -> Option<&str> {
        let (generation, after) = self
            .last
            .filter(|last| last.0 == furthest.0 && last.1 < furthest.1)?;
        let set = ScrubbedSet {
            kind: SetKind::Update,
            generation,
            sequence: after + 1,
        };
        let message = format!(
            "the set behind sequence {after} does not verify, and another mirror has all up to {}",
            furthest.1
        );
        self.find(Some(set), Some(self.gap?), true, message);
        self.findings.last().map(|finding| &*finding.message)
    }

    /// Adds what a survey of this mirror's raw part has found.
    pub(super) fn raw_part(&mut self, survey: &Survey) {
        self.raw_bytes = survey.raw_bytes.unwrap_or(0);
        let chunks: Vec<_> = survey
            .lost
            .iter()
            .filter(|piece| piece.kind == PieceKind::Chunk)
            .collect();
        for chunk in chunks.iter().take(MOST_CHUNKS) {
            let message = format!("contents of a file: {chunk} does not verify");
            self.find(None, Some(chunk.offset), true, message);
        }
        if let Some(next) = chunks.get(MOST_CHUNKS) {
            let more = chunks.len() - MOST_CHUNKS;
            let message = format!("contents of files: {more} more chunks do not verify");
            self.find(None, Some(next.offset), true, message);
        }
    }

    /// Adds the report about the mirror on `host`.
    pub(super) fn join(&mut self, mirror: Self, host: String) {
        if (mirror.last, mirror.sets) >= (self.last, self.sets) {
            (self.sets, self.payload_bytes, self.last) = (mirror.sets, mirror.payload_bytes, mirror.last);
        }
        self.snapshot = self.snapshot.max(mirror.snapshot);
        self.raw_bytes = self.raw_bytes.max(mirror.raw_bytes);
        self.outrun |= mirror.outrun;
        self.findings
            .extend(mirror.findings.into_iter().map(|finding| ScrubFinding {
                host: Some(host.clone()),
                ..finding
            }));
        self.hosts.push(host);
    }

    /// Notes that the mirror on `host` is not in sync.
    pub(super) fn note_stale(&mut self, host: String) {
        let message = "not verified: this copy does not have everything, and is filled from another one";
        self.findings.push(ScrubFinding {
            set: None,
            offset: None,
            damaged: false,
            repaired: false,
            host: Some(host),
            message: message.to_owned(),
        });
    }

    fn find(&mut self, set: Option<ScrubbedSet>, offset: Option<u64>, damaged: bool, message: String) {
        self.findings.push(ScrubFinding {
            set,
            offset,
            damaged,
            repaired: false,
            host: None,
            message,
        });
    }
}

/// The set that a finding is about, if it can be determined.
fn set_of(finding: &Finding) -> Option<ScrubbedSet> {
    let of = |kind, generation, sequence| {
        Some(ScrubbedSet {
            kind,
            generation,
            sequence,
        })
    };
    match finding {
        Finding::SnapshotCorrupt {
            generation, sequence, ..
        } => of(SetKind::Snapshot, *generation, *sequence),
        Finding::SnapshotLost { sequence, .. } => of(SetKind::Snapshot, 0, *sequence),
        Finding::Corrupt { after, fault, .. } | Finding::Older { after, fault, .. } => match fault {
            HeaderFault::Payload {
                generation, sequence, ..
            }
            | HeaderFault::UnreadablePayload {
                generation, sequence, ..
            } => of(SetKind::Update, *generation, *sequence),
            _ => of(SetKind::Update, 0, after + 1),
        },
        _ => None,
    }
}
