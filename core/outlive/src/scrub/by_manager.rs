//! A scrub that the manager's process carries out, for an administrator who may not read the
//! region.

use std::time::Duration;

use outlive_proto::v1;

use super::{ScrubFinding, ScrubProgress, ScrubReport, ScrubbedSet, Scrubber};
use crate::{Error, Result, SetKind};

impl Scrubber {
    /// Like [`region`](Self::region), but the manager's process reads the region, so the caller
    /// needs no right to its contents and learns nothing of them. For administrators.
    ///
    /// # Errors
    /// As for [`region`](Self::region). [`Error::NoAccess`] also if this manager does not scrub.
    pub fn region_by_manager(&mut self, name: &str, progress: &mut ScrubProgress<'_>) -> Result<ScrubReport> {
        let control = self.session.control();
        let (mut scrub, mut read) = (0, 0);
        loop {
            let request = v1::ScrubRegionRequest {
                name: name.to_owned(),
                rate: self.rate.unwrap_or(0),
                scrub,
            };
            let mut mirrors = control.mirrors.clone();
            // The manager answers when the scrub has ended, or after a moment.
            let answer = control.call(name, self.session.options().retry_for, |_| async move {
                mirrors.scrub_region(request).await
            });
            let answer = answer.result?;
            let since = answer.bytes_read.saturating_sub(read);
            (scrub, read) = (answer.scrub, answer.bytes_read);
            self.read_by_manager += since;
            if progress(since).is_break() {
                return Err(Error::Closed);
            }
            match answer.result {
                Some(result) if result.failure.is_empty() => return Ok(ScrubReport::of_result(name, result)),
                Some(result) => {
                    return Err(Error::Unreachable {
                        what: crate::control::UNIT_OF_MANAGER,
                        address: control.address().to_owned(),
                        tried: Duration::ZERO,
                        reason: format!("the manager could not scrub {name}: {}", result.failure),
                    });
                }
                None => {}
            }
        }
    }
}

impl From<ScrubReport> for v1::ScrubResult {
    fn from(report: ScrubReport) -> Self {
        let set = |(generation, sequence)| v1::ScrubbedSet {
            generation,
            sequence,
            snapshot: false,
        };
        let finding = |finding: ScrubFinding| v1::ScrubFinding {
            set: finding.set.map(|found| v1::ScrubbedSet {
                snapshot: found.kind == SetKind::Snapshot,
                ..set((found.generation, found.sequence))
            }),
            offset: finding.offset,
            damaged: finding.damaged,
            repaired: finding.repaired,
            host: finding.host,
            message: finding.message,
        };
        Self {
            failure: String::new(),
            size: report.size,
            sets: report.sets,
            payload_bytes: report.payload_bytes,
            raw_bytes: report.raw_bytes,
            snapshot: report.snapshot.map(set),
            last: report.last.map(set),
            outrun: report.outrun,
            findings: report.findings.into_iter().map(finding).collect(),
            hosts: report.hosts,
            unreachable: report.unreachable,
        }
    }
}

impl ScrubReport {
    fn of_result(region: &str, result: v1::ScrubResult) -> Self {
        let order = |set: v1::ScrubbedSet| (set.generation, set.sequence);
        let finding = |finding: v1::ScrubFinding| ScrubFinding {
            set: finding.set.map(|set| ScrubbedSet {
                kind: if set.snapshot {
                    SetKind::Snapshot
                } else {
                    SetKind::Update
                },
                generation: set.generation,
                sequence: set.sequence,
            }),
            offset: finding.offset,
            damaged: finding.damaged,
            repaired: finding.repaired,
            host: finding.host,
            message: finding.message,
        };
        Self {
            gap: None,
            region: region.to_owned(),
            size: result.size,
            sets: result.sets,
            payload_bytes: result.payload_bytes,
            raw_bytes: result.raw_bytes,
            findings: result.findings.into_iter().map(finding).collect(),
            snapshot: result.snapshot.map(order),
            last: result.last.map(order),
            outrun: result.outrun,
            hosts: result.hosts,
            unreachable: result.unreachable,
        }
    }
}
