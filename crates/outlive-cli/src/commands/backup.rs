//! `outlive backup`: keeps a region's past in a folder or an object store, and inspects it there.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use outlive_backup::{Catalog, Error, Event, Job, Store, Stretch, Summary};
use outlive_server::daemon::service;
use serde_json::{Value, json};
use signal_hook::consts::SIGINT;

use crate::backup_store::{self, PLACES};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::ending_signals;
use crate::invocation::Invocation;
use crate::output::{Output, count, size, time};
use crate::progress;
use crate::quantity::Retention;

/// Back a region up to a folder or an object store, with its history
///
/// Works for programs, pairs, checkpoints, and training runs with all their ranks, while they run.
/// Only what has changed is sent, compressed. With --follow, `outlive restore` reaches every
/// commit. Without it, commits that the region overwrites between two runs cannot be restored.
///
/// If two of these commands have the same target, the one that started later writes. An earlier one
/// with --follow waits until the later one exits, or is silent for 45 s.
///
/// Missing objects are noticed at the start, at least hourly and at the end, and all objects are
/// reread once a week. If the newest stored state is damaged, it is copied again. Stored backups
/// are not encrypted.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, after_long_help = PLACES)]
pub(crate) struct Backup {
    #[command(subcommand)]
    action: Option<Action>,
    /// The region
    #[arg(required = true)]
    name: Option<String>,
    /// The target: a folder, or s3://BUCKET/PATH, gs://… or az://…. Each region needs its own
    #[arg(long, value_name = "PLACE", required = true)]
    to: Option<String>,
    /// Keep running and store each new commit, also through outages. Unless you stop it with
    /// Ctrl-C, `outlive status` warns when it is gone
    #[arg(long)]
    follow: bool,
    /// How far back a restore must reach, such as 30d; older data is deleted, but never the newest
    /// state; default: keep everything
    #[arg(long, value_name = "TIME", value_parser = Retention::parse_with_unit)]
    keep_for: Option<Duration>,
    /// From now on, `outlive status` warns when the region's newest backup is older than this, such
    /// as 25h for a daily job. `outlive backup forget` ends that
    #[arg(long, value_name = "TIME", value_parser = Retention::parse_with_unit)]
    max_age: Option<Duration>,
    /// End the warning WENT BACK of `outlive status`; the commits that the region has lost stay in
    /// the backup
    #[arg(long, conflicts_with = "follow")]
    accept_loss: bool,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the times that can be restored, and the gaps; needs no server
    #[command(after_long_help = PLACES)]
    Ls {
        /// The backup's folder or URL
        place: String,
    },
    /// Read and check all that a restore would; needs no server, and ends with code 13 for damage
    #[command(after_long_help = PLACES)]
    Verify {
        /// The backup's folder or URL
        place: String,
    },
    /// Stop the warnings about a region's stored backups that are no longer updated; deletes
    /// nothing
    Forget {
        /// The region
        name: String,
    },
}

impl Backup {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let open = |place| backup_store::open(place, invocation);
        match (&self.action, &self.name, &self.to) {
            (None, Some(name), Some(place)) => self.take(invocation, name, &open(place)?),
            (Some(Action::Ls { place }), None, None) => list(&open(place)?, invocation.output),
            (Some(Action::Verify { place }), None, None) => verify(&open(place)?, invocation.output),
            (Some(Action::Forget { name }), None, None) => forget(name, invocation),
            _ => Err(Failure::usage(
                "`ls`, `verify` and `forget` take only one argument, and no --to",
            )),
        }
    }

    fn take(&self, invocation: &Invocation, name: &str, store: &Store) -> Result<(), Failure> {
        let accident = watch_for_accident()?;
        if self.follow {
            crate::spool::start();
        }
        let session = &invocation.session()?;
        if let Some(age) = self.max_age {
            session.expect_backups(name, age)?;
        }
        let printer = Printer {
            output: invocation.output,
            bar: progress::bytes("backing up", None),
            name,
            store,
        };
        let job = Job {
            session,
            name,
            store,
            keep_for: self.keep_for,
            tell: &|event| printer.event(event),
        };
        let (event, summary) = match self.follow {
            true => ("ended", job.follow_minding(accident)),
            false if self.accept_loss => ("backed_up", job.once_accepting_loss().map(Some)),
            false => ("backed_up", job.once().map(Some)),
        };
        printer.bar.finish_and_clear();
        let summary = summary.map_err(|error| match error {
            Error::Interrupted if self.follow => Failure::new(
                Exit::Interrupted,
                format!(
                    "interrupted before {} had taken the last commits: `outlive backup ls` shows what it has",
                    store.name()
                ),
            ),
            error => error.into(),
        });
        let Some(summary) = summary? else {
            invocation
                .output
                .warn("this process has sent no last commits: `outlive backup ls` shows what the backup has");
            return Ok(());
        };
        printer.summary(event, summary)
    }
}

/// A reboot or a lost terminal ends a follower as Ctrl-C does, but nobody has decided to do without
/// the backup. Its next start may fail before it can report anything.
fn watch_for_accident() -> Result<impl FnOnce() -> Option<String>, Failure> {
    let has_come = Arc::new(AtomicBool::new(false));
    for signal in ending_signals().filter(|signal| *signal != SIGINT) {
        signal_hook::flag::register(signal, Arc::clone(&has_come))
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot catch signals: {error}")))?;
    }
    let cause = "its process was ended by SIGTERM or SIGHUP, and has not returned";
    Ok(move || has_come.load(Ordering::Relaxed).then(|| cause.to_owned()))
}

struct Printer<'a> {
    output: Output,
    bar: ProgressBar,
    name: &'a str,
    store: &'a Store,
}

impl Printer<'_> {
    fn event(&self, event: Event) {
        let (name, place) = (self.name, self.store.name());
        let warning = match event {
            Event::Read(bytes) => return self.bar.inc(bytes),
            // The first copy may take hours, which a service manager would not wait for.
            Event::Started => return service::ready(&format!("backing {name} up to {place}")),
            Event::Following(summary) => {
                self.bar.finish_and_clear();
                // A closed pipe is no reason to end a backup.
                return drop(self.summary("following", summary));
            }
            Event::Gap(from_ms, to_ms) => format!(
                "the backup has a gap: it lacks the states of {name} between {} and {}",
                time(from_ms),
                time(to_ms)
            ),
            Event::Replaced => format!("{name} is another region now; the earlier one stays in the backup"),
            Event::WentBack => {
                format!("region {name} has lost commits, as with an older medium; they stay in the backup")
            }
            Event::Skipped(why) => format!("an older snapshot is left out: {why}"),
            Event::Renewing(what) => {
                format!("the backup is damaged ({what}), so all of {name} is copied anew")
            }
            Event::Unheard(why) => format!("the manager takes no reports for `outlive status`: {why}"),
            Event::StandingBy => {
                format!(
                    "another process backs up to {place}; this one goes on when that one ends or falls silent"
                )
            }
            Event::Failing(why) => format!("{why}; the backup keeps trying"),
            Event::Recovered => "the backup works again".to_owned(),
        };
        self.bar.suspend(|| self.output.warn(&warning));
    }

    fn summary(&self, event: &str, Summary { until_ms, regions }: Summary) -> Result<(), Failure> {
        let (place, sent) = (self.store.name(), self.store.sent_bytes());
        let value = json!({
            "event": event,
            "region": self.name,
            "regions": regions,
            "target": place,
            "until_unix_ms": until_ms,
            "sent_bytes": sent,
        });
        self.output.result(&value, || {
            let (event, what) = (event.replace('_', " "), with_ranks(self.name, regions));
            format!(
                "{event}: {what} up to {} in {place} ({} sent)",
                time(until_ms),
                size(sent)
            )
        })
    }
}

/// Names a region that may have others for its ranks.
pub(super) fn with_ranks(name: &str, regions: usize) -> String {
    match regions {
        ..=1 => format!("region {name}"),
        _ => format!("{name} ({regions} regions)"),
    }
}

fn forget(name: &str, invocation: &Invocation) -> Result<(), Failure> {
    let targets = outlive_backup::forget(&invocation.session()?, name)?;
    let value = json!({"region": name, "forgotten": targets});
    invocation.output.result(&value, || {
        let backups = count(targets.len() as u64, "backup");
        format!("forgot {backups} of {name}; one that still runs reports again")
    })
}

fn list(store: &Store, output: Output) -> Result<(), Failure> {
    let catalog = Catalog::read(store)?;
    let stretches = catalog.stretches()?;
    if let Some(what) = catalog.damage() {
        output.warn(&format!(
            "some of these times are damaged ({what}): `outlive backup verify` lists those that are whole"
        ));
    }
    let value = json!({
        "region": catalog.name(),
        "content": catalog.content(),
        "times": stretches.iter().map(times).collect::<Vec<_>>(),
    });
    output.result(&value, || {
        let lines: Vec<_> = stretches.iter().map(|it| line("restorable", it)).collect();
        let lines = lines.join("\nGAP         the times in between are missing\n");
        format!(
            "backup of {} {} in {}\n{lines}",
            catalog.content(),
            catalog.name(),
            store.name()
        )
    })
}

fn verify(store: &Store, output: Output) -> Result<(), Failure> {
    let bar = progress::bytes("verifying", None);
    let verified =
        Catalog::read(store).and_then(|catalog| outlive_backup::verify(&catalog, &|bytes| bar.inc(bytes)));
    bar.finish_and_clear();
    let verified = verified.map_err(|error| match error {
        Error::Damaged(_) => Failure::from_error(Exit::Found, &error),
        error => error.into(),
    })?;
    let damaged = verified.damaged.iter().map(|(stretch, what)| {
        let mut value = times(stretch);
        value["message"] = json!(what);
        value
    });
    let is_ok = verified.damaged.is_empty();
    let value = json!({
        "ok": is_ok,
        "bytes": verified.bytes,
        "times": verified.whole.iter().map(times).collect::<Vec<_>>(),
        "damaged": damaged.collect::<Vec<_>>(),
    });
    let printed = output.result(&value, || {
        let whole = verified.whole.iter().map(|it| line("verified", it));
        let damaged = verified
            .damaged
            .iter()
            .map(|(it, what)| format!("{}: {what}", line("DAMAGED", it)));
        let gaps = count(verified.whole.len().saturating_sub(1) as u64, "gap");
        let ok = is_ok.then(|| {
            format!(
                "ok: these times can be restored ({} checked, {gaps})",
                size(verified.bytes)
            )
        });
        whole.chain(damaged).chain(ok).collect::<Vec<_>>().join("\n")
    });
    let advice = "the backup is damaged: keep it for the verified times, and back up to a new place";
    if is_ok {
        printed
    } else {
        Err(Failure::new(Exit::Found, advice))
    }
}

fn times(stretch: &Stretch) -> Value {
    json!({"from_unix_ms": stretch.from_ms, "until_unix_ms": stretch.until_ms})
}

fn line(label: &str, stretch: &Stretch) -> String {
    format!(
        "{label:12}{} to {}",
        time(stretch.from_ms),
        time(stretch.until_ms)
    )
}
