//! `outlive backup`: keeps the past of a region or a site in a folder or an object store.

mod inspect;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::builder::FalseyValueParser;
use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use outlive::admin::WHOLE_SITE;
use outlive::status::RegionView;
use outlive_backup::{Describer, Error, Event, Plan, Scope, Store, Summary};
use outlive_media::Trap;
use outlive_server::daemon::{process, service};
use outlive_server::node::volatile::VOLATILE_MEDIUM;
use serde_json::json;
use signal_hook::consts::SIGINT;

use self::inspect::Stored;
pub(super) use self::inspect::chosen;
use crate::backup_store::{self, Keep, KeyFile, PLACES};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::ending_signals;
use crate::invocation::Invocation;
use crate::output::{Output, count, size, time};
use crate::progress;
use crate::quantity::{Retention, parse_interval};

const SITE: &str = "the site";

/// Back a region or the whole site up to a folder or an object store, with its history
///
/// Works for programs, pairs, checkpoints, and training runs with all their ranks, while they run.
/// Only what has changed is sent, compressed. With --follow, `outlive restore` reaches every
/// commit. Without it, commits that a region overwrites between two runs cannot be restored.
///
/// Of two commands with the same target, the later one writes, and an earlier one with --follow
/// stands by. A sample of the stored objects is reread, in a bucket a twelfth of them each month,
/// and a damaged newest state is copied again. `outlive backup verify` reads all of them.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, after_long_help = PLACES)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Backup {
    #[command(subcommand)]
    action: Option<Action>,
    /// The region
    #[arg(required_unless_present = "all")]
    name: Option<String>,
    /// All regions, also later ones, with their settings and rights, and the site's identities.
    /// Needs an administrator, which becomes a reader of every region
    #[arg(long, conflicts_with = "name")]
    all: bool,
    /// With --all: leave these raw regions out. No backup can hold their bytes, so any other raw
    /// region makes the command end with code 13, after it has stored the rest
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with = "name")]
    skip_raw: Vec<String>,
    /// The target: a folder, or s3://BUCKET/PATH, gs://… or az://…. It holds one region or one site
    #[arg(long, value_name = "PLACE", required = true)]
    to: Option<String>,
    /// Keep running and store each new commit, also through outages. Unless you stop it with
    /// Ctrl-C, `outlive status` warns when it is gone
    #[arg(long)]
    follow: bool,
    /// With --follow: how often new commits are sent, up to 30s. Each time costs one request;
    /// default: 1s
    #[arg(long, value_name = "TIME", requires = "follow", value_parser = parse_interval)]
    every: Option<Duration>,
    #[command(flatten)]
    keep: Keep,
    #[command(flatten)]
    key: KeyFile,
    /// From now on, `outlive status` warns when the newest backup is older than this, such as 25h
    /// for a daily job. `outlive backup forget` ends that. With --all, the default is learnt from
    /// three runs at equal intervals
    #[arg(long, value_name = "TIME", value_parser = Retention::parse_with_unit)]
    max_age: Option<Duration>,
    /// Continue the backup of another site, such as the lost one that this site replaces. That site
    /// is refused from then on. One run is enough
    #[arg(long)]
    take_over: bool,
    /// End the warning WENT BACK of `outlive status`; the commits that the region has lost stay in
    /// the backup
    #[arg(long, conflicts_with = "follow")]
    accept_loss: bool,
    /// Accept a folder that loses its files in a power cut, such as one on tmpfs
    #[arg(long, env = VOLATILE_MEDIUM, value_parser = FalseyValueParser::new())]
    volatile_medium: bool,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the regions, the times that can be restored, and the gaps; needs no server
    #[command(after_long_help = PLACES)]
    Ls(Stored),
    /// Read and check all that a restore would; needs no server, and ends with code 13 for damage
    #[command(after_long_help = PLACES)]
    Verify(Stored),
    /// Stop the warnings about stored backups that are no longer updated; deletes nothing
    ///
    /// A target that has held a backup is refused when it is empty, as with a disk that is not
    /// mounted. After `forget --to`, a new backup may begin there. Needs an owner of the region, an
    /// administrator, or the identity that has run the backup.
    Forget {
        /// The region
        #[arg(required_unless_present = "all")]
        name: Option<String>,
        /// The backups of the whole site, from `outlive backup --all`
        #[arg(long, conflicts_with = "name")]
        all: bool,
        /// Only the backup in this target
        #[arg(long, value_name = "PLACE")]
        to: Option<String>,
    },
    ChangeKey(super::change_key::ChangeKey),
}

impl Backup {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let open = |place: &str| backup_store::open(place, &self.key, invocation);
        match (&self.action, &self.name, &self.to) {
            (None, _, Some(place)) => self.take(invocation, &open(place)?),
            (Some(Action::Ls(it)), None, None) => it.list(&open(&it.place)?, invocation.output),
            (Some(Action::Verify(it)), None, None) => it.verify(&open(&it.place)?, invocation.output),
            (Some(Action::Forget { name, to, .. }), None, None) => {
                forget(name.as_deref(), to.as_deref(), invocation)
            }
            (Some(Action::ChangeKey(it)), None, None) => it.run(&self.key, invocation),
            _ => Err(Failure::usage(
                "`ls`, `verify`, `forget` and `change-key` come before their arguments",
            )),
        }
    }

    fn take(&self, invocation: &Invocation, store: &Store) -> Result<(), Failure> {
        if !self.volatile_medium {
            refuse_volatile(Path::new(store.name()))?;
        }
        // A follower keeps two descriptors open for each region.
        process::allow_open_files();
        let accident = watch_for_accident()?;
        if self.follow {
            crate::spool::start();
        }
        let (session, name) = (&invocation.session()?, self.name.as_deref());
        let printer = Printer {
            output: invocation.output,
            bar: progress::bytes("backing up", None),
            name,
            follows: self.follow,
            store,
        };
        let tell = |region: &str, event| printer.event(region, event);
        let describe;
        let scope = if let Some(name) = name {
            Scope::Region(name)
        } else {
            let describer = Describer::new(session, store)?;
            describe = move |regions: &[RegionView]| describer.site(regions);
            Scope::Site(&describe)
        };
        let mut plan = Plan::new(session, scope, store, &tell);
        self.keep.apply(&mut plan);
        plan.skipped_raw = &self.skip_raw;
        (plan.takes_over, plan.accepts_loss) = (self.take_over, self.accept_loss);
        plan.max_age = self.max_age;
        plan.interval = self.every.unwrap_or(plan.interval);
        let (event, summary) = match self.follow {
            true => ("ended", plan.follow(accident)),
            false => ("backed_up", plan.once().map(Some)),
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
            printer
                .warn("this process has sent no last commits: `outlive backup ls` shows what the backup has");
            return Ok(());
        };
        printer.summary(event, summary)
    }
}

/// The name of a bucket is no absolute path.
fn refuse_volatile(target: &Path) -> Result<(), Failure> {
    let found = target.is_absolute().then(|| outlive_media::file_system(target));
    let mut traps = found.into_iter().flatten().flat_map(|found| found.traps);
    traps.find(Trap::loses_flushed).map_or(Ok(()), |trap| {
        Err(Failure::usage(format!(
            "a backup in {} would not survive a power cut, because of its file system: {trap}; choose a folder on a disk, or accept the loss with --volatile-medium",
            target.display()
        )))
    })
}

/// Only Ctrl-C retires a follower. After a reboot or a lost terminal, the status must miss it.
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
    /// `None` for the whole site.
    name: Option<&'a str>,
    follows: bool,
    store: &'a Store,
}

impl Printer<'_> {
    /// `region` is empty for an event of the whole place.
    fn event(&self, region: &str, event: Event) {
        let name = if region.is_empty() {
            self.name.unwrap_or(SITE)
        } else {
            region
        };
        let place = self.store.name();
        let of = if self.name.is_none() && !region.is_empty() {
            format!(" of {region}")
        } else {
            String::new()
        };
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
            Event::Skipped(why) => format!("an older snapshot{of} is left out: {why}"),
            Event::Renewing(what) => {
                format!("the backup is damaged ({what}), so all of {name} is copied again")
            }
            Event::Unheard(why) => format!("the manager takes no reports for `outlive status`: {why}"),
            Event::StandingBy => {
                format!(
                    "another process backs up to {place}; this one goes on when that one ends or falls silent"
                )
            }
            Event::Failing(why) if self.follows => format!("{why}; the backup{of} keeps trying"),
            Event::Failing(why) => format!("the backup{of} has failed: {why}"),
            Event::Lacks(at_ms, other_ms) => format!(
                "the backup lacks the state of {name} at {}: restore that region by name, with --at {}",
                time(at_ms),
                time(other_ms)
            ),
            Event::Undeleted(why) => format!(
                "{place} keeps objects that are no longer needed ({why}); the backup goes on, and a run that may delete removes them"
            ),
            Event::Recovered => format!("the backup{of} works again"),
        };
        self.warn(&warning);
    }

    fn warn(&self, text: &str) {
        self.bar.suspend(|| self.output.warn(text));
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
            let event = event.replace('_', " ");
            let what = match self.name {
                Some(name) => with_ranks(name, regions),
                None => format!("{SITE} ({})", count(regions as u64, "region")),
            };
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

fn forget(name: Option<&str>, target: Option<&str>, invocation: &Invocation) -> Result<(), Failure> {
    let (session, subject) = (&invocation.session()?, name.unwrap_or(WHOLE_SITE));
    let targets = match target {
        Some(target) => outlive_backup::forget_target(session, subject, target)?,
        None => outlive_backup::forget(session, subject)?,
    };
    let value = json!({"region": name, "forgotten": targets});
    invocation.output.result(&value, || {
        let backups = count(targets.len() as u64, "backup");
        format!(
            "forgot {backups} of {}; one that still runs reports again",
            name.unwrap_or(SITE)
        )
    })
}
