//! `outlive region resize`: changes a region's size and the snapshots that it keeps.
//!
//! Growing a region, or spreading its snapshots differently, happens in place. Any other change
//! needs a different layout; see [`Primary::reshape`].

use std::cell::Cell;

use clap::{ArgGroup, Args};
use outlive::layers::{Content, Declaration};
use outlive::status::RegionView;
use outlive::{Error, OpenOptions, Primary, Reshape, Session};
use outlive_backup::Fit;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::open_args::{self, Owned};
use crate::output::{size, time};
use crate::quantity::{Retention, parse_size};
use crate::slots::Slots;
use crate::{confirm, contents, progress, views};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args(["size", "keep", "slots", "max_snapshot", "keep_for"])))]
pub(super) struct Resize {
    name: String,
    #[command(flatten)]
    wanted: Wanted,
    #[command(flatten)]
    owned: Owned,
    /// Do not ask before earlier snapshots of a pair are dropped that do not fit
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
struct Wanted {
    /// New size; if it is too small, the error names the least one. More room goes to the journal,
    /// unless you also raise --max-snapshot. Default: as large as needed for the other options
    #[arg(long, value_parser = parse_size)]
    size: Option<u64>,
    #[command(flatten)]
    slots: Slots,
    /// Largest snapshot
    #[arg(long, value_parser = parse_size)]
    max_snapshot: Option<u64>,
    /// Spread the kept snapshots over this time, such as 30d, with more recent ones than old ones;
    /// 0 keeps only the newest ones
    #[arg(long, value_name = "TIME", value_parser = Retention::parse)]
    keep_for: Option<Retention>,
}

impl Resize {
    pub(super) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?.declaring(Declaration::maintenance());
        let region = self.region(&session)?;
        let smaller = self.wanted.size.filter(|size| *size < region.size);
        // Before the open, which would fence the primary if --take-over is given.
        if smaller.is_some() {
            self.refuse_if_busy(&session)?;
        }
        let options = OpenOptions {
            take_over: self.owned.take_over,
            owner: open_args::owner(None),
            ..OpenOptions::default()
        };
        let open = || session.primary(&self.name, &options);
        let primary = self.owned.open(&session, &self.name, open)?;
        primary.await_min_copies()?;
        let changes_snapshots = self.wanted.changes_snapshots(&region);
        if changes_snapshots && primary.raw_part_bytes() > 0 {
            return Err(Failure::usage(format!(
                "region {} holds the files of a directory, so only its size can change: use --size alone",
                self.name
            )));
        }
        if let Some(size) = smaller {
            self.confirm_shrink(&session, size)?;
            self.shrink(invocation, &session, primary, size)?;
        } else if changes_snapshots {
            self.lay_out_anew(&session, primary)?;
        } else {
            let changed = self.change(&primary);
            primary.close()?;
            changed?;
        }
        let region = self.region(&session)?;
        invocation.output.result(&views::region(&region), || {
            format!(
                "region {} now has {}, and {} slots for snapshots of at most {}",
                region.name,
                size(region.size),
                region.slots,
                size(region.max_snapshot)
            )
        })
    }

    /// The region, if possible with its present limit for snapshots.
    fn region(&self, session: &Session) -> Result<RegionView, Failure> {
        let mut region = session.describe(&self.name)?;
        region.max_snapshot = contents::max_snapshot(session, &region).unwrap_or(region.max_snapshot);
        Ok(region)
    }

    /// Changes the region in place.
    fn change(&self, primary: &Primary) -> Result<(), Error> {
        if let Some(size) = self.wanted.size {
            primary.resize(size)?;
        }
        self.wanted
            .keep_for
            .map_or(Ok(()), |kept| primary.keep_for(kept.time))
    }

    fn lay_out_anew(&self, session: &Session, mut primary: Primary) -> Result<(), Failure> {
        self.refuse_if_busy(session)?;
        let (interrupt, wanted) = (Interrupt::catch()?, self.wanted.reshape());
        let spinner = progress::spinner("copying");
        let reshaped = primary.reshape_while(&wanted, || interrupt.check().map_err(Advised));
        spinner.finish_and_clear();
        reshaped.map_err(|Advised(failure)| failure)?;
        Ok(primary.close()?)
    }

    /// Only a pair's earlier snapshots are ever left out, since its state does not depend on them.
    fn confirm_shrink(&self, session: &Session, size: u64) -> Result<(), Failure> {
        let (name, mut source) = (&self.name, session.backup(&self.name)?);
        if source.content()? != Some(Content::Pair) {
            return Ok(());
        }
        let left_out = Fit::of(&mut source, size, &self.wanted.reshape())?.left_out;
        if left_out.is_empty() {
            return Ok(());
        }
        let times = Vec::from_iter(left_out.iter().map(|it| time(it.unix_ms))).join(" and ");
        let what = format!("dropping the earlier state of {times} from region {name}");
        let way_out = format!(
            "that does not fit, and the pair's present state is complete without it; to keep it, first run `outlive copy {name} {name}-before`"
        );
        confirm::destroying_unless(&what, &way_out, self.yes)
    }

    fn shrink(
        &self,
        invocation: &Invocation,
        session: &Session,
        mut primary: Primary,
        size: u64,
    ) -> Result<(), Failure> {
        let (interrupt, stopped) = (Interrupt::catch()?, Cell::new(None));
        // A member that starts meanwhile would follow the region that is about to be deleted.
        let go_on = || {
            interrupt
                .check()
                .and_then(|()| self.refuse_if_busy(session))
                .map_err(|failure| {
                    stopped.set(Some(failure.and("nothing was changed")));
                    outlive_backup::Error::Interrupted
                })
        };
        let spinner = progress::spinner("copying");
        let shrunk = outlive_backup::shrink(session, &mut primary, size, &self.wanted.reshape(), &go_on);
        spinner.finish_and_clear();
        let left_out = shrunk.map_err(|error| match error {
            outlive_backup::Error::Region(error) => Advised::from(error).0,
            error => stopped.take().unwrap_or_else(|| error.into()),
        })?;
        left_out
            .iter()
            .for_each(|it| invocation.output.warn(&views::left_out(it)));
        Ok(primary.close()?)
    }

    /// Refuses to replace a region that members use, or that is being moved.
    fn refuse_if_busy(&self, session: &Session) -> Result<(), Failure> {
        if session.describe(&self.name)?.moving.is_some() {
            return Err(Failure::usage(format!(
                "a member of region {name} is being moved: wait until `outlive region show {name}` shows no move, or end it with `outlive region move {name} --cancel`",
                name = self.name
            )));
        }
        if !contents::has_members(session, &self.name)? {
            return Ok(());
        }
        let message = format!(
            "members of the pair {name} are alive, and would lose their region: stop them first with `outlive stop {name}`",
            name = self.name
        );
        Err(Failure::new(Exit::Owned, message))
    }
}

/// Why a region was not given a new layout, with what to do about it.
struct Advised(Failure);

impl From<Error> for Advised {
    fn from(error: Error) -> Self {
        let failure = Failure::from(error.clone());
        Self(match error {
            Error::RegionExists { region } => failure.and(&format!(
                "an earlier attempt was interrupted and left it: remove it with `outlive region rm {region}`"
            )),
            Error::NoSpace { .. } => {
                failure.and("the other layout is made beside the region, which is deleted afterwards")
            }
            _ => failure,
        })
    }
}

impl Wanted {
    fn reshape(&self) -> Reshape {
        Reshape {
            slots: self.slots.wanted(),
            max_snapshot: self.max_snapshot,
            size: self.size,
            keep_for: self.keep_for.map(|kept| kept.time),
            discard_leftover: false,
        }
    }

    fn changes_snapshots(&self, region: &RegionView) -> bool {
        let changes = |wanted: Option<u64>, now: u64| wanted.is_some_and(|wanted| wanted != now);
        changes(self.slots.wanted().map(u64::from), region.slots.into())
            || changes(self.max_snapshot, region.max_snapshot)
    }
}
