//! `outlive scrub`: verifies regions while they are in use.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::ProgressBar;
use outlive::admin::ScrubFinding;
use outlive::status::RegionView;
use outlive::{Error, ScrubOptions, ScrubReport, Scrubber, Session};
use serde_json::{Value, json};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::output::{count, size};
use crate::progress;
use crate::quantity::{parse_interval, parse_size};

const CATALOG: &str = "catalog";

/// Verify what regions hold while they are in use, and repair mirrors
///
/// Reads every set that is kept and the files of directories, on every mirror, and says which do
/// not verify: region, host, set, offset, and what is still intact. A set that is overwritten
/// meanwhile is no damage. A damaged mirror is repaired from another one, and verified again.
/// Without a name: every region that you may read. For administrators also the catalog, the
/// superblock and all other regions, which the manager reads without showing their contents. Ends
/// with the code for findings where damage is left.
#[derive(Debug, Args)]
pub(crate) struct Scrub {
    /// The regions; default: all that you may read
    names: Vec<String>,
    /// Most bytes to read in a second
    #[arg(long, value_name = "BYTES", default_value_t = ScrubOptions::DEFAULT_RATE, value_parser = parse_size)]
    rate: u64,
    /// Verify once, and exit; this is the default
    #[arg(long, conflicts_with = "every")]
    once: bool,
    /// Start a round at this interval, until Ctrl-C
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    every: Option<Duration>,
    /// Verify every region, and fail if one of them cannot be verified
    #[arg(long, conflicts_with = "names")]
    all: bool,
}

/// Results of the rounds.
#[derive(Debug, Default)]
struct Tally {
    regions: u64,
    sets: u64,
    problems: u64,
    /// Damage that was repaired from another mirror.
    repaired: u64,
    /// Regions of which parts were overwritten before they could be verified.
    outrun: u64,
    skipped: Vec<String>,
    /// Regions that could not be read for a reason other than damage, with that reason.
    unread: Vec<(String, Failure)>,
    interrupted: bool,
}

impl Scrub {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let interrupt = Interrupt::catch()?;
        let session = invocation.session()?;
        let mut scrubber = Scrubber::new(
            &session,
            ScrubOptions {
                rate: Some(self.rate),
            },
        );
        let mut problems = 0;
        loop {
            let began = Instant::now();
            let mut round = Round {
                scrub: self,
                invocation,
                session: &session,
                scrubber: &mut scrubber,
                interrupt: &interrupt,
                tally: Tally::default(),
            };
            let outcome = round.run();
            let tally = round.tally;
            // Each round finds the same problems again, so take the maximum, not the sum.
            problems = problems.max(tally.problems);
            invocation
                .output
                .result(&tally.json(scrubber.bytes_read()), || tally.text())?;
            let again = self.every.filter(|_| !tally.interrupted);
            match (outcome, again) {
                // The unit or the manager cannot be reached; the next round may succeed.
                (Err(failure), Some(_)) if failure.exit == Exit::Unreachable => {
                    tracing::warn!(failure.message, "the round was broken off");
                }
                (Err(failure), _) => return Err(failure),
                (Ok(()), _) => {}
            }
            let Some(every) = again else {
                return self.end(problems, &tally);
            };
            interrupt.pause(every.saturating_sub(began.elapsed()));
            if interrupt.is_set() {
                return self.end(
                    problems,
                    &Tally {
                        interrupted: true,
                        ..tally
                    },
                );
            }
        }
    }

    fn end(&self, problems: u64, tally: &Tally) -> Result<(), Failure> {
        if problems > 0 {
            return Err(Failure::new(Exit::Found, count(problems, "problem")));
        }
        if tally.interrupted {
            return Err(Failure::new(Exit::Interrupted, "interrupted"));
        }
        if let Some((name, failure)) = tally.unread.first() {
            let message = match tally.unread.len() {
                1 => format!("{name} was not verified: {}", failure.message),
                several => format!(
                    "{several} regions were not verified, first {name}: {}",
                    failure.message
                ),
            };
            return Err(Failure::new(failure.exit, message));
        }
        match tally.skipped.as_slice() {
            [first, ..] if self.all => {
                let message = format!(
                    "no right to read {first}: {} not verified",
                    count(tally.skipped.len() as u64, "region")
                );
                Err(Failure::new(Exit::NoAccess, message))
            }
            _ => Ok(()),
        }
    }
}

/// One round over all selected regions.
struct Round<'a> {
    scrub: &'a Scrub,
    invocation: &'a Invocation,
    session: &'a Session,
    scrubber: &'a mut Scrubber,
    interrupt: &'a Interrupt,
    tally: Tally,
}

impl Round<'_> {
    fn run(&mut self) -> Result<(), Failure> {
        let named = !self.scrub.names.is_empty();
        let (names, administrator) = if named {
            (self.scrub.names.clone(), false)
        } else {
            self.visible()?
        };
        if self.scrub.all && !administrator {
            return Err(Failure::new(Exit::NoAccess, "--all takes an administrator"));
        }
        if administrator {
            self.superblock()?;
            self.one(CATALOG, true)?;
        }
        for name in names {
            if self.tally.interrupted {
                break;
            }
            self.one(&name, false)?;
        }
        Ok(())
    }

    /// The regions that the caller sees, its own first, and whether the caller is an administrator.
    fn visible(&mut self) -> Result<(Vec<String>, bool), Failure> {
        let who = self.session.who_am_i()?;
        let may_read = |region: &RegionView| {
            let mut listed = region.may_own.iter().chain(&region.may_read);
            listed.any(|name| *name == who.name)
        };
        let (readable, others): (Vec<_>, Vec<_>) = self.session.regions()?.into_iter().partition(may_read);
        let names = readable.into_iter().chain(others).map(|region| region.name);
        Ok((names.collect(), who.administrator))
    }

    /// Reports damaged superblock copies. They are outside any region, so the unit checks them
    /// itself.
    fn superblock(&mut self) -> Result<(), Failure> {
        for problem in self
            .session
            .status()?
            .units
            .iter()
            .flat_map(|unit| &unit.superblock)
        {
            self.tally.problems += 1;
            let value = json!({"region": "superblock", "findings": [{"damaged": true, "message": problem}]});
            let text = || format!("problem: {problem}; the next start of the unit rewrites it");
            self.invocation.output.result(&value, text)?;
        }
        Ok(())
    }

    /// Verifies one region. Fails only if no other region can be verified either.
    fn one(&mut self, name: &str, catalog: bool) -> Result<(), Failure> {
        let bar = bar(self.session, name);
        let interrupt = self.interrupt;
        let mut progress = |bytes: u64| {
            bar.inc(bytes);
            if interrupt.is_set() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        let scrubbed = if catalog {
            self.scrubber.catalog(&mut progress)
        } else {
            match self.scrubber.region(name, &mut progress) {
                // Only administrators see regions that they may not read.
                Err(refused @ Error::NoAccess { .. }) => {
                    match self.scrubber.region_by_manager(name, &mut progress) {
                        Err(Error::NoAccess { .. } | Error::Protocol { .. }) => Err(refused),
                        // The manager may still scrub other regions.
                        Err(error @ Error::Unreachable { .. }) => {
                            bar.finish_and_clear();
                            return self.not_read(name, error.into());
                        }
                        scrubbed => scrubbed,
                    }
                }
                scrubbed => scrubbed,
            }
        };
        bar.finish_and_clear();
        let mut report = match scrubbed {
            Err(Error::Closed) => {
                self.tally.interrupted = true;
                return Ok(());
            }
            Err(error @ Error::Unreachable { .. }) => return Err(error.into()),
            // The region was deleted after it was listed, so there is nothing left to verify.
            Err(Error::NoSuchRegion { .. }) if self.scrub.names.is_empty() => return Ok(()),
            // This manager does not scrub.
            Err(Error::NoAccess { .. }) if self.scrub.names.is_empty() && !catalog => {
                self.tally.skipped.push(name.to_owned());
                return Ok(());
            }
            Err(error) => return self.not_read(name, error.into()),
            Ok(report) => report,
        };
        name.clone_into(&mut report.region);
        self.tally.regions += u64::from(!catalog);
        self.tally.sets += report.sets;
        self.tally.outrun += u64::from(report.outrun);
        let damaged = report.findings.iter().filter(|finding| finding.damaged);
        let repaired = damaged.clone().filter(|finding| finding.repaired).count() as u64;
        self.tally.problems += damaged.count() as u64 - repaired;
        self.tally.repaired += repaired;
        if !report.unreachable.is_empty() {
            let message = format!(
                "its mirror on {} is unreachable",
                report.unreachable.join(" and ")
            );
            self.tally
                .unread
                .push((name.to_owned(), Failure::new(Exit::Unreachable, message)));
        }
        self.invocation
            .output
            .result(&report_json(&report), || report_text(&report))
    }

    fn not_read(&mut self, name: &str, failure: Failure) -> Result<(), Failure> {
        let value = json!({"region": name, "unread": failure.message});
        let text = || format!("{name}: not verified: {}", failure.message);
        self.invocation.output.result(&value, text)?;
        self.tally.unread.push((name.to_owned(), failure));
        Ok(())
    }
}

/// A progress bar over the region's size. How many of its bytes are in use is not known in advance.
fn bar(session: &Session, name: &str) -> ProgressBar {
    let size = session.describe(name).ok().map(|region| region.size);
    progress::bytes("scrubbing", size)
}

fn report_json(report: &ScrubReport) -> Value {
    let place = |place: Option<(u64, u64)>| {
        place.map(|(generation, sequence)| json!({"generation": generation, "sequence": sequence}))
    };
    json!({
        "region": report.region,
        "size": report.size,
        "sets": report.sets,
        "payload_bytes": report.payload_bytes,
        "raw_bytes": report.raw_bytes,
        "hosts": report.hosts,
        "unreachable": report.unreachable,
        "newest_good_snapshot": place(report.snapshot),
        "good_up_to": place(report.last),
        "outrun": report.outrun,
        "findings": report.findings.iter().map(finding_json).collect::<Vec<_>>(),
    })
}

fn finding_json(finding: &ScrubFinding) -> Value {
    let set = finding.set.map(
        |set| json!({"kind": set.kind.to_string(), "generation": set.generation, "sequence": set.sequence}),
    );
    json!({
        "damaged": finding.damaged,
        "repaired": finding.repaired,
        "host": finding.host,
        "set": set,
        "offset": finding.offset,
        "message": finding.message,
    })
}

fn report_text(report: &ScrubReport) -> String {
    let region = &report.region;
    let mut lines: Vec<String> = report
        .findings
        .iter()
        .map(|finding| {
            let severity = match (finding.damaged, finding.repaired) {
                (true, true) => "repaired",
                (true, false) => "problem",
                (false, _) => "note",
            };
            let host = finding
                .host
                .as_ref()
                .map_or_else(String::new, |host| format!(" on {host}"));
            format!("{severity}: {region}{host}: {}", finding.message)
        })
        .collect();
    let mut good = Vec::new();
    if report.raw_bytes > 0 {
        good.push(format!("{} of files", size(report.raw_bytes)));
    }
    if !report.hosts.is_empty() {
        good.push(format!("on {}", report.hosts.join(" and ")));
    }
    if !report.unreachable.is_empty() {
        good.push(format!(
            "not on {}, which cannot be reached",
            report.unreachable.join(" and ")
        ));
    }
    if let Some((generation, sequence)) = report.snapshot {
        good.push(format!(
            "newest good snapshot {sequence} of generation {generation}"
        ));
    }
    if let Some((generation, sequence)) = report.last {
        good.push(format!("good up to {sequence} of generation {generation}"));
    }
    if report.outrun {
        good.push("the primary was faster than the scrub in parts of the journal".to_owned());
    }
    let verified = format!(
        "{region}: {} verified ({})",
        count(report.sets, "set"),
        size(report.payload_bytes)
    );
    good.insert(0, verified);
    lines.push(good.join(", "));
    lines.join("\n")
}

impl Tally {
    fn json(&self, bytes_read: u64) -> Value {
        json!({
            "event": "scrubbed",
            "regions": self.regions,
            "sets": self.sets,
            "problems": self.problems,
            "repaired": self.repaired,
            "outrun": self.outrun,
            "skipped": self.skipped,
            "unread": self.unread.iter().map(|(name, _)| name).collect::<Vec<_>>(),
            "bytes_read": bytes_read,
            "interrupted": self.interrupted,
        })
    }

    fn text(&self) -> String {
        let mut text = format!(
            "{} in {} verified, {}",
            count(self.sets, "set"),
            count(self.regions, "region"),
            count(self.problems, "problem")
        );
        if self.repaired > 0 {
            text.push_str(&format!(", {} repaired", self.repaired));
        }
        if self.outrun > 0 {
            text.push_str(&format!(
                ", parts of {} overwritten before they could be verified",
                count(self.outrun, "region")
            ));
        }
        if !self.skipped.is_empty() {
            text.push_str(&format!(", no right to read {}", self.skipped.join(", ")));
        }
        if !self.unread.is_empty() {
            text.push_str(&format!(
                ", {} not verified",
                count(self.unread.len() as u64, "region")
            ));
        }
        if self.interrupted {
            text.push_str(", interrupted: the rest was not looked at");
        }
        text
    }
}
