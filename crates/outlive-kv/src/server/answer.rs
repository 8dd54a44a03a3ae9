//! What a connection does for a command that it answers itself.

use bytes::Bytes;

use super::failure;
use super::peer::Standing;
use super::replies::Doubt;
use super::transaction::Exec;
use crate::commands::blocking::Blocking;
use crate::link::Attach;
use crate::reply::Reply;
use crate::watches::{Renewal, Watch};

/// What the connection has to do for a command.
pub(super) enum Answer {
    /// Send this reply.
    Now(Reply),
    /// Send this reply and close the connection.
    Close(Reply),
    /// Send these messages, which in RESP3 are marked as such.
    Messages(Vec<Reply>),
    /// This member is no longer primary: end the connection, so that the client looks for the new
    /// one.
    Dismiss,
    /// Pass this request to the pair.
    Send(outlive_pair::Request, Doubt),
    /// Pass this request to the pair, which only reads.
    Read(outlive_pair::Request),
    /// Pass this request to the pair, which the client has numbered itself. The watch guards it.
    Numbered(outlive_pair::Request, Option<Watch>),
    /// Wait until this command is served.
    Block(Box<Blocking>),
    /// Pass this series of so many reads to the pair.
    Series(outlive_pair::Request, u32),
    /// Pass this transaction to the pair.
    Exec(Exec),
    /// Watch these keys from now on.
    Watch(Vec<Bytes>),
    /// Continue the watch that the client has begun over an earlier link.
    RenewWatch(Box<Renewal>),
    /// Open a client session and bind this connection to it.
    OpenSession,
    /// Report these sections of this member's status.
    Info(Vec<String>),
    /// Answer this `SENTINEL` command.
    Sentinel(Vec<Bytes>),
    /// Say whether this member is primary, once that differs from this generation.
    Claim(u64),
    /// Carry the stream of a proxy's client from now on.
    Attach(Box<Attach>),
}

impl Answer {
    /// The answer of a member that does not serve.
    pub(super) fn refusal(standing: &Standing, error: outlive_pair::CallError) -> Self {
        match standing.is_ended_by(&error) {
            true => Self::Dismiss,
            false => Self::Now(failure::reply(error)),
        }
    }
}
