//! Events, the input of a [`Node`](super::Node), and effects, its output.

use crate::output::{Answer, CallId};
use crate::{Request, SessionId};

use super::standing::Missing;

/// The two clocks of a member's host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    /// Monotonic time from an arbitrary start, for durations. It runs on in a suspend.
    pub mono_ms: u64,
    /// Time since 1970, for the journal. It may jump.
    pub unix_ms: u64,
}

/// A queued call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Identifies the caller for the answer.
    pub id: CallId,
    /// The operation.
    pub ask: Ask,
}

/// The operation that a caller asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// A request to the service.
    Request(Request),
    /// The same, with a number that tells its caller from others.
    RequestOf(u64, Request),
    /// Opens a new session with this random id.
    OpenSession(SessionId),
}

impl Ask {
    /// The size of its request.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Request(request) | Self::RequestOf(_, request) => request.body.len(),
            Self::OpenSession(_) => 0,
        }
    }
}

/// Fill level of the region's journal, and the limits of the region, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Journal {
    /// Space taken by the sets after the last snapshot.
    pub used: u64,
    /// Space for sets.
    pub capacity: u64,
    /// Size limit of a snapshot.
    pub max_snapshot: u64,
}

/// A set as a backup or a new primary reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fed {
    /// Replaces the state.
    Snapshot(Vec<u8>),
    /// Changes the state.
    Update(Vec<u8>),
    /// Empties the state.
    Clear,
}

/// Why a backup suspects that the primary has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The primary's connection to the unit broke.
    OwnerLost,
    /// The primary sent no heartbeat in time.
    Silent,
    /// The primary closed the region.
    Closed,
}

/// Input of the state machine.
#[derive(Clone, Debug)]
pub enum Event {
    /// The member starts.
    Start,
    /// Time has passed: the wait of [`Effect::Rest`], or any other.
    Tick,
    /// Calls from clients, in this order.
    Calls {
        /// The calls.
        calls: Vec<Call>,
        /// How full the journal is.
        journal: Journal,
    },
    /// The region was opened as primary and read.
    Opened {
        /// The new generation.
        generation: u64,
        /// Everything in the region.
        sets: Vec<Fed>,
        /// How full the journal is.
        journal: Journal,
    },
    /// Another primary is alive.
    Owned,
    /// The region could not be opened, as primary or as backup. The node tries again unless the
    /// error is fatal.
    OpenFailed {
        /// The error.
        why: String,
        /// Whether a retry is pointless.
        fatal: bool,
    },
    /// The region was opened as backup. Its sets follow, from the first one.
    Following,
    /// Sets that the backup has read. Empty: it has read everything that is there.
    Fresh(Vec<Fed>),
    /// The backup has a reason to take over. This holds until [`Reassured`](Self::Reassured).
    Suspected(Cause),
    /// The backup no longer has a reason to take over.
    Reassured,
    /// The takeover was granted, and the unread sets were read.
    TookOver {
        /// The new generation.
        generation: u64,
        /// The sets that the backup had not read.
        unread: Vec<Fed>,
        /// Whether this member had read more than the unit still holds.
        ahead: bool,
        /// How full the journal is.
        journal: Journal,
    },
    /// Another member took over first.
    LostRace,
    /// The takeover failed. The node tries again unless the error is fatal.
    TakeoverFailed {
        /// The error.
        why: String,
        /// Whether a retry is pointless.
        fatal: bool,
    },
    /// Size of the snapshot that [`Effect::SaveFrozen`] began. If it exceeds the limit, nothing is
    /// saved. Otherwise [`Saved`](Self::Saved) or [`SaveFailed`](Self::SaveFailed) follows.
    Measured {
        /// Its size in bytes.
        bytes: u64,
    },
    /// The snapshot is committed and verified.
    Saved {
        /// How full the journal is now.
        journal: Journal,
    },
    /// The snapshot could not be saved. This member still owns the region.
    SaveFailed {
        /// The error.
        why: String,
    },
    /// Answers [`Effect::Drain`]: every appended set is committed, and no answer is held.
    Drained,
    /// Answers [`Effect::Close`]: the region was given up. If that failed, [`Lost`](Self::Lost)
    /// comes instead.
    Closed,
    /// The primary can no longer write: it was fenced, or the unit is unreachable.
    Lost {
        /// Whether another primary owns the region.
        fenced: bool,
    },
    /// The region was opened as primary and holds less than this member. The member's state is to
    /// be written to it.
    OpenedBehind {
        /// The new generation.
        generation: u64,
        /// How full the journal is.
        journal: Journal,
    },
    /// The region is gone, is another one, or holds less than this member: see
    /// [`standing`](super::standing). Nothing was opened.
    Missing(Missing),
    /// An operator tells the member to continue with the region that the unit has now. The member
    /// uses the state in its memory if it has one.
    RehomeAsked,
    /// The state in the region is damaged beyond repair.
    Damaged,
    /// Answers [`Effect::Reload`].
    Reloaded {
        /// Everything in the region.
        sets: Vec<Fed>,
        /// How full the journal is.
        journal: Journal,
    },
    /// Comes in place of [`Opened`](Self::Opened) or [`Reloaded`](Self::Reloaded) for a large
    /// state, which the driver has streamed into the node.
    Loaded {
        /// The owner's generation.
        generation: u64,
        /// How full the journal is.
        journal: Journal,
    },
    /// The replica has refused a state that the driver streamed into it.
    LoadRefused {
        /// The error.
        why: String,
    },
    /// The primary has time for a fingerprint of its state.
    FingerprintDue,
    /// The primary is asked to hand over to its backup.
    SwitchoverAsked,
    /// The member is asked to stop.
    LeaveAsked,
}

/// Output of the state machine. Effects are carried out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Open the region as primary and read it: [`Event::Opened`], [`Event::Owned`] or
    /// [`Event::OpenFailed`].
    OpenPrimary,
    /// Open any region of the pair's name as primary, or create it. If the member has a state in
    /// memory, the region is to get it. Answered by [`Event::OpenedBehind`] with such a state and
    /// by [`Event::Opened`] without one, or by [`Event::Owned`] or [`Event::OpenFailed`].
    OpenAnew,
    /// Adopt the region that was found, and open it as in [`OpenPrimary`](Self::OpenPrimary).
    Adopt,
    /// Open the region as backup and keep reading new sets: [`Event::Following`], [`Event::Fresh`],
    /// [`Event::Suspected`].
    OpenBackup,
    /// Take over: [`Event::TookOver`], [`Event::LostRace`] or [`Event::TakeoverFailed`].
    TakeOver,
    /// Append a set, and hold the answers until it is committed.
    Append {
        /// The set.
        set: Vec<u8>,
        /// The answers.
        answers: Vec<Answer>,
    },
    /// As [`Append`](Self::Append), for a set with which other members check their replay.
    AppendDigest {
        /// The set.
        set: Vec<u8>,
        /// The answers of both sets.
        answers: Vec<Answer>,
    },
    /// Confirm ownership of the region, unless a lease shows it. Hold the answers until this has
    /// succeeded and every appended set is committed.
    Confirm {
        /// The answers.
        answers: Vec<Answer>,
    },
    /// Save a snapshot of everything appended so far: [`Event::Saved`] or [`Event::SaveFailed`].
    Save {
        /// The snapshot.
        snapshot: Vec<u8>,
    },
    /// Save a snapshot of everything appended so far.
    /// [`Node::take_frozen`](super::Node::take_frozen) gives its state. Another thread writes it
    /// while this member continues. [`Event::Measured`] comes first.
    SaveFrozen,
    /// Send these answers immediately: they carry out nothing and reveal nothing about the state.
    Answer(Vec<Answer>),
    /// Report [`Event::Drained`] when every appended set is committed and no answer is held.
    Drain,
    /// Read the whole region as its owner: [`Event::Reloaded`] or [`Event::Lost`].
    Reload,
    /// Give up the region: [`Event::Closed`].
    Close,
    /// Drop the connection to the region, as primary or as backup. Fail the answers that are held.
    Abandon,
    /// Send [`Event::Tick`] after this time, whatever else happens.
    Rest {
        /// Time in milliseconds.
        ms: u64,
    },
}
