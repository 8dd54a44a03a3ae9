//! `outlive copy`: copies a region to another unit or to a region of another size, once or
//! continuously.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use outlive::admin::AccessRight;
use outlive::group::Group;
use outlive::layers::{Content, Duty, Relation, Renewal};
use outlive::status::RegionView;
use outlive::writing::RegionKind;
use outlive::{Backup, Error, RegionSpec, Reshape, Session};
use outlive_backup::Fit;
use outlive_layout::Geometry;
use serde_json::json;

use crate::copier::{Copier, CopyError, Earlier, Shards, Terms};
use crate::creation::{Copies, create};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::open_args::OpenArgs;
use crate::output::{Output, size};
use crate::quantity::{parse_size, parse_time};
use crate::{contents, fetch, progress};

/// How often a region that has gone back is compared with the copy. That reads its journal.
const COMPARE_EVERY: Duration = Duration::from_secs(1);
/// How long its owner gets to write the lost commits back. Only the follower's end shows in the
/// status, so it does not wait for an operator.
const WRITE_BACK_WITHIN: Duration = Duration::from_secs(10);

/// Copy a region's sets to another unit, or to a region of another size
///
/// Creates the copy, and stores in it every snapshot that is kept and the updates after the newest
/// one, with their times. The original is only read: options such as --take-over, --wait and
/// --accept-loss apply to the copy. Of a group, such as an MPI job, it copies the last step with
/// the shards of all ranks. The timers and consumers of a copied pair wait for `outlive activate`.
///
/// With --follow it also copies later sets, so that the data survives the loss of the original's
/// medium. It waits while the original is unreachable, and exits on Ctrl-C, or when another process
/// takes the copy over. A program's directory can only be copied once, to a new region; use
/// `outlive backup` to follow one.
///
/// Beyond 32 MiB, sets pass through temporary files in TMPDIR, or else in /var/tmp.
#[derive(Debug, Args)]
pub(crate) struct Copy {
    /// The region
    name: String,
    /// Name of the copy; default: the same, on the unit of --to
    copy: Option<String>,
    /// Context file of the unit that gets the copy; default: the region's own unit
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Keep running, and copy each new commit
    #[arg(long)]
    follow: bool,
    /// With --follow: how often to poll for new commits
    #[arg(long, value_name = "TIME", default_value = "20ms", value_parser = parse_time)]
    every: Duration,
    /// Renew an earlier copy of this region. Anything else also needs --accept-loss: the copy of
    /// another region of this name, what a service has written to the copy, or commits that the
    /// original has lost
    #[arg(long)]
    replace: bool,
    /// With --replace: replace the copy's contents even if the original is empty
    #[arg(long, requires = "replace")]
    allow_empty: bool,
    /// Size of a new copy; default: the original's
    #[arg(long, value_parser = parse_size)]
    size: Option<u64>,
    /// Largest snapshot of a new copy; default: the original's, or less if --size requires that
    #[arg(long, value_parser = parse_size)]
    max_snapshot: Option<u64>,
    #[command(flatten)]
    copies: Copies,
    #[command(flatten)]
    opening: OpenArgs,
}

impl Copy {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let interrupt = Interrupt::catch()?;
        let session = invocation.session()?;
        let mut region = session.describe(&self.name)?;
        let mut backup = fetch::open(&session, &self.name)?;
        let there = match &self.to {
            Some(context) => invocation
                .session_at(context)
                .map_err(|failure| failure.and("this is about the unit of --to"))?,
            None => session.clone(),
        };
        if backup.raw_part_bytes()? > 0 {
            return self.copy_directory(invocation, &mut backup, &there, &interrupt);
        }
        region.max_snapshot = backup.max_snapshot()?;
        let name = self.copy.as_ref().unwrap_or(&self.name);
        self.copies.warn_if_other(&there, name, invocation.output);
        let mut copier = self.open(&session, &there, &region, &mut backup, invocation.output)?;
        let spinner = progress::spinner("copying");
        let copied = copier.copy_new(&mut backup, &interrupt);
        spinner.finish_and_clear();
        copied?;
        for shard in copier.shards.regions().filter(|_| self.to.is_none()) {
            share(&there, &there.describe(name)?, shard)?;
        }
        copier.tell(invocation, "copied")?;
        if self.follow {
            crate::spool::start();
            // After a failure, the status of the copy's site must miss this process.
            copier.primary.stay_open();
            self.follow(invocation, &mut copier, &mut backup, &interrupt)?;
            copier.tell(invocation, "ended")?;
        }
        copier.primary.close()?;
        Ok(())
    }

    fn copy_directory(
        &self,
        invocation: &Invocation,
        source: &mut Backup,
        there: &Session,
        interrupt: &Interrupt,
    ) -> Result<(), Failure> {
        let (region, name) = (&self.name, self.copy.as_ref().unwrap_or(&self.name));
        if self.follow || self.replace || self.size.or(self.max_snapshot).is_some() {
            return Err(Failure::usage(format!(
                "region {region} holds the files of a directory, which is copied only once, to a new region like it: leave out --follow, --replace, --size and --max-snapshot, or use `outlive backup --follow`"
            )));
        }
        let spinner = progress::spinner("copying");
        let copied =
            outlive_backup::copy_directory(source, (there, name), |spec| self.copies.of(spec), &|| {
                interrupt.is_set()
            });
        spinner.finish_and_clear();
        let outlive_backup::Copied {
            sets,
            bytes,
            sequence,
        } = copied?;
        if self.to.is_none() {
            share(there, &source.region(), name)?;
        }
        let value = json!({
            "event": "copied",
            "region": region,
            "copy": name,
            "sets": sets,
            "bytes": bytes,
            "sequence": sequence,
            "last": null,
        });
        let text = || {
            format!(
                "copied: region {region} up to sequence {sequence} in {name} ({})",
                size(bytes)
            )
        };
        invocation.output.result(&value, text)
    }

    /// Keeps --replace from erasing commits that the original lacks. Returns what has become of the
    /// copy's state there, if that was asked.
    fn refuse_loss(
        &self,
        original: &mut Backup,
        there: &Session,
        copy: &RegionView,
    ) -> Result<Option<Relation>, Failure> {
        if !self.replace || self.opening.accept_loss {
            return Ok(None);
        }
        let mut reader = there.backup(&copy.name).map_err(CopyError::Copy)?;
        let region = &self.name;
        let holds = match original.renewal_of(&mut reader, copy.purpose.duty)? {
            Renewal::OfCopy(relation) if relation.is_missing() => {
                return Err(Failure::new(Exit::Corrupt, self.copy_is_newer()));
            }
            Renewal::OfCopy(relation) => return Ok(Some(relation)),
            Renewal::OfOtherCopy => {
                format!("is the copy of another region than the present {region}, such as a deleted one")
            }
            Renewal::OfOwnCommits => format!("has commits that were not copied from {region}"),
        };
        Err(Failure::new(
            Exit::NotConfirmed,
            format!(
                "the destination {} {holds}, so it stays as it is: copy to another name, or discard what it holds with --accept-loss",
                copy.name
            ),
        ))
    }

    fn copy_is_newer(&self) -> String {
        format!(
            "region {} has gone back, and lacks commits that its copy has, so the copy stays as it is: to keep \
             them, copy it back over the region with --replace --accept-loss; to discard them, run this \
             command with those options",
            self.name
        )
    }

    /// Opens the copy; creates it if it does not exist.
    fn open(
        &self,
        here: &Session,
        there: &Session,
        region: &RegionView,
        source: &mut Backup,
        output: Output,
    ) -> Result<Copier, Failure> {
        let name = self.copy.as_ref().unwrap_or(&self.name);
        let mut renewed = None;
        let existing = match there.describe(name) {
            Ok(existing) if existing.id == region.id => {
                return Err(Failure::usage(format!(
                    "region {name} would be copied into itself: name the copy, or another unit's context with --to"
                )));
            }
            Ok(existing) if existing.generation > 0 && !self.replace => {
                return Err(Failure::new(
                    Exit::Exists,
                    format!("region {name} exists there and was used: --replace replaces what it holds"),
                ));
            }
            Ok(existing) => {
                // A newer copy may replace the same content, unless that is in use.
                let content = here.content(region)?;
                let renews = content == there.content(&existing)?
                    && match content {
                        Some(Content::Pair) => !contents::has_members(there, name)?,
                        Some(Content::Heap) => !existing.owner_alive,
                        Some(Content::TrainingRun) => true,
                        Some(Content::Group) => existing.purpose.duty == Some(Duty::Copy),
                        _ => false,
                    };
                if renews {
                    renewed = Some(name.clone());
                } else {
                    self.opening.check(there, &existing)?;
                }
                existing
            }
            Err(Error::NoSuchRegion { .. }) if region.kind == RegionKind::Checkpoint => {
                let spec = RegionSpec::checkpoint(self.size.unwrap_or(region.size))
                    .slots(region.slots)
                    .max_snapshot(self.max_snapshot_for(region, source)?)
                    .keep_for(source.keep_for()?);
                let made = create(there, name, &self.copies.of(spec))?;
                if self.to.is_none() {
                    share(there, region, name)?;
                }
                made
            }
            Err(error) => return Err(error.into()),
        };
        let mut relation = self.refuse_loss(source, there, &existing)?;
        let primary = self
            .opening
            .of_copy(renewed)
            .open_copy(there, name, region.purpose.clone())?;
        // Another owner may have committed since the check.
        if existing.owner_alive || primary.generation() != existing.generation + 1 {
            relation = self.refuse_loss(source, there, &existing)?;
        }
        let shards = Shards::new(
            Group::new(here, &self.name),
            self.copies.of_group(Group::new(there, name)),
            output,
        );
        let copier = Copier::new(source, primary, shards, output);
        if existing.generation == 0 {
            return Ok(copier);
        }
        let earlier = Earlier::new(fetch::open(there, name)?, relation == Some(Relation::Contained));
        let terms = Terms {
            allow_empty: self.allow_empty,
            has_own_size: self.size.or(self.max_snapshot).is_some(),
            follows: self.follow,
        };
        Ok(copier.over_other(earlier.map_err(CopyError::Copy)?, terms))
    }

    /// The largest snapshot of a new copy.
    fn max_snapshot_for(&self, region: &RegionView, source: &mut Backup) -> Result<u64, Failure> {
        let lacks_room =
            |size| size < region.size && Geometry::new(size, region.slots, region.max_snapshot).is_err();
        Ok(match (self.max_snapshot, self.size) {
            (None, Some(size)) if lacks_room(size) => {
                Fit::of(source, size, &Reshape::default())?.max_snapshot
            }
            (asked, _) => asked.unwrap_or(region.max_snapshot),
        })
    }

    /// Copies new sets until it is interrupted.
    fn follow(
        &self,
        invocation: &Invocation,
        copier: &mut Copier,
        backup: &mut Backup,
        interrupt: &Interrupt,
    ) -> Result<(), Failure> {
        let (mut reachable, mut behind_since) = (true, None::<Instant>);
        while !interrupt.is_set() {
            // Also checked while no sets arrive: a takeover of the copy ends this command.
            if let Some(error) = copier.primary.ended() {
                return Err(CopyError::Copy(error).into());
            }
            let copied = copier.copy_new(backup, interrupt);
            // A copy on the same medium has gone back too, and must not be recommended.
            if let Err(CopyError::Source(Error::WentBack { .. } | Error::Older { .. })) = copied {
                copier
                    .primary
                    .confirm()
                    .and_then(|it| it.wait())
                    .map_err(CopyError::Copy)?;
            }
            match copied {
                Ok(()) if reachable => {}
                Ok(()) => {
                    (reachable, behind_since) = (true, None);
                    copier.tell(invocation, "copied")?;
                }
                Err(CopyError::Source(Error::Unreachable { .. })) => {
                    if std::mem::replace(&mut reachable, false) {
                        copier.tell(invocation, "waiting")?;
                    }
                }
                // An owner that still has those commits may write them back.
                Err(CopyError::Source(Error::WentBack {
                    relation: Relation::Lost,
                    ..
                })) if behind_since.is_none_or(|at| at.elapsed() < WRITE_BACK_WITHIN) => {
                    if behind_since.is_none() {
                        behind_since = Some(Instant::now());
                        invocation.output.warn(&self.copy_is_newer());
                        copier.tell(invocation, "waiting")?;
                    }
                    reachable = false;
                    interrupt.pause(COMPARE_EVERY);
                }
                Err(CopyError::Source(Error::WentBack { .. })) => {
                    return Err(Failure::new(Exit::Corrupt, self.copy_is_newer()));
                }
                Err(CopyError::Source(error @ Error::Older { .. })) => {
                    return Err(Failure::from(error).and("the copy stays as it is"));
                }
                // The region's owner overwrote the sets before they were read; try again.
                Err(CopyError::Source(Error::Overwritten { .. })) => {}
                Err(CopyError::Interrupted(_)) => break,
                Err(error) => return Err(error.into()),
            }
            interrupt.pause(self.every);
        }
        Ok(())
    }
}

/// Gives the region's owners and readers the same rights on the copy. Only for a copy on the same
/// unit: another unit may have other identities.
fn share(session: &Session, region: &RegionView, copy: &str) -> Result<(), Failure> {
    for owner in &region.may_own {
        session.grant(copy, owner, AccessRight::Owner)?;
    }
    for reader in &region.may_read {
        session.grant(copy, reader, AccessRight::Reader)?;
    }
    Ok(())
}
