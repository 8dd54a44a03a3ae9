//! Faults that are made one at a time, while everything else works. This allows stricter checks
//! than overlapping faults do: no backup takes over from a primary whose disk is slow, and a pair
//! still has every acknowledged write after its medium has lost it. After a fault of one
//! host it serves again within a bound.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::clients::Crew;
use crate::error::ChaosError;
use crate::fault::{Kind, Planned};
use crate::ledger::Ledger;
use crate::lock;
use crate::report::Verdict;
use crate::run::{Options, shown};
use crate::system::System;

/// The same primary must have served for this long before and after a slow disk, so that effects of
/// other faults have passed.
const SETTLED: Duration = Duration::from_millis(2500);

/// Makes these faults, and collects what went wrong during them.
pub(crate) struct Alone<'a> {
    pub(crate) crew: &'a Crew,
    /// `None`: the checkpoint workload does not run.
    pub(crate) ledger: Option<&'a Mutex<Ledger>>,
    /// Takeovers from primaries that were alive.
    pub(crate) needless: Vec<String>,
    /// Mistakes of units whose medium was missing.
    pub(crate) wrong: Vec<String>,
    /// Each fault of a host, and the longest time without a reply during it.
    pub(crate) gaps: Vec<(Kind, Duration)>,
    /// For each byte that has rotted, the damage that a scrub has left.
    pub(crate) rotten: Vec<Option<String>>,
}

impl Alone<'_> {
    /// Waits until the system works, makes the fault, and waits until the system works again.
    pub(crate) fn endure(&mut self, system: &mut System, fault: &Planned) -> Result<(), ChaosError> {
        system.heal();
        system.await_pair()?;
        match fault.kind {
            Kind::SlowDisk => self.slow_disk(system, fault),
            Kind::LostMedium => {
                let mut ledger = self.ledger.map(lock);
                let wrong = system.lose_medium(fault, self.crew, ledger.as_deref_mut())?;
                self.wrong.extend(wrong);
                Ok(())
            }
            Kind::OlderMedium => self.older_medium(system, fault),
            Kind::Rot => system.rot(fault, self.crew).map(|left| self.rotten.push(left)),
            kind => system
                .fail_host(fault, self.crew)
                .map(|gap| self.gaps.push((kind, gap))),
        }
    }

    /// The checks of these faults, if there were any.
    pub(crate) fn verdicts(self, options: &Options) -> Vec<Verdict> {
        let verdict = |what, findings: &[String], none: &str| Verdict {
            what,
            holds: findings.is_empty(),
            details: shown(findings, none),
        };
        let has = |kind| options.faults.contains(&kind);
        let slow = has(Kind::SlowDisk).then(|| {
            let what = "nobody takes over from a primary that lives while a disk is slow";
            verdict(what, &self.needless, "nobody did")
        });
        let lost = has(Kind::LostMedium).then(|| {
            verdict(
                "no unit makes an empty medium unless it is told to",
                &self.wrong,
                "none did",
            )
        });
        let longest = self.gaps.iter().map(|(_, gap)| gap.as_millis()).max();
        let timely = longest.filter(|_| self.crew.asks()).map(|longest| {
            let bound = options.back_within.as_millis();
            let late = self.gaps.iter().filter(|(_, gap)| *gap > options.back_within);
            let late = late.map(|(kind, gap)| format!("{kind}: {} ms, not {bound}", gap.as_millis()));
            let what = "after a fault of one host the pair serves again in time, without that host";
            let fine = format!("{} faults, at most {longest} of {bound} ms", self.gaps.len());
            verdict(what, &late.collect::<Vec<_>>(), &fine)
        });
        let repaired = (!self.rotten.is_empty()).then(|| {
            let fine = format!("{} bytes", self.rotten.len());
            let left: Vec<String> = self.rotten.into_iter().flatten().collect();
            verdict("a byte that rots on one mirror is repaired", &left, &fine)
        });
        [slow, lost, timely, repaired].into_iter().flatten().collect()
    }

    fn slow_disk(&mut self, system: &mut System, fault: &Planned) -> Result<(), ChaosError> {
        system.await_settled(SETTLED)?;
        let (before, begun) = (system.takeovers(), Instant::now());
        system.begin(fault);
        system.tend_for(Duration::from_millis(fault.for_ms))?;
        system.end(fault);
        system.await_settled(SETTLED)?;
        let takeovers = system.takeovers() - before;
        if takeovers > 0 {
            let lasted_ms = begun.elapsed().as_millis();
            let speed = fault.disk_speed();
            self.needless
                .push(format!("{takeovers} within {lasted_ms} ms with {speed}"));
        }
        Ok(())
    }

    fn older_medium(&mut self, system: &mut System, fault: &Planned) -> Result<(), ChaosError> {
        let ledger = self.ledger.map(lock);
        system.copy_medium(fault, self.crew)?;
        // A mirrored region does not go back with one of its units.
        let kept = ledger
            .map(|ledger| ledger.kept())
            .filter(|_| system.targets().units == 1);
        system.tend_for(Duration::from_millis(fault.for_ms))?;
        let ledger = self.ledger.map(lock);
        if system.targets().units > 1 {
            // Otherwise the only mirror in sync could go back.
            system.await_pair()?;
            if ledger.is_some() {
                system.make_ledger_whole()?;
            }
        }
        system.return_copy(fault, self.crew)?;
        if let Some((mut ledger, kept)) = ledger.zip(kept) {
            ledger.replace(kept);
        }
        Ok(())
    }
}
