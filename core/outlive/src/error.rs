//! The errors of this crate.

use std::path::PathBuf;
use std::time::Duration;

use outlive_fabric::{Refusal, RegionId};
use outlive_layout::{Finding, ReadError, WriteError};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use thiserror::Error as ThisError;

use crate::Level;
use crate::layers::{Content, Relation};

/// Every error of the library. Cheap to clone, because one failure may end many commits.
#[derive(Clone, Debug, ThisError)]
#[non_exhaustive]
pub enum Error {
    /// There is no usable context file.
    #[error("context file {}: {problem}", path.display())]
    Context {
        /// Its path.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// No region of that name.
    #[error("no such region: {region}")]
    NoSuchRegion {
        /// The name. If another region has that name now, also the identity of the region that was
        /// meant.
        region: String,
    },
    /// No pair of that name.
    #[error("no such pair: {pair}")]
    NoSuchPair {
        /// The name.
        pair: String,
    },
    /// A region of that name exists.
    #[error("region {region} exists already")]
    RegionExists {
        /// The name.
        region: String,
    },
    /// Another primary is alive.
    #[error("region {region} is owned by {owner} (generation {generation})")]
    Owned {
        /// The region's name.
        region: String,
        /// The owner's advertised address or label.
        owner: String,
        /// Its generation.
        generation: u64,
    },
    /// Another primary took over. This is final: the fenced primary can no longer change the
    /// region.
    #[error("fenced: region {region} is now at generation {generation}")]
    Fenced {
        /// The region's name.
        region: String,
        /// The region's present generation; 0 if it is not known.
        generation: u64,
    },
    /// Another process took over first.
    #[error("lost the race for region {region}: it is now at generation {generation}")]
    LostRace {
        /// The region's name.
        region: String,
        /// The region's present generation.
        generation: u64,
    },
    /// The old connections did not confirm that they stopped, so the region was not granted.
    #[error("the old primary of region {region} could not be confirmed stopped: {reason}")]
    FenceUnconfirmed {
        /// The region's name.
        region: String,
        /// What the manager said.
        reason: String,
    },
    /// The unit has no room for the region, or there are too few units for its copies.
    #[error("{reason}")]
    NoSpace {
        /// What the manager said.
        reason: String,
    },
    /// The disk that holds the unit's medium is full, and this operation had to write there.
    /// Nothing else is affected. The same operation succeeds once there is room.
    #[error("{reason}")]
    DiskFull {
        /// What the unit said, and how much space to free.
        reason: String,
    },
    /// The journal is full; save a snapshot to make room.
    #[error(
        "region {region} is full: the journal has {free} bytes free and the set needs {needed}; save a snapshot to make room"
    )]
    JournalFull {
        /// The region's name.
        region: String,
        /// Bytes that the set needs.
        needed: u64,
        /// Bytes that are free.
        free: u64,
    },
    /// The set is larger than the region can ever hold.
    #[error("a set of {bytes} bytes is larger than region {region} takes ({limit} bytes)")]
    TooLarge {
        /// The region's name.
        region: String,
        /// Bytes of the set.
        bytes: u64,
        /// Largest possible set, in bytes.
        limit: u64,
    },
    /// The credentials do not allow the operation.
    #[error("no access: {reason}")]
    NoAccess {
        /// Why access was refused.
        reason: String,
        /// The missing right, if the manager named one: `reader`, `owner`, `holder` (the identity
        /// that opened this generation), `administrator`.
        missing: Option<String>,
    },
    /// The manager or the unit could not be reached.
    #[error("{what} at {address} is unreachable, tried for {:.1} s ({reason})", tried.as_secs_f64())]
    Unreachable {
        /// Manager or unit.
        what: &'static str,
        /// The address that was tried.
        address: String,
        /// How long it was tried.
        tried: Duration,
        /// The last failure.
        reason: String,
    },
    /// A committed set no longer verifies.
    #[error("region {region}: set {sequence} is corrupt, at offset {offset}")]
    Corrupt {
        /// The region's name.
        region: String,
        /// Sequence of the set. If its own header is broken, the first sequence that is missing.
        sequence: u64,
        /// Position in bytes from the start of the region's data.
        offset: u64,
    },
    /// The unit no longer holds sets that were committed. It lost sets that were only placed.
    #[error("region {region} lost the committed sets {from} to {to}")]
    Lost {
        /// The region's name.
        region: String,
        /// First lost sequence.
        from: u64,
        /// Last lost sequence.
        to: u64,
    },
    /// The unit serves an older copy of its medium: its generation of the region is lower than the
    /// one that this process has seen. Nothing was changed. A process that holds the newer state
    /// can write it there.
    ///
    /// If the two generations are equal, the copy has every commit, but is from before the owner
    /// resized the region. The owner can [reopen](crate::Primary::reopen) it.
    #[error("the unit serves an older copy of its medium: region {region} {}", how_older(*.known, *.found))]
    Older {
        /// The region's name.
        region: String,
        /// The last generation that this process has seen.
        known: u64,
        /// The region's generation in the unit.
        found: u64,
    },
    /// The region lacks commits that a backup has read, and that backup
    /// [keeps its state](crate::Backup::keep_state). It has read nothing further.
    #[error(
        "region {region} has gone back, as on an older medium: it lacks commits that this process has read{}",
        if *relation == Relation::Forked { ", and has others instead" } else { "" }
    )]
    WentBack {
        /// The region's name.
        region: String,
        /// Whether those commits are lost or the history has forked.
        relation: Relation,
    },
    /// The unit restarted before the writes to a raw region were made persistent.
    #[error("the unit was restarted before what was written to region {region} was persistent; read it back")]
    Restarted {
        /// The region's name.
        region: String,
    },
    /// The region does not have the checkpoint layout, or has no layout yet.
    #[error("{region} is not a checkpoint region: {reason}")]
    NotCheckpoint {
        /// The region's name.
        region: String,
        /// What was found.
        reason: String,
    },
    /// The region belongs to another kind of owner. The call has changed nothing, and has fenced no
    /// owner. See [`Declaration`](crate::layers::Declaration).
    #[error("region {region} holds {holds}, which this would destroy: choose another name")]
    OtherContent {
        /// The region's name.
        region: String,
        /// What it holds.
        holds: Content,
    },
    /// The region is not raw, or the range is not inside it.
    #[error("region {region}: {reason}")]
    Range {
        /// The region's name.
        region: String,
        /// What is wrong.
        reason: String,
    },
    /// The region does not keep the requested set.
    #[error("region {region} holds no set {sequence}")]
    NoSuchSet {
        /// The region's name.
        region: String,
        /// The requested sequence.
        sequence: u64,
    },
    /// The primary overwrote the data during the read, at every attempt.
    #[error("region {region} was overwritten while it was read, {tries} times in a row")]
    Overwritten {
        /// The region's name.
        region: String,
        /// Number of attempts.
        tries: u32,
    },
    /// The unit's medium cannot provide the requested level.
    #[error("the unit cannot commit as {level}: {reason}")]
    Level {
        /// The requested level.
        level: Level,
        /// Why not.
        reason: String,
    },
    /// The unit's medium failed. The unit refuses every operation until it is restarted and
    /// verified.
    #[error("the unit's medium failed: {reason}")]
    MediaFailed {
        /// What the unit said.
        reason: String,
    },
    /// The unit's device cannot read the requested bytes. Other bytes may be readable.
    #[error("region {region}: the unit's device cannot read some of it: {reason}")]
    Unreadable {
        /// The region's name.
        region: String,
        /// What the unit said.
        reason: String,
    },
    /// A bound of the unit, the manager or this library was reached.
    #[error("limit reached: {reason}")]
    Limit {
        /// Which bound.
        reason: String,
    },
    /// The operation did not finish in the given time. Nothing was changed by force.
    #[error("not done in time: {reason}")]
    TimedOut {
        /// What the manager said.
        reason: String,
    },
    /// The call is not valid.
    #[error("invalid: {reason}")]
    Invalid {
        /// Why.
        reason: String,
    },
    /// The handle was closed.
    #[error("the handle is closed")]
    Closed,
    /// A save was given up before its commit: its [lent](crate::Primary::save_lent) memory changed,
    /// or its caller withdrew it.
    #[error("a save to region {region} was given up, and the snapshot before it stays: {reason}")]
    Withdrawn {
        /// Name of the region.
        region: String,
        /// Why.
        reason: String,
    },
    /// A collective call of a [group](crate::group::Rank) has failed on this rank, and so on all.
    #[error("rank {rank} has failed: {reason}")]
    Rank {
        /// The first rank that has failed.
        rank: u32,
        /// The [exit code](Self::exit_code) of its error.
        code: u8,
        /// The message of its error.
        reason: String,
    },
    /// The other side does not speak Outlive's protocol.
    #[error("protocol error: {reason}")]
    Protocol {
        /// What was wrong.
        reason: String,
    },
}

fn how_older(known: u64, found: u64) -> String {
    match known == found {
        true => "has every commit there, but an earlier layout; open it again".to_owned(),
        false => format!("is at generation {found} there and was at {known}"),
    }
}

impl Error {
    /// Whether another primary owns the region now, so that this one must stop.
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Fenced { .. } | Self::Rank { code: 8, .. })
    }

    /// The command's exit code for this error, which the C library returns too. `outlive --help`
    /// lists the codes.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::NoSuchRegion { .. } | Self::NoSuchPair { .. } => 3,
            Self::RegionExists { .. } => 4,
            Self::JournalFull { .. } | Self::TooLarge { .. } => 5,
            Self::NoSpace { .. } | Self::DiskFull { .. } => 6,
            Self::Owned { .. } | Self::LostRace { .. } => 7,
            Self::Fenced { .. } => 8,
            Self::NoAccess { .. } | Self::Context { .. } => 9,
            Self::Unreachable { .. } => 10,
            Self::Corrupt { .. } | Self::Lost { .. } | Self::WentBack { .. } => 11,
            Self::MediaFailed { .. } | Self::Unreadable { .. } => 12,
            Self::NoSuchSet { .. } => 15,
            Self::Rank { code, .. } => *code,
            Self::Invalid { .. }
            | Self::Range { .. }
            | Self::NotCheckpoint { .. }
            | Self::Level { .. }
            | Self::OtherContent { .. } => 2,
            _ => 1,
        }
    }

    /// The same error, at the end of several attempts that took `time` together.
    pub(crate) fn tried_for(mut self, time: Duration) -> Self {
        if let Self::Unreachable { tried, .. } = &mut self {
            *tried = time;
        }
        self
    }

    /// The error if another region now has the name of the region that was meant.
    pub(crate) fn another_region(name: &str, meant: RegionId) -> Self {
        Self::NoSuchRegion {
            region: format!("{name} ({meant}; another region has that name now)"),
        }
    }

    /// Converts an error from the manager about the region or pair `name`.
    pub(crate) fn from_control(error: ControlError, name: &str) -> Self {
        let region = name.to_owned();
        let ControlError {
            code,
            message: reason,
            generation,
            owner,
            missing_right,
        } = error;
        match code {
            ErrorCode::NoSuchRegion => Self::NoSuchRegion { region },
            ErrorCode::NoSuchPair => Self::NoSuchPair { pair: region },
            ErrorCode::RegionExists => Self::RegionExists { region },
            ErrorCode::Owned => Self::Owned {
                region,
                owner,
                generation,
            },
            ErrorCode::Fenced => Self::Fenced { region, generation },
            ErrorCode::LostRace => Self::LostRace { region, generation },
            ErrorCode::NoSpace => Self::NoSpace { reason },
            ErrorCode::DiskFull => Self::DiskFull { reason },
            ErrorCode::NoAccess | ErrorCode::TokenRefused => Self::NoAccess {
                reason,
                missing: Some(missing_right).filter(|right| !right.is_empty()),
            },
            ErrorCode::Invalid | ErrorCode::WrongAddress | ErrorCode::UnitInUse => Self::Invalid { reason },
            ErrorCode::FenceUnconfirmed => Self::FenceUnconfirmed { region, reason },
            ErrorCode::MediaFailed => Self::MediaFailed { reason },
            ErrorCode::Limit | ErrorCode::TooFast => Self::Limit { reason },
            ErrorCode::TimedOut => Self::TimedOut { reason },
            ErrorCode::UnitUnreachable
            | ErrorCode::EtcdUnreachable
            | ErrorCode::Superseded
            | ErrorCode::Unspecified => Self::Protocol { reason },
        }
    }

    /// Converts an error of the layout's writer.
    pub(crate) fn from_write(error: WriteError, name: &str) -> Self {
        let region = name.to_owned();
        match error {
            WriteError::JournalFull {
                used,
                capacity,
                needed,
            } => Self::JournalFull {
                region,
                needed,
                free: capacity.saturating_sub(used),
            },
            WriteError::TooLarge { length, max, .. } => Self::TooLarge {
                region,
                bytes: length,
                limit: max,
            },
            WriteError::Generation { found, .. } => Self::Fenced {
                region,
                generation: found,
            },
            error => Self::Invalid {
                reason: error.to_string(),
            },
        }
    }

    /// Converts an error of a layout reader, except a failed connection.
    pub(crate) fn from_read<E: std::error::Error>(error: ReadError<E>, name: &str) -> Self {
        let region = name.to_owned();
        match error {
            ReadError::NotACheckpoint => Self::NotCheckpoint {
                region,
                reason: error.to_string(),
            },
            ReadError::Corrupt { finding } => Self::from_finding(&finding, region),
            ReadError::Busy { attempts } => Self::Overwritten {
                region,
                tries: attempts,
            },
            ReadError::NoSuchSet { sequence } => Self::NoSuchSet { region, sequence },
            ReadError::Memory { .. } => Self::Limit {
                reason: error.to_string(),
            },
            error => Self::Protocol {
                reason: error.to_string(),
            },
        }
    }

    fn from_finding(finding: &Finding, region: String) -> Self {
        let (sequence, offset) = match finding {
            Finding::Corrupt { after, offset, .. } => (after + 1, *offset),
            Finding::SnapshotCorrupt { sequence, offset, .. }
            | Finding::SnapshotLost { sequence, offset, .. } => (*sequence, *offset),
            // It is not known which snapshot the lost seal described. It may have been newer than
            // the newest readable one.
            Finding::SealLost { newest, offset, .. } => (newest + 1, *offset),
            finding => {
                return Self::Protocol {
                    reason: finding.to_string(),
                };
            }
        };
        Self::Corrupt {
            region,
            sequence,
            offset,
        }
    }

    /// Converts the unit's refusal of an operation on the region `name`.
    pub(crate) fn from_refusal(refusal: &Refusal, name: &str) -> Self {
        let region = name.to_owned();
        let reason = refusal.to_string();
        match refusal {
            Refusal::Fenced { generation } => Self::Fenced {
                region,
                generation: *generation,
            },
            Refusal::OutOfRange { .. } => Self::Range { region, reason },
            Refusal::ReadOnly | Refusal::UnknownKey { .. } | Refusal::Ticket | Refusal::Revoked => {
                Self::NoAccess {
                    reason,
                    missing: None,
                }
            }
            Refusal::NotPersistent => Self::Level {
                level: Level::Persistent,
                reason,
            },
            Refusal::Media(reason) => Self::MediaFailed {
                reason: reason.clone(),
            },
            Refusal::DiskFull(reason) => Self::DiskFull {
                reason: reason.clone(),
            },
            Refusal::Unreadable(reason) => Self::Unreadable {
                region,
                reason: reason.clone(),
            },
            Refusal::Limit { .. } => Self::Limit { reason },
            _ => Self::Protocol { reason },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_keeps_its_meaning() {
        let owned = ControlError::new(ErrorCode::Owned, "owned")
            .at_generation(7)
            .owned_by("a:1");
        let Error::Owned {
            region,
            owner,
            generation,
        } = Error::from_control(owned, "r")
        else {
            panic!("another variant");
        };
        assert_eq!((region.as_str(), owner.as_str(), generation), ("r", "a:1", 7));
        assert!(Error::from_refusal(&Refusal::Fenced { generation: 3 }, "r").is_fenced());
        let lost = Error::from_control(ControlError::new(ErrorCode::LostRace, "").at_generation(9), "r");
        assert_eq!(
            lost.to_string(),
            "lost the race for region r: it is now at generation 9"
        );
    }

    #[test]
    fn unreachable_says_for_how_long_it_was_tried() {
        let error = Error::Unreachable {
            what: "the unit",
            address: "127.0.0.1:7781".into(),
            tried: Duration::from_millis(2500),
            reason: "refused".into(),
        };
        assert_eq!(
            error.to_string(),
            "the unit at 127.0.0.1:7781 is unreachable, tried for 2.5 s (refused)"
        );
    }
}
