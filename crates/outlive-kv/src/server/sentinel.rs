//! The subset of the `SENTINEL` command that clients use to find a primary. For its events, see
//! `events.rs`.
//!
//! Every member answers with the current primary's address. Configure the members' own addresses as
//! the sentinels of a client, and it follows the primary unchanged.
//!
//! Some clients check what each server is: the `redis` crate by `ROLE`, and StackExchange.Redis by
//! `INFO`. One address cannot be both a sentinel and the primary. For these clients a member can
//! listen on a second address, where it acts only as a sentinel, and names only such addresses.

use std::net::SocketAddr;

use bytes::Bytes;
use outlive_pair::{Role, RoleView};
use ring::digest::{SHA256, digest};

use super::Shared;
use super::answer::Answer;
use super::others::Sentinel;
use super::peer::{Face, Peer};
use super::role::{is_primary, primary_address, split_address};
use crate::commands::{Args, check_arity, subcommand};
use crate::error::CommandError;
use crate::reply::Reply;

pub(super) fn sentinel(_: &Shared, _: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    Ok(Answer::Sentinel(
        args.iter().map(|word| Bytes::copy_from_slice(word)).collect(),
    ))
}

pub(super) async fn reply(shared: &Shared, face: Face, words: &[Bytes]) -> Result<Reply, CommandError> {
    let view = shared.role();
    let (subcommand, rest) = words.split_first().ok_or(CommandError::Syntax)?;
    let lower = String::from_utf8_lossy(subcommand).to_ascii_lowercase();
    let named = || {
        check_arity(&format!("sentinel|{lower}"), 3, rest.len() + 2)?;
        match rest[0] == shared.pair.as_bytes() {
            true => Ok(()),
            false => Err(CommandError::NoSuchMaster),
        }
    };
    Ok(match &lower[..] {
        "get-master-addr-by-name" => match (named(), primary_address(&view)) {
            (Err(error @ CommandError::Arity(_)), _) => return Err(error),
            (Ok(()), Some((host, port))) if !is_stalled(shared, &view) => Reply::bulks([host, port]),
            _ => Reply::NilArray,
        },
        "masters" => Reply::Array(master(shared, face, &view).await.into_iter().collect()),
        "master" => {
            named()?;
            master(shared, face, &view).await.unwrap_or(Reply::Array(vec![]))
        }
        "sentinels" => {
            named()?;
            let others = shared.others.sentinels(face).await;
            Reply::Array(others.iter().filter_map(another).collect())
        }
        // The backup answers no reads, so clients must not use it as a replica.
        "replicas" | "slaves" => named().map(|()| Reply::Array(vec![]))?,
        "myid" => Reply::bulk(id(&shared.advertise)),
        "ping" => Reply::Status("PONG"),
        "ckquorum" => {
            named()?;
            if !shared.others.has_backup().await || is_stalled(shared, &view) {
                return Err(CommandError::NoQuorum);
            }
            Reply::Status("OK 1 usable Sentinels. Quorum and failover authorization can be reached")
        }
        _ => return Err(subcommand::unknown("SENTINEL", subcommand)),
    })
}

/// Whether this member may have missed a takeover.
fn is_stalled(shared: &Shared, view: &RoleView) -> bool {
    match view.role {
        Role::Primary => shared.pulse.is_missing(&shared.member),
        Role::Backup | Role::Suspecting | Role::TakingOver => shared.member.stall().is_some(),
        _ => false,
    }
}

/// The primary in the format of `SENTINEL MASTERS`, with the fields that client libraries use.
/// `None` while no primary is known.
async fn master(shared: &Shared, face: Face, view: &RoleView) -> Option<Reply> {
    let (host, port) = primary_address(view)?;
    // During a takeover, the member reports the old primary as down.
    let is_up = (is_primary(view) || view.role == Role::Backup) && !is_stalled(shared, view);
    let others = shared.others.sentinels(face).await.len();
    Some(fields(&[
        ("name", shared.pair.clone()),
        ("ip", host),
        ("port", port),
        ("runid", id(view.primary.as_deref().unwrap_or_default())),
        ("flags", if is_up { "master" } else { "master,s_down" }.into()),
        ("role-reported", "master".into()),
        ("config-epoch", view.generation.to_string()),
        ("num-slaves", "0".into()),
        ("num-other-sentinels", others.to_string()),
        ("quorum", "1".into()),
    ]))
}

fn another(sentinel: &Sentinel) -> Option<Reply> {
    let (ip, port) = split_address(&sentinel.address)?;
    Some(fields(&[
        ("name", id(&sentinel.member)),
        ("ip", ip),
        ("port", port),
        ("runid", id(&sentinel.member)),
        ("flags", "sentinel".into()),
    ]))
}

fn fields(fields: &[(&str, String)]) -> Reply {
    Reply::bulks(fields.iter().flat_map(|(name, value)| [name, &value[..]]))
}

/// Where clients reach a sentinel that listens on `sentinel`. That is at the member's advertised
/// host, unless the sentinel has an IP address of its own.
pub(super) fn advertised(sentinel: SocketAddr, member: SocketAddr, advertise: &str) -> String {
    match advertise.rsplit_once(':') {
        Some((host, _)) if sentinel.ip().is_unspecified() || sentinel.ip() == member.ip() => {
            format!("{host}:{}", sentinel.port())
        }
        _ => sentinel.to_string(),
    }
}

/// Redis identifies its processes by 40 hexadecimal digits. Here they follow from the address.
pub(super) fn id(address: &str) -> String {
    let digest = digest(&SHA256, address.as_bytes());
    hex::encode(&digest.as_ref()[..20])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentinel_is_at_the_advertised_host_unless_it_has_its_own_address() {
        for (sentinel, member, advertise, expected) in [
            ("0.0.0.0:2", "192.0.2.1:1", "kv1.example:1", "kv1.example:2"),
            ("192.0.2.1:2", "192.0.2.1:1", "kv1.example:1", "kv1.example:2"),
            ("192.0.2.9:2", "0.0.0.0:1", "kv1.example:1", "192.0.2.9:2"),
            ("[::]:2", "[::]:1", "[2001:db8::1]:1", "[2001:db8::1]:2"),
        ] {
            let [sentinel, member] = [sentinel, member].map(|address| address.parse().unwrap());
            assert_eq!(advertised(sentinel, member, advertise), expected);
        }
    }
}
