//! Scrubs each mirror of a region, and has their damage repaired.

use std::time::{Duration, Instant};

use outlive_layout::UnitId;

use super::{Opened, ScrubFinding, ScrubProgress, ScrubReport, Scrubber};
use crate::link::Link;
use crate::mirror::Copies;
use crate::status::{CopyDamage, RegionMember};
use crate::{Error, Result};

/// Longest wait for a repair to begin. An owner learns of damage within ten seconds, and the
/// manager opens an unused region within twenty.
const REPAIR_BEGINS: Duration = Duration::from_secs(60);
/// The repair verifies the region again, at no less than this many bytes a second.
const REPAIR_RATE: u64 = 16 << 20;
/// Most passes over a mirror that shows damage in another place each time.
const PASSES: usize = 3;
/// How often the manager is asked whether the repair is done.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Scrubber {
    /// Scrubs all mirrors. After damage, waits for its repair and scrubs them again.
    pub(super) fn mirrors(
        &mut self,
        copies: Copies,
        progress: &mut ScrubProgress<'_>,
    ) -> Result<ScrubReport> {
        let name = copies.region.name.clone();
        let (found, is_reported) = self.each_mirror(copies, true, progress)?;
        if !is_reported || !self.await_repair(&found, progress)? {
            return Ok(found);
        }
        let Opened::Mirrors(copies) = self.open(&name)? else {
            return Ok(found);
        };
        let (mut left, _) = self.each_mirror(copies, false, progress)?;
        // Damage of a mirror that was not read again may still be there.
        let was_read = |finding: &ScrubFinding| {
            finding
                .host
                .as_ref()
                .is_some_and(|host| left.hosts.contains(host))
        };
        let gone = found.findings.into_iter().filter(|finding| {
            let is_same =
                |other: &ScrubFinding| (&other.host, other.offset) == (&finding.host, finding.offset);
            finding.damaged && !left.findings.iter().any(is_same)
        });
        let gone = gone.map(|finding| ScrubFinding {
            repaired: was_read(&finding),
            ..finding
        });
        let gone: Vec<_> = gone.collect();
        left.findings.splice(0..0, gone);
        Ok(left)
    }

    /// Returns the joined report, and whether the manager has taken a report of damage.
    fn each_mirror(
        &mut self,
        mut copies: Copies,
        reports: bool,
        progress: &mut ScrubProgress<'_>,
    ) -> Result<(ScrubReport, bool)> {
        let name = copies.region.name.clone();
        let mut all = ScrubReport::new(&name, copies.region.size);
        all.unreachable = copies.missing.iter().map(|unit| copies.host(*unit)).collect();
        let (mut is_reported, mut failure, mut each) = (false, None, Vec::new());
        for copy in std::mem::take(&mut copies.mirrors) {
            let (unit, host) = (copy.unit, copies.host(copy.unit));
            if !copy.in_sync {
                all.note_stale(host);
                continue;
            }
            match self.one_mirror(&name, (unit, &host), copy.link, progress) {
                Ok(report) => {
                    let damage = report.findings.iter().find(|finding| finding.damaged);
                    // The owner may have overwritten what could not be repaired. It must say so.
                    let mut members = copies.region.members.iter();
                    let was_damaged = members.any(|member| member.unit == unit && member.damage.is_some());
                    let what = damage.map(|damage| &*damage.message);
                    let what = what.or(was_damaged.then_some("a scrub finds no damage any more"));
                    if let Some(what) = what.filter(|_| reports) {
                        is_reported |= copies.report(&self.session, unit, what);
                    }
                    each.push((unit, report, host));
                }
                Err(error @ Error::Unreachable { .. }) => {
                    all.unreachable.push(host);
                    failure = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        let furthest = each.iter().filter_map(|(_, report, _)| report.last).max();
        for (unit, mut report, host) in each {
            let what = furthest.and_then(|furthest| report.compare_end(furthest));
            if let Some(what) = what.filter(|_| reports) {
                is_reported |= copies.report(&self.session, unit, what);
            }
            all.join(report, host);
        }
        match failure {
            Some(error) if all.hosts.is_empty() => Err(error),
            _ => Ok((all, is_reported)),
        }
    }

    /// R7: a mirror that is left out or resynced meanwhile only seems to be damaged. So damage
    /// counts only if the next pass, which begins while the mirror is in sync, finds it too.
    fn one_mirror(
        &mut self,
        name: &str,
        (unit, host): (UnitId, &str),
        link: Link,
        progress: &mut ScrubProgress<'_>,
    ) -> Result<ScrubReport> {
        let mut first = Some(link);
        let mut open = |scrubber: &mut Self| match first.take() {
            Some(link) => Ok(link),
            None => scrubber.open_mirror(name, unit, host),
        };
        let damage = |report: &ScrubReport| report.findings.iter().find(|it| it.damaged).map(|it| it.offset);
        let mut report = self.scrub(name, progress, &mut open)?;
        for _ in 1..PASSES {
            let Some(suspected) = damage(&report) else { break };
            report = self.scrub(name, progress, &mut open)?;
            if damage(&report) == Some(suspected) {
                break;
            }
        }
        Ok(report)
    }

    /// Connects again to one mirror, if that is still in sync.
    fn open_mirror(&mut self, name: &str, unit: UnitId, host: &str) -> Result<Link> {
        let mirrors = match self.open(name)? {
            Opened::Mirrors(copies) => copies.mirrors,
            Opened::Only(_) => Vec::new(),
        };
        let copy = mirrors.into_iter().find(|copy| copy.unit == unit && copy.in_sync);
        copy.map(|copy| copy.link).ok_or_else(|| Error::Unreachable {
            what: "the unit",
            address: host.to_owned(),
            tried: Duration::ZERO,
            reason: "its mirror was lost during the scrub".to_owned(),
        })
    }

    /// Waits until an owner has verified the mirrors. Returns false if none does so in time.
    fn await_repair(&self, found: &ScrubReport, progress: &mut ScrubProgress<'_>) -> Result<bool> {
        let patience = REPAIR_BEGINS + Duration::from_secs(found.size / REPAIR_RATE);
        let began = Instant::now();
        let waits = |member: &RegionMember| member.damage == Some(CopyDamage::Reported);
        while self.session.describe(&found.region)?.members.iter().any(waits) {
            if progress(0).is_break() {
                return Err(Error::Closed);
            }
            if began.elapsed() > patience {
                return Ok(false);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(true)
    }
}
