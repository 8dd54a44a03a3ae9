//! The commands with which a [proxy](crate::proxy) finds the primary, and attaches a client to it.

use std::time::Duration;

use outlive_pair::{Role, RoleView};

use super::answer::Answer;
use super::link::close_expelled;
use super::peer::{Face, Peer};
use super::shared::Shared;
use crate::commands::{Args, is_word};
use crate::error::CommandError;
use crate::link::{Attach, Claim, EXPELLED, MOVED, VERSION};
use crate::reply::Reply;
use crate::sessions::unpack;

/// A member answers `OUTLIVE PRIMARY` after this time even if nothing has changed, to show that it
/// lives.
const CLAIM_EVERY: Duration = Duration::from_secs(1);

/// Whether these are the first words of a proxy's commands, which need no password. They reveal no
/// more than a sentinel does, and an attached client still has to give the password.
pub(super) fn is_of_proxy(command: &[u8], subcommand: &[u8]) -> bool {
    is_word(command, "outlive") && (is_word(subcommand, "primary") || is_word(subcommand, "attach"))
}

/// `OUTLIVE PRIMARY GENERATION`: waits until this member's claim differs from the known one.
pub(super) async fn claim(shared: &Shared, known: u64) -> Reply {
    let mut changes = shared.member.changes();
    let changed = changes.wait_for(|view| generation(view) != known);
    drop(tokio::time::timeout(CLAIM_EVERY, changed).await);
    let claim = Claim {
        generation: generation(&shared.member.role()),
        has_password: shared.password.is_some(),
        pair: shared.pair.clone(),
    };
    Reply::StatusText(claim.to_line().into())
}

fn generation(view: &RoleView) -> u64 {
    if view.role == Role::Primary {
        view.generation
    } else {
        0
    }
}

/// `OUTLIVE ATTACH VERSION ATTACH`. A refusal ends the connection, because chunks follow the
/// command.
pub(super) fn attach(shared: &Shared, peer: &Peer, args: Args<'_>) -> Answer {
    match check(shared, peer, args) {
        Ok(attach) => Answer::Attach(Box::new(attach)),
        Err(error) => Answer::Close(error.into()),
    }
}

fn check(shared: &Shared, peer: &Peer, args: Args<'_>) -> Result<Attach, CommandError> {
    let refuse = |why: String| Err(CommandError::formatted(why));
    let attach: Attach = match args {
        _ if peer.is_proxied || peer.face != Face::Member => return Err(CommandError::Syntax),
        [version, attach] if *version == VERSION.as_bytes() => unpack(attach)?,
        _ => {
            return refuse("ERR the proxy is of a newer release than this member: upgrade the member".into());
        }
    };
    if attach.pair != shared.pair || attach.generation != generation(&shared.member.role()) {
        return refuse(format!(
            "{MOVED} This member is not the primary that the proxy expects."
        ));
    }
    if attach.link > 0 && shared.local.holders.is_expelled(&attach.session) {
        tokio::spawn(close_expelled(
            shared.member.clone(),
            attach.session,
            attach.has_session,
        ));
        return refuse(format!("{EXPELLED} This member has disconnected the client."));
    }
    // Positions are added and subtracted without further checks.
    match attach.first.max(attach.sent) < u64::MAX / 2 {
        true => Ok(attach),
        false => Err(CommandError::Syntax),
    }
}
