//! The subset of the `SENTINEL` command that clients use to find a primary. For its events, see
//! `events.rs`.
//!
//! Every member answers with the current primary's address. Configure the members' own addresses as
//! the sentinels of a client, and it follows the primary unchanged.
//!
//! Some clients (the `redis` crate) check the `ROLE` of both servers: the sentinel must answer
//! `sentinel`, and the primary `master`. One address cannot give both answers. For these clients a
//! member can listen on a second address, where it acts only as a sentinel.

use bytes::Bytes;
use outlive_pair::{Role, RoleView};
use ring::digest::{SHA256, digest};

use super::Shared;
use super::answer::Answer;
use super::peer::Peer;
use super::role::{is_primary, primary_address, split_address};
use crate::commands::{Args, check_arity, subcommand};
use crate::error::CommandError;
use crate::reply::Reply;

pub(super) fn sentinel(_: &Shared, _: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    Ok(Answer::Sentinel(
        args.iter().map(|word| Bytes::copy_from_slice(word)).collect(),
    ))
}

pub(super) async fn reply(shared: &Shared, words: &[Bytes]) -> Result<Reply, CommandError> {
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
        "masters" => Reply::Array(master(shared, &view).await.into_iter().collect()),
        "master" => {
            named()?;
            master(shared, &view).await.unwrap_or(Reply::Array(vec![]))
        }
        "sentinels" => {
            named()?;
            let others = shared.others.addresses().await;
            Reply::Array(others.iter().filter_map(|address| another(address)).collect())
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
async fn master(shared: &Shared, view: &RoleView) -> Option<Reply> {
    let (host, port) = primary_address(view)?;
    // During a takeover, the member reports the old primary as down.
    let is_up = (is_primary(view) || view.role == Role::Backup) && !is_stalled(shared, view);
    let others = shared.others.addresses().await.len();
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

/// Another member as a sentinel, at the address where it serves its clients.
fn another(address: &str) -> Option<Reply> {
    let (ip, port) = split_address(address)?;
    Some(fields(&[
        ("name", id(address)),
        ("ip", ip),
        ("port", port),
        ("runid", id(address)),
        ("flags", "sentinel".into()),
    ]))
}

fn fields(fields: &[(&str, String)]) -> Reply {
    Reply::bulks(fields.iter().flat_map(|(name, value)| [name, &value[..]]))
}

/// Redis identifies its processes by 40 hexadecimal digits. Here they follow from the address.
pub(super) fn id(address: &str) -> String {
    let digest = digest(&SHA256, address.as_bytes());
    digest.as_ref()[..20]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}
