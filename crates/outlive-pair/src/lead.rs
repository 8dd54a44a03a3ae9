//! What a primary and its service tell each other in [`Service::lead`](crate::Service::lead).

use std::fmt;

use crate::{CallError, Moment};

/// The highest format level on which a set of the journal can depend.
pub(crate) const NEWEST_LEVEL: u32 = 5;

/// Work that waits for a commit.
pub(crate) type Action = Box<dyn FnOnce() + Send>;

/// The circumstances under which the primary carries out one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Turn {
    /// The time of the request. Backups see the same for its journal entry.
    pub at: Moment,
    /// How far that time is ahead of the host's time of day, or 0 if they differ by less than a
    /// second. Backups do not learn it.
    #[doc(hidden)]
    pub ahead_ms: i64,
    /// The request has a number, so backups must get its reply from its journal entry.
    pub is_numbered: bool,
    /// The pair is full, and has admitted the request by its [weight](crate::Service::weigh).
    pub is_full: bool,
    /// Size limit of [`Journalled::Instead`]: an eighth of the journal, or less if that is short of
    /// space. It is at least the size of the request.
    pub room_bytes: usize,
    /// The same limit while the journal is not short of space.
    #[doc(hidden)]
    pub most_room_bytes: usize,
    /// Tells the senders of requests apart, if they have given a number. Backups do not learn it.
    #[doc(hidden)]
    pub caller: Option<u64>,
    /// A snapshot would make more room, and the request may wait for it.
    pub may_wait: bool,
    /// The site's [format level](outlive::Session::format_level), as this member has last heard it.
    pub format_level: u32,
}

impl Turn {
    /// The turn of a request without a number, with unlimited room and the newest formats.
    pub fn new(at: Moment) -> Self {
        Self {
            at,
            ahead_ms: 0,
            is_numbered: false,
            is_full: false,
            room_bytes: usize::MAX,
            most_room_bytes: usize::MAX,
            caller: None,
            may_wait: false,
            format_level: NEWEST_LEVEL,
        }
    }
}

/// The journal entry of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Journalled {
    /// The request itself.
    Request,
    /// Another request, not a read-only one, that leads a backup to the primary's state. It must
    /// give the same reply if that is [compared](crate::Service::compared), or if the original has
    /// a number.
    Instead(Vec<u8>),
    /// None, because the state is unchanged. The number of a numbered request stays free.
    Nothing,
    /// The request is [read-only](crate::Service::is_read_only), and has got the reply of
    /// [`query`](crate::Service::query). It is journalled only if it has a number.
    Read,
}

/// The result of a request that the primary has carried out.
#[non_exhaustive]
pub struct Led {
    /// The reply to the caller.
    pub reply: Vec<u8>,
    /// What backups apply.
    pub journalled: Journalled,
    /// For a request without a journal entry: the reply would have been the same at every time from
    /// this one to [`Turn::at`]. `None` means that it may depend on that very time.
    ///
    /// A successor must not go back before a time on which a reply has relied. So the pair commits
    /// the time first, unless its journal has this one already.
    pub valid_since: Option<Moment>,
    /// The entry's [version](crate::Service::journal_version). Without it, the service is asked.
    #[doc(hidden)]
    pub journal_version: Option<u8>,
    /// The state has changes that the journal entry lacks. The primary undoes them by loading its
    /// state from the region again. All clients wait meanwhile.
    pub rolls_back: bool,
    /// These run just before the reply leaves, so in the order of the requests. They must not
    /// block. They are dropped instead if the member loses its role before the commit is confirmed.
    pub after_commit: Vec<Action>,
    /// The caller gets this in place of the reply. Unlike a panic, it needs no rollback.
    pub(crate) refusal: Option<Box<CallError>>,
}

impl Led {
    /// A result that needs no rollback, and no work after the commit.
    #[inline]
    pub fn new(reply: Vec<u8>, journalled: Journalled) -> Self {
        Self {
            reply,
            journalled,
            valid_since: None,
            journal_version: None,
            rolls_back: false,
            after_commit: Vec::new(),
            refusal: None,
        }
    }

    /// The result of a request that was not carried out. It needs no write to a disk.
    pub(crate) fn refused(error: CallError) -> Self {
        Self {
            valid_since: Some(Moment::default()),
            refusal: Some(Box::new(error)),
            ..Self::new(Vec::new(), Journalled::Nothing)
        }
    }

    /// The result of a read whose reply does not depend on the time. It needs no write to a disk.
    pub fn timeless_read(reply: Vec<u8>) -> Self {
        Self {
            valid_since: Some(Moment::default()),
            ..Self::new(reply, Journalled::Read)
        }
    }
}

impl fmt::Debug for Led {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Led")
            .field("reply", &self.reply)
            .field("journalled", &self.journalled)
            .finish_non_exhaustive()
    }
}
