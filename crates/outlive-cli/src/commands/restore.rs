//! `outlive restore`: makes a region, a folder or a site from one moment of a backup.

use std::path::PathBuf;

use clap::Args;
use outlive::status::RegionView;
use outlive_backup::{
    Catalog, Contents, Describer, Doubt, Outcome, Plan, Restore, Restored, Scope, Store, Target,
};
use serde_json::json;

use super::backup::{chosen, with_ranks};
use crate::backup_store::{self, KeyFile, PLACES};
use crate::creation::Copies;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::moment::Moment;
use crate::output::{Output, count, table, time};
use crate::progress;

/// Restore any moment of a stored backup: a region, a program's files, or a whole site
///
/// The result is what a crash at that moment would have left. Everything is verified. Without
/// --in-place nothing is replaced, and the result gets its name only when it is whole. Until then
/// it is NAME+restoring or FOLDER.outlive-restoring, which the same command removes when it is run
/// again. A single region belongs to you. It gets the original's copies and minimum, unless you
/// name others. Out of a site's backup, it also gets the original's rights. The timers and
/// consumers of a restored pair wait for `outlive activate`.
#[derive(Debug, Args)]
#[command(after_long_help = PLACES)]
#[command(mut_arg("copies", |it| it.help("Mirrors of the new region; default: as the original")))]
#[command(mut_arg("min_copies", |it| it.help("Let its commits wait while fewer mirrors are in sync; default: as the original")))]
pub(crate) struct RestoreCommand {
    /// The backup's folder or URL
    place: String,
    /// The region to take out of a site's backup
    region: Option<String>,
    /// Restore all regions with their settings and rights, and the identities, onto a new site.
    /// From an encrypted backup, the clients' context files work there too. If it is interrupted,
    /// the same command continues
    #[arg(long, conflicts_with_all = ["region", "name", "into"])]
    all: bool,
    /// The moment: "2026-12-26 14:05 +01:00", "3h ago" or @SECONDS. The offset is needed where
    /// local time is not UTC; default: the newest
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    at: Option<Moment>,
    /// Name of the new region; default: the original's
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Write a program's files into this new or empty folder instead; needs no server
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["name", "copies", "min_copies"])]
    into: Option<PathBuf>,
    /// Replace a program's files in its own region with those of --at. The program is ended, and
    /// its hosts start it again. The backup first gets the present files, so the same command leads
    /// back to them
    #[arg(long, conflicts_with_all = ["all", "name", "into", "copies", "min_copies"])]
    in_place: bool,
    #[command(flatten)]
    copies: Copies,
    #[command(flatten)]
    key: KeyFile,
}

impl RestoreCommand {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if let Some(remark) = self.at.and_then(Moment::remark) {
            invocation.output.warn(&format!("--at {remark}"));
        }
        let store = backup_store::open(&self.place, &self.key, invocation)?;
        let contents = Contents::read(&store)?;
        match (chosen(&contents, self.region.as_deref(), &store)?, self.all) {
            (Some(catalog), false) if self.in_place => self.in_place(&store, &contents, &catalog, invocation),
            (Some(catalog), false) => self.region(&contents, &catalog, invocation),
            (None, true) => self.site(&contents, invocation),
            (Some(catalog), true) => Err(Failure::usage(format!(
                "{} has only region {}: leave --all out",
                store.name(),
                catalog.name()
            ))),
            (None, false) => Err(Failure::usage(format!(
                "{} has a whole site: add {}the name of a region from `outlive backup ls`",
                store.name(),
                if self.in_place { "" } else { "--all, or " }
            ))),
        }
    }

    fn at_ms(&self) -> Option<u64> {
        self.at.map(|at| at.unix_ms)
    }

    fn region(&self, contents: &Contents, catalog: &Catalog, invocation: &Invocation) -> Result<(), Failure> {
        let restore = Restore::at(catalog, self.at_ms())?;
        let bar = progress::bytes("restoring", Some(restore.bytes()));
        let progress = &|bytes| bar.inc(bytes);
        let warn = |text: &str| bar.suspend(|| invocation.output.warn(text));
        self.warn_of_doubts(catalog, warn);
        if self.at.is_none() && contents.was_empty(catalog.name(), None) {
            warn("the region was recreated and is empty, so this is the last state of the one before");
        }
        let name = self.name.as_deref().unwrap_or(catalog.name());
        let restored = match &self.into {
            Some(folder) => restore.to_folder(folder, progress),
            None => Target::new(
                &invocation.session()?,
                contents,
                &|spec| self.copies.of(spec),
                &warn,
            )?
            .region(&restore, name, progress),
        };
        bar.finish_and_clear();
        let restored = restored.map_err(|error| match Failure::from(error) {
            failure if failure.exit == Exit::NoSpace && self.into.is_none() => failure.and(
                "a restore has no --size, and needs room for the contents of a pair or a directory, and otherwise a little more than the region had; a program's files can go --into a folder",
            ),
            failure => failure,
        })?;
        self.print(invocation.output, name, restored)?;
        if catalog.content() == "pair" {
            let note = format!("if it has timers or consumers, they wait for `outlive activate {name}`");
            invocation.output.note(&note);
        }
        Ok(())
    }

    fn in_place(
        &self,
        store: &Store,
        contents: &Contents,
        catalog: &Catalog,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        if self.at.is_none() {
            return Err(Failure::usage(format!(
                "--in-place needs --at, since the newest time, {}, may have the very files that you want to replace: `outlive backup ls` lists the others",
                time(catalog.until_ms())
            )));
        }
        let (restore, session, name) = (
            Restore::at(catalog, self.at_ms())?,
            invocation.session()?,
            catalog.name(),
        );
        let bar = progress::bytes("restoring", Some(restore.bytes()));
        self.warn_of_doubts(catalog, |text| bar.suspend(|| invocation.output.warn(text)));
        let describer = contents
            .is_site()
            .then(|| Describer::new(&session, store))
            .transpose()?;
        let describe = describer.map(|it| move |regions: &[RegionView]| it.site(regions));
        let back_up = || {
            let scope = describe
                .as_ref()
                .map_or(Scope::Region(name), |it| Scope::Site(it));
            Plan::new(&session, scope, store, &|_, _| {}).once_unless_followed()
        };
        let done = restore.in_place(&session, &back_up, &|bytes| bar.inc(bytes));
        bar.finish_and_clear();
        let (restored, replaced_ms) = done?;
        let value = json!({
            "region": name,
            "at_unix_ms": restored.at_ms,
            "commit_unix_ms": Some(restored.commit_ms).filter(|commit_ms| *commit_ms > 0),
            "replaced_unix_ms": replaced_ms,
        });
        invocation.output.result(&value, || {
            format!(
                "restored {name} in place as of {}; its hosts start the program again\nthe same command with --at {} leads back",
                time(restored.at_ms),
                time(replaced_ms)
            )
        })
    }

    fn site(&self, contents: &Contents, invocation: &Invocation) -> Result<(), Failure> {
        if let Some(at_ms) = self.at_ms()
            && contents.described().is_none_or(|it| at_ms <= it.until_ms)
            && let Some(name) = contents.region_lacking(at_ms)?
        {
            let whole = nearest_whole_times(contents, at_ms).map(|it| format!("use --at {}, or ", time(it)));
            return Err(Failure::new(
                Exit::NoSuchSet,
                format!(
                    "the backup does not have that time of region {name}, so nothing was restored: {}restore the regions by name",
                    whole.collect::<String>()
                ),
            ));
        }
        let (session, output) = (invocation.session()?, invocation.output);
        let bar = progress::bytes("restoring", None);
        let warn = |text: &str| bar.suspend(|| output.warn(text));
        let adjust = |spec| self.copies.of(spec);
        let target = Target::new(&session, contents, &adjust, &warn)?;
        let outcomes = target.all_regions(self.at_ms(), &|bytes| bar.inc(bytes));
        bar.finish_and_clear();
        let (outcomes, access) = (outcomes?, target.access()?);
        let left_out = contents.catalogs().filter(|it| !outcomes.contains_key(it.name()));
        let left_out: Vec<_> = left_out.collect();
        if let Some(last) = left_out.iter().max_by_key(|it| it.until_ms()) {
            warn(&format!(
                "the backup also has {} that the site lacked at that time, such as {} until {}: see `outlive backup ls`",
                count(left_out.len() as u64, "region"),
                last.name(),
                time(last.until_ms())
            ));
        }
        let (mut rows, mut values, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (name, outcome) in outcomes {
            let warn = |text: &str| warn(&format!("{name}: {text}"));
            let (word, at_ms) = match outcome {
                Ok(outcome) => self.explain(outcome, contents.region(&name).ok(), warn),
                Err(error) => {
                    let failure = Failure::from(error);
                    warn(&failure.message);
                    failed.push(failure.exit);
                    ("failed", None)
                }
            };
            values.push(json!({"region": name, "result": word, "at_unix_ms": at_ms}));
            rows.push([name, word.replace('_', " "), at_ms.map_or("-".to_owned(), time)]);
        }
        if failed.is_empty() {
            target.complete()?;
        }
        let value = json!({"regions": values, "identities": access.identities, "admits_old_clients": access.admits_old_clients});
        output.result(&value, || {
            let regions = count((rows.len() - failed.len()) as u64, "region");
            let clients = if access.admits_old_clients {
                "; the clients' context files work here"
            } else {
                ""
            };
            format!(
                "{}\nrestored: {regions} and the identities{clients}",
                table(["region", "result", "as of"], rows)
            )
        })?;
        if let Some(exit) = failed.first() {
            let missing = format!("{} could not be restored", count(failed.len() as u64, "region"));
            return Err(Failure::new(*exit, missing).and("remove the cause and repeat this command before their services start; to do without them, or after restoring them by name, run `outlive backup forget --all`"));
        }
        output.note("unless this is a drill: run `outlive login --at HOST` on each client if the addresses are new, start the services, run `outlive activate` for each pair with timers or consumers, and run the backup once with --take-over");
        Ok(())
    }

    /// The word for an outcome, and the time that the region has.
    fn explain(
        &self,
        outcome: Outcome,
        catalog: Option<Catalog>,
        warn: impl Fn(&str),
    ) -> (&'static str, Option<u64>) {
        match (outcome, catalog) {
            (Outcome::Restored(_) | Outcome::Done, Some(catalog)) => self.warn_of_doubts(&catalog, warn),
            (Outcome::Empty, Some(catalog)) => warn(&format!(
                "the region was empty at that time, but the backup has other states of that name, the last at {}",
                time(catalog.until_ms())
            )),
            (_, None) => {}
        }
        match outcome {
            Outcome::Restored(restored) => ("restored", Some(restored.at_ms)),
            Outcome::Empty => ("empty", None),
            Outcome::Done => ("restored_earlier", None),
        }
    }

    /// Says why the result may not be the state that the user expects.
    fn warn_of_doubts(&self, catalog: &Catalog, warn: impl Fn(&str)) {
        for doubt in self.at.iter().flat_map(|at| catalog.doubts(at.unix_ms)) {
            warn(match doubt {
                Doubt::Restart => {
                    "the unit restarted or changed before the backup had seen that time: if it got an older medium, or a mirror was promoted, the result lacks the commits that were lost then"
                }
                Doubt::Clock => {
                    "commits around that time were delayed, or their owner's clock was wrong, so the result may end at an earlier or later commit: check it"
                }
            });
        }
        // Damage to an earlier time must not keep this one from being restored.
        if self.at.is_none()
            && let Ok(Some(before_ms)) = catalog.before_going_back()
        {
            warn(&format!(
                "the region has gone back, as on an older medium, so its newest state may lack commits that this backup has: --at {} restores the state before that",
                time(before_ms)
            ));
        }
        if let Ok(Some(before_ms)) = catalog.before_replacement(self.at_ms()) {
            warn(&format!(
                "this region has replaced another one of its name: --at {} restores the last state of that one",
                time(before_ms)
            ));
        }
    }

    fn print(&self, output: Output, name: &str, restored: Restored) -> Result<(), Failure> {
        if restored.has_changed_owners {
            output.warn(
                "all files belong to you now: restore as root to keep their owners and `trusted.` attributes",
            );
        }
        let folder = self.into.as_ref().map(|folder| folder.to_string_lossy());
        let commit_ms = Some(restored.commit_ms).filter(|commit_ms| *commit_ms > 0);
        let value = json!({
            "region": folder.is_none().then_some(name),
            "folder": folder,
            "at_unix_ms": restored.at_ms,
            "commit_unix_ms": commit_ms,
        });
        output.result(&value, || {
            let what = folder.map_or_else(|| with_ranks(name, restored.regions), |it| format!("folder {it}"));
            let commit = commit_ms.map_or("none yet".to_owned(), time);
            format!(
                "restored: {what} as of {} (last commit: {commit})",
                time(restored.at_ms)
            )
        })
    }
}

/// The last time before this one that restores all regions, and the first after it.
fn nearest_whole_times(contents: &Contents, at_ms: u64) -> impl Iterator<Item = u64> {
    let stretches = contents.site_stretches().unwrap_or_default();
    let before = stretches.iter().map(|it| it.until_ms).rfind(|it| *it < at_ms);
    let after = stretches.iter().map(|it| it.from_ms).find(|it| *it > at_ms);
    before.into_iter().chain(after)
}
