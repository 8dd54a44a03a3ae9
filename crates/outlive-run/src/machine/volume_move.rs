//! The steps by which a volume's folder moves into the directory.
//!
//! ```text
//!           announce           park, link, copy          install, record
//! nothing ───────────► copying ────────────────► copied ────────────────► arrived
//! ```
//!
//! The region records the stage of a move with its id, and the host that makes it keeps the same id
//! on its own disk. Each step can be interrupted, and the next one follows from the [`Facts`]
//! alone.
//!
//! - A volume gets its name in the directory only when it is whole. Until then no other host starts
//!   the service.
//! - The original is deleted only when the region has committed that this very move has arrived.
//!   Any other volume of that name may be another host's, so the original is then set aside.
//! - An incomplete copy is deleted only while its original exists.

use serde::{Deserialize, Serialize};

use super::bugs::Bug;

/// How far a move has come. The names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    Copying,
    /// The copy is whole, and may still lack the volume's name.
    Copied,
    Arrived,
    /// An operator has let another host go on without it.
    Abandoned,
}

/// The move that the directory records for a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recorded {
    Nothing,
    Own(Stage),
    Foreign(Stage),
}

/// What is at the path at which the engine looks for the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Nothing, or an empty folder.
    Empty,
    Files,
    /// Files that the engine has just copied from an image.
    Seed,
    /// The link into the directory.
    Link,
}

/// The folder from which the copy is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Original {
    Absent,
    /// The source, which has got another name so that no container writes to it.
    Parked,
    /// What an interrupted move of release 0.5.0 has left. It is only read.
    Leftover,
}

/// What the host wants of the move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Put the volume among the local files, before they fill the region.
    Gather,
    /// Put it into the mounted directory, whose changes the region commits.
    Commit,
    /// Leave the original in its place, unless the volume has arrived.
    Cancel,
}

/// What a host finds of one of its moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) recorded: Recorded,
    /// The directory has a volume of this name.
    pub(crate) has_volume: bool,
    /// The directory has this move's copy, which may be incomplete.
    pub(crate) has_copy: bool,
    pub(crate) source: Source,
    pub(crate) original: Original,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Record this move, at this stage.
    Record(Stage),
    /// Remove the record of this move.
    Withdraw,
    Park,
    Unpark,
    /// Put the link in the place of an empty source.
    Link,
    SetSourceAside,
    DeleteSeed,
    /// Copy the original, sync the copy, and record [`Stage::Copied`].
    Copy,
    DeleteCopy,
    /// Give the copy the volume's name.
    Install,
    /// Wait until the directory's changes are committed, and delete the parked folder.
    DeleteOriginal,
    SetOriginalAside,
}

/// Why a move has no further step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The host can forget it.
    Done,
    /// The original stays until the region has the volume.
    Uncommitted,
    /// Another host is to finish its own move first.
    Blocked,
}

impl Facts {
    /// Whether a host must wait for another one that has the volume's files.
    pub(crate) fn is_awaited(&self) -> bool {
        let is_foreign = matches!(self.recorded, Recorded::Foreign(Stage::Copying | Stage::Copied));
        is_foreign
            && !self.has_volume
            && self.original != Original::Leftover
            && !Bug::ServesWithoutVolume.is_planted()
    }

    pub(crate) fn next(&self, goal: Goal) -> Result<Step, End> {
        let is_copied = self.recorded == Recorded::Own(Stage::Copied);
        match (self.has_copy, self.original) {
            // The name is free only for a move that goes on. Without this record, the volume of
            // another host would pass for the copy once that is deleted.
            (true, _) if is_copied && (self.has_volume || goal == Goal::Cancel) => {
                Ok(Step::Record(Stage::Copying))
            }
            (true, Original::Parked | Original::Leftover) if !is_copied => Ok(Step::DeleteCopy),
            _ if self.has_volume => self.clean_up(goal),
            // A copy without an original was made by a rename, so it cannot be given up.
            (false, _) if goal == Goal::Cancel => self.cancel(),
            (true, _) if goal == Goal::Cancel => Ok(Step::Install),
            _ => self.advance(),
        }
    }

    fn advance(&self) -> Result<Step, End> {
        match (self.recorded, self.original) {
            _ if self.is_awaited() => Err(End::Blocked),
            (Recorded::Own(Stage::Copied), _) if self.has_copy => Ok(Step::Install),
            (Recorded::Own(Stage::Copying), Original::Absent) if self.has_copy => {
                Ok(Step::Record(Stage::Copied))
            }
            (Recorded::Own(Stage::Copying), Original::Absent) => Ok(Step::Park),
            (Recorded::Own(Stage::Copying), _) => Ok(self.link().unwrap_or(Step::Copy)),
            _ => Ok(Step::Record(Stage::Copying)),
        }
    }

    fn clean_up(&self, goal: Goal) -> Result<Step, End> {
        match (self.recorded, self.original, goal) {
            _ if let Some(step) = self.link() => Ok(step),
            (Recorded::Own(Stage::Copied), ..) => Ok(Step::Record(Stage::Arrived)),
            (_, Original::Absent | Original::Leftover, _) => Err(End::Done),
            (Recorded::Own(Stage::Arrived), _, Goal::Gather) => Err(End::Uncommitted),
            (Recorded::Own(Stage::Arrived), _, Goal::Commit) => Ok(Step::DeleteOriginal),
            _ if Bug::TrustsAnyVolume.is_planted() => Ok(Step::DeleteOriginal),
            _ => Ok(Step::SetOriginalAside),
        }
    }

    fn cancel(&self) -> Result<Step, End> {
        match (self.original, self.source, self.recorded) {
            (Original::Absent, _, Recorded::Own(_)) => Ok(Step::Withdraw),
            (Original::Absent, ..) => Err(End::Done),
            (_, Source::Files | Source::Seed, _) => Ok(Step::SetSourceAside),
            _ => Ok(Step::Unpark),
        }
    }

    /// The next step towards a link in the source's place.
    fn link(&self) -> Option<Step> {
        match self.source {
            Source::Empty => Some(Step::Link),
            Source::Files => Some(Step::SetSourceAside),
            Source::Seed => Some(Step::DeleteSeed),
            Source::Link => None,
        }
    }
}
