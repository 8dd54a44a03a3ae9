//! `AUTH`, and what a connection may do before it.
//!
//! Without it a connection can only authenticate, introduce itself or end, and ask for the
//! primary's address: Sentinel-aware clients do not send the data's password to a sentinel.

use super::answer::Answer;
use super::password::Password;
use super::peer::{Face, Peer};
use super::proxies::is_of_proxy;
use super::shared::Shared;
use crate::commands::Args;
use crate::error::CommandError;
use crate::reply::Reply;

/// The only user, as in a Redis without access lists.
pub(super) const USER: &[u8] = b"default";

/// Checks a user's password. Without a configured one, the user may give any.
pub(super) fn authenticate(
    shared: &Shared,
    peer: &mut Peer,
    user: &[u8],
    password: &[u8],
) -> Result<(), CommandError> {
    // The time of a comparison of digests tells nothing about the password.
    let is_right = shared
        .password
        .as_ref()
        .is_none_or(|wanted| *wanted == Password::new(password));
    if user != USER || !is_right {
        return Err(CommandError::WrongPassword);
    }
    peer.is_authenticated = true;
    peer.password = peer.is_proxied.then(|| password.to_vec());
    Ok(())
}

pub(super) fn auth(shared: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    match args {
        [_] if shared.password.is_none() => return Err(CommandError::NoPassword),
        [password] => authenticate(shared, peer, USER, password)?,
        [user, password] => authenticate(shared, peer, user, password)?,
        _ => return Err(CommandError::Syntax),
    }
    Ok(Answer::Now(Reply::OK))
}

/// Whether the client has given the password, or there is none.
pub(super) fn is_given(shared: &Shared, peer: &Peer) -> bool {
    peer.is_authenticated || shared.password.is_none()
}

/// Whether the client may do all that its address offers. A sentinel's needs no password.
fn is_known(shared: &Shared, peer: &Peer) -> bool {
    is_given(shared, peer) || peer.face == Face::Sentinel
}

/// Whether this connection may use a command now.
pub(super) fn admits(shared: &Shared, peer: &Peer, words: Args<'_>) -> bool {
    const OPEN: [&[u8]; 9] = [
        b"auth",
        b"hello",
        b"quit",
        b"reset",
        b"sentinel",
        b"subscribe",
        b"psubscribe",
        b"unsubscribe",
        b"punsubscribe",
    ];
    // Libraries send these at each connect, and some give up if one is refused with `NOAUTH`.
    const GREETINGS: [&[u8]; 3] = [b"setinfo", b"setname", b"maint_notifications"];
    let is_among = |word: &[u8], all: &[&[u8]]| all.iter().any(|one| word.eq_ignore_ascii_case(one));
    is_known(shared, peer)
        || match words {
            [command, what, ..] if command.eq_ignore_ascii_case(b"client") => is_among(what, &GREETINGS),
            [command, what, ..] if is_of_proxy(command, what) => true,
            [command, ..] => is_among(command, &OPEN),
            [] => false,
        }
}
