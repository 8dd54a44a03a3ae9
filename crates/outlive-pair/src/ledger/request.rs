//! The requests that concern the ledger: the byte [`FORMAT`], and a [`Request`] in postcard.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::FORMAT;
use crate::batch::{self, BatchError, Body};

/// The order of the variants is stored.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Request<'a> {
    /// A command that has a key, or comes from a consumer. Others are sent as they are.
    Command {
        key: Option<&'a str>,
        /// It is carried out also while a consumer is too far behind, which could otherwise never
        /// catch up.
        is_from_consumer: bool,
        command: Body<'a>,
    },
    /// Carries out the command of the first timer, if that is due.
    Fire,
    /// Journalled in place of [`Fire`](Self::Fire) if that command has failed.
    Postpone,
    /// A consumer has handled the events up to this id. With 0, it only becomes known.
    Handled {
        consumer: &'a str,
        id: u64,
    },
    Forget {
        consumer: &'a str,
    },
    /// Answered with a [`Found`], and never journalled.
    Read(Start<'a>),
    /// Commits the pair's time, and is answered with that of the first timer. Never journalled.
    NextTimer,
    /// Answered with a view of each timer, and never journalled.
    Timers,
}

/// The event behind which a read begins.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Start<'a> {
    Id(u64),
    /// The last one that was dropped.
    Dropped,
    Last,
    /// The last one that this consumer has handled.
    Consumer(&'a str),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Found {
    pub(super) dropped: u64,
    pub(super) last: u64,
    /// The id of the [`Start`]. `None` for a consumer that is not known.
    pub(super) after: Option<u64>,
    /// The id of the first of the events. `None` if no reader can go on behind `after`.
    pub(super) first: Option<u64>,
    pub(super) events: Vec<ByteBuf>,
}

impl<'a> Request<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![FORMAT]).expect("encoding into memory does not fail")
    }

    /// `None` for a request of the program.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Result<Self, BatchError>> {
        bytes.strip_prefix(&[FORMAT]).map(batch::decode_whole)
    }
}
