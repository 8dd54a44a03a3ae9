//! `outlive restore`: makes a region or a folder from one moment of a backup.

use std::path::PathBuf;

use clap::Args;
use outlive_backup::{Catalog, Doubt, Restore, Restored};
use serde_json::json;

use super::backup::with_ranks;
use crate::backup_store::{self, PLACES};
use crate::creation::Copies;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::moment::Moment;
use crate::output::{Output, time};
use crate::progress;

/// Restore any moment of a stored backup, as a new region or into a folder
///
/// The result is what a crash at that moment would have left. Everything is verified, nothing is
/// replaced, and the result gets its name only when it is whole. Until then it is NAME+restoring or
/// FOLDER.outlive-restoring, which the same command removes when it is run again. A new region
/// belongs to you; `outlive region grant` adds other identities.
#[derive(Debug, Args)]
#[command(after_long_help = PLACES)]
pub(crate) struct RestoreCommand {
    /// The backup's folder or URL
    place: String,
    /// The moment: "2026-12-26 14:05 +01:00", "3h ago" or @SECONDS, in UTC unless it has an offset;
    /// default: the newest
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    at: Option<Moment>,
    /// Name of the new region; default: the original's
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Write a program's files into this new or empty folder instead; needs no server
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["name", "copies", "min_copies"])]
    into: Option<PathBuf>,
    #[command(flatten)]
    copies: Copies,
}

impl RestoreCommand {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if let Some(remark) = self.at.and_then(Moment::remark) {
            invocation.output.warn(&format!("--at {remark}"));
        }
        let catalog = Catalog::read(&backup_store::open(&self.place, invocation)?)?;
        let restore = Restore::at(&catalog, self.at.map(|at| at.unix_ms))?;
        for doubt in self.at.iter().flat_map(|at| catalog.doubts(at.unix_ms)) {
            invocation.output.warn(match doubt {
                Doubt::Restart => "the unit restarted or changed before the backup had seen that time: if it got an older medium, or a mirror was promoted, the result lacks the commits that were lost then",
                Doubt::Clock => "commits around that time were delayed, or their owner's clock was wrong, so the result may end at an earlier or later commit: check it",
            });
        }
        // Damage to an earlier time must not keep the newest state from being restored.
        if self.at.is_none()
            && let Ok(Some(before_ms)) = catalog.before_going_back()
        {
            invocation.output.warn(&format!(
        "the region has gone back, as on an older medium, so its newest state may lack commits that this backup has: --at {} restores the state before that",
        time(before_ms)
    ));
        }
        let name = self.name.as_deref().unwrap_or(catalog.name());
        let bar = progress::bytes("restoring", Some(restore.bytes()));
        let progress = &|bytes| bar.inc(bytes);
        let restored = match &self.into {
            Some(folder) => restore.to_folder(folder, progress),
            None => restore.to_regions(
                &invocation.session()?,
                name,
                |spec| self.copies.of(spec),
                progress,
            ),
        };
        bar.finish_and_clear();
        let restored = restored.map_err(|error| match Failure::from(error) {
            failure if failure.exit == Exit::NoSpace && self.into.is_none() => failure.and(
                "a restore has no --size, and needs a little more room than the region had; a program's files can go --into a folder",
            ),
            failure => failure,
        })?;
        self.print(invocation.output, name, restored)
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
