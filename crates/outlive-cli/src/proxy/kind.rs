//! What a service is, and where its members are reached. Both come only from what the region and
//! the members declare.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use outlive::layers::Content;
use outlive::status::{MemberKind, MemberState, MemberView};
use outlive::writing::RegionKind;

use super::reports::Report;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::listening::check_contact;
use crate::running::is_this_host;

/// The kind of the service. `None` until one of its members reports.
pub(crate) fn of(report: &Report) -> Result<Option<MemberKind>, Failure> {
    let (name, purpose) = (&report.region.name, &report.region.purpose);
    let no_service = |what: &str| {
        Err(Failure::usage(format!(
            "{name} is {what}, so it has no clients to forward: name a pair, or a program under `outlive run`"
        )))
    };
    match (report.members.first().map(|member| member.kind), purpose.content) {
        (Some(Some(MemberKind::Heap)), _) | (_, Some(Content::Heap)) => no_service("a heap"),
        (Some(Some(kind)), _) => Ok(Some(kind)),
        (_, Some(Content::Directory)) => Ok(Some(MemberKind::Program)),
        (Some(None), _) => Err(Failure::new(
            Exit::Failure,
            format!(
                "the members of {name} or its manager are too old to say what kind of service it is: upgrade them"
            ),
        )),
        _ if report.region.kind == RegionKind::Raw => no_service("a raw region"),
        (None, None | Some(Content::Pair)) => Ok(None),
        // A service on the library alone keeps plain checkpoints.
        _ if !report.is_complete || purpose.members > 0 || report.region.generation == 0 => Ok(None),
        _ => no_service("a region without members"),
    }
}

/// Fails if the region now belongs to a service of another kind.
pub(super) fn check_unchanged(report: &Report, kind: MemberKind) -> Result<(), Failure> {
    match primary(report).and_then(|primary| primary.kind) {
        Some(now) if now != kind => Err(Failure::new(
            Exit::Failure,
            format!(
                "the kind of {} has changed from `{kind}` to `{now}`: start the proxy again",
                report.region.name
            ),
        )),
        _ => Ok(()),
    }
}

pub(super) fn primary(report: &Report) -> Option<&MemberView> {
    report
        .members
        .first()
        .filter(|it| it.state == MemberState::Primary)
}

/// Fails if members are running, and a proxy at `listen` can use none of them.
pub(crate) fn check_addresses(report: &Report, listen: SocketAddr) -> Result<(), Failure> {
    let living = report.members.iter().filter(|it| it.state.lives());
    let flaws: Option<Vec<_>> = living.map(|it| flaw(&it.address, report, listen)).collect();
    match flaws.into_iter().flatten().next() {
        Some(flaw) => Err(Failure::usage(flaw)),
        None => Ok(()),
    }
}

/// Why a proxy at `listen` cannot lead clients to the member with this address.
pub(super) fn flaw(address: &str, report: &Report, listen: SocketAddr) -> Option<String> {
    let member = report.members.iter().find(|it| it.address == address);
    let is_program = member.is_some_and(|it| it.kind == Some(MemberKind::Program));
    // Without a relay, the address of a program's host is only a label.
    let lacks_relay = is_program
        && member
            .and_then(|it| it.clients.as_ref())
            .is_some_and(|it| it.listen.is_none());
    let literal = literal(address);
    let other_host = member
        .map(|it| &it.host_name)
        .filter(|host| !host.is_empty() && !is_this_host(host));
    let why = if lacks_relay || check_contact("", address).is_err() {
        match is_program {
            true => "has no address for clients: start `outlive run` with --listen and --port".to_owned(),
            false => "has no address for clients: let it advertise HOST:PORT".to_owned(),
        }
    } else if let Some(host) = other_host.filter(|_| literal.is_some_and(|it| is_local(it.ip()))) {
        format!(
            "advertises a loopback address of the host {host}: let it listen on one that this host reaches"
        )
    } else if literal.is_some_and(|it| leads_to(it, listen)) {
        "has the address of this proxy: give one of them another port".to_owned()
    } else {
        return None;
    };
    Some(format!("the member {address} of {} {why}", report.region.name))
}

/// The address, if it is known without a name server.
fn literal(address: &str) -> Option<SocketAddr> {
    match address.strip_prefix("localhost:") {
        Some(port) => Some((Ipv4Addr::LOCALHOST, port.parse().ok()?).into()),
        None => address.parse().ok(),
    }
}

fn is_local(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback() || ip.is_unspecified()
}

fn leads_to(address: SocketAddr, listen: SocketAddr) -> bool {
    let is_own = || UdpSocket::bind((address.ip(), 0)).is_ok();
    address.port() == listen.port()
        && (address.ip() == listen.ip() || listen.ip().is_unspecified() && is_own())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_knows_its_own_address() {
        let leads = |address, listen: &str| leads_to(literal(address).unwrap(), listen.parse().unwrap());
        assert!(leads("localhost:6379", "127.0.0.1:6379") && leads("127.0.0.2:6379", "0.0.0.0:6379"));
        assert!(!leads("127.0.0.2:6379", "127.0.0.1:6379") && !leads("127.0.0.1:6380", "0.0.0.0:6379"));
    }
}
