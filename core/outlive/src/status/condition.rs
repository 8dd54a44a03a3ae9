//! The facts about a member on which other processes act.

use outlive_proto::v1;
use serde::Serialize;

/// A fact about a member of a pair. Programs decide by these, because sentences may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Condition {
    /// It has stopped on request.
    Left,
    /// It no longer reports, but its connection has not ended. It may still run.
    Silent,
    /// It has acknowledged requests that its region lacks, and the region has later ones.
    Forked,
    /// Its program failed on its host, so it handed over.
    ProgramFailed,
    /// Its command for takeovers failed.
    HookFailed,
    /// It is no service, so it needs no backup and may end in any way.
    Job,
    /// Its program has closed the region and needs no successor. Only a last report says this.
    Finished,
    /// It has refused data for lack of room.
    Full,
    /// Its room will grow when the state needs more.
    CanGrow,
    /// It follows a primary, but cannot compare its state with that primary's.
    NotCompared,
    /// Its state equals the primary's but for an order, which may or may not matter.
    OrderDiffers,
    /// It had to kill a process when it last stopped its program on request.
    Killed,
}

impl Condition {
    /// The words with which a member begins to explain the condition.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Left => "it left",
            Self::Silent => "it has fallen silent",
            Self::Forked => "the histories of the pair part",
            Self::ProgramFailed => "the program failed on this host",
            Self::HookFailed => "--on-takeover failed here",
            Self::Job => "it is no service",
            Self::Finished => "it has finished",
            Self::Full => "it is full",
            Self::CanGrow => "it can grow",
            Self::NotCompared => "its state is not compared",
            Self::OrderDiffers => "its state has another order",
            Self::Killed => "its program was killed",
        }
    }

    pub(super) fn from_proto(condition: v1::Condition) -> Option<Self> {
        Some(match condition {
            v1::Condition::Unspecified => return None,
            v1::Condition::Left => Self::Left,
            v1::Condition::Silent => Self::Silent,
            v1::Condition::Forked => Self::Forked,
            v1::Condition::ProgramFailed => Self::ProgramFailed,
            v1::Condition::HookFailed => Self::HookFailed,
            v1::Condition::Job => Self::Job,
            v1::Condition::Finished => Self::Finished,
            v1::Condition::Full => Self::Full,
            v1::Condition::CanGrow => Self::CanGrow,
            v1::Condition::NotCompared => Self::NotCompared,
            v1::Condition::OrderDiffers => Self::OrderDiffers,
            v1::Condition::Killed => Self::Killed,
        })
    }

    pub(crate) fn to_proto(self) -> v1::Condition {
        match self {
            Self::Left => v1::Condition::Left,
            Self::Silent => v1::Condition::Silent,
            Self::Forked => v1::Condition::Forked,
            Self::ProgramFailed => v1::Condition::ProgramFailed,
            Self::HookFailed => v1::Condition::HookFailed,
            Self::Job => v1::Condition::Job,
            Self::Finished => v1::Condition::Finished,
            Self::Full => v1::Condition::Full,
            Self::CanGrow => v1::Condition::CanGrow,
            Self::NotCompared => v1::Condition::NotCompared,
            Self::OrderDiffers => v1::Condition::OrderDiffers,
            Self::Killed => v1::Condition::Killed,
        }
    }
}
