//! `OUTLIVE …`: commands that the Redis protocol does not have.
//!
//! - `OUTLIVE SESSION`: opens a client session, binds the connection to it and returns its id.
//! - `OUTLIVE SESSION id`: binds the connection to an existing session, which may have been opened
//!   through another member.
//! - `OUTLIVE REQ number command …`: a data command that is executed only once, however often it is
//!   sent and whichever member is primary. The reply is the command's own. A transaction is
//!   numbered as a whole: `OUTLIVE REQ number OUTLIVE.EXEC 0 3 SET a 1 2 INCR b`, where each
//!   command follows the number of its words.
//!   The keys that the connection watches guard it.
//! - `OUTLIVE STATUS`: the status of this member.
//! - `OUTLIVE PRIMARY` and `OUTLIVE ATTACH`: see [`proxies`].

use bytes::Bytes;
use outlive_pair::{Request, SessionId};

use super::answer::Answer;
use super::peer::{Face, Peer};
use super::{Shared, info, proxies};
use crate::commands::{Args, Call, Handler, address, check_arity, subcommand, unknown};
use crate::error::CommandError;
use crate::number::integer;
use crate::reply::Reply;
use crate::request;
use crate::sessions::unpack;
use crate::watches::Watch;

pub(super) fn outlive(shared: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    let (subcommand, rest) = args.split_first().ok_or(CommandError::Syntax)?;
    // A sentinel holds no data, and answers without the password.
    if peer.face == Face::Sentinel && !subcommand.eq_ignore_ascii_case(b"status") {
        return Err(unknown(b"OUTLIVE", args));
    }
    match (&subcommand.to_ascii_lowercase()[..], rest) {
        (b"session", []) => Ok(Answer::OpenSession),
        (b"session", [id]) => {
            let id = std::str::from_utf8(id)
                .ok()
                .and_then(|id| id.parse::<SessionId>().ok());
            peer.session = Some(id.ok_or(CommandError::SessionId)?);
            Ok(Answer::Now(Reply::OK))
        }
        (b"session", _) => Err(CommandError::Arity("outlive|session".into())),
        (b"req", rest) => {
            check_arity("outlive|req", -4, rest.len() + 2)?;
            let session = peer.session.ok_or(CommandError::NoSession)?;
            let number = u64::try_from(integer(rest[0])?).map_err(|_| CommandError::NotAnInteger)?;
            if Call::resolve(&rest[1..]).is_ok_and(|call| call.command.is_internal()) {
                return Err(unknown(rest[1], &rest[2..]));
            }
            // An unknown command also uses up its number, so that client and server count alike.
            let mut body = address(peer.database, None);
            body.extend(rest[1..].iter().map(|word| Bytes::copy_from_slice(word)));
            let watch = guard(peer, &rest[1..], &mut body);
            let request = Request::numbered(session, number, request::encode(&body));
            Ok(Answer::Numbered(request, watch))
        }
        (b"primary", [known]) => Ok(Answer::Claim(integer(known)?.cast_unsigned())),
        (b"attach", rest) => Ok(proxies::attach(shared, peer, rest)),
        (b"watch", [renewal]) if peer.is_proxied => Ok(Answer::RenewWatch(unpack(renewal)?)),
        (b"messages", [cursor]) if peer.is_renewing => {
            peer.cursor = Some(unpack(cursor)?);
            Ok(Answer::Now(Reply::OK))
        }
        (b"status", []) => {
            let fields = info::status(shared).into_iter();
            Ok(Answer::Now(Reply::bulks(
                fields.flat_map(|(name, value)| [name.to_owned(), value]),
            )))
        }
        _ => Err(subcommand::unknown("OUTLIVE", subcommand)),
    }
}

/// If `words` are a transaction, lets the connection's watch decide on it. `body` ends with them.
/// Returns the watch, unless it has failed already.
fn guard(peer: &mut Peer, words: Args<'_>, body: &mut [Bytes]) -> Option<Watch> {
    let is_transaction =
        |call: &Call<'_>| matches!(call.command.handler, Handler::Transaction) && call.args()[0] == b"0";
    let call = Call::resolve(words).ok().filter(is_transaction)?;
    let watch = peer.transaction.take_guard()?;
    // No watch has the number 0. The request still runs, to use up its own number.
    let (name, number) = (body.len() - call.words.len(), watch.as_ref().map_or(0, Watch::id));
    (body[name], body[name + 1]) = ("outlive.guarded".into(), number.to_string().into());
    watch
}
