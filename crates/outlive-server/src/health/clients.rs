//! Whether a backup could serve the clients that its primary serves.
//!
//! Clients are not visible from here, and may come through proxies or addresses that move. So the
//! primary is the measure: a setting is doubted only where the backup's differs from it.

use std::net::IpAddr;

use outlive::status::{ClientAccess, MemberKind, MemberState, MemberView, PairView};

use super::managers::{host_in, is_trial};
use super::{Kind, Problem, views};

/// A problem for each backup that would fail clients. Any of them may be the one that takes over.
pub(super) fn problems(pair: &PairView) -> impl Iterator<Item = Problem> {
    backups(pair).filter_map(|(backup, primary)| {
        let why = fails_clients(backup, primary)?;
        let (name, host) = (&pair.name, views::host_of(backup));
        let on = if host.is_empty() { "" } else { " on " };
        let text = format!(
            "after a takeover, clients of pair {name} may fail: its backup {}{on}{host} {why}",
            backup.address
        );
        let problem = Problem::new(Kind::NotReady, &[name], text);
        Some(problem.with_remedy("Correct that, and restart the member", None))
    })
}

/// Why the primary's clients might fail with this backup.
#[must_use]
pub fn fails_clients(backup: &MemberView, primary: &MemberView) -> Option<&'static str> {
    other_setting(backup, primary).or_else(|| misleading_address(backup, primary))
}

/// What only the clients can know.
pub(super) fn note(pair: &PairView) -> Option<String> {
    let issuer = |member: &MemberView| member.clients.as_ref()?.issuer.clone();
    let mut issuers = backups(pair).filter_map(|(backup, primary)| issuer(backup).zip(issuer(primary)));
    issuers.any(|(one, other)| one != other).then(|| {
        let name = &pair.name;
        format!("pair {name}: its members' certificates have different issuers, so clients must trust each")
    })
}

/// Each backup, with the primary.
fn backups(pair: &PairView) -> impl Iterator<Item = (&MemberView, &MemberView)> {
    let primary = views::members(pair).find(|member| member.state == MemberState::Primary);
    let backups = views::members(pair).filter(|member| member.state == MemberState::Backup);
    backups.filter_map(move |backup| Some((backup, primary?)))
}

fn other_setting(backup: &MemberView, primary: &MemberView) -> Option<&'static str> {
    let (own, needed) = (backup.clients.as_ref()?, primary.clients.as_ref()?);
    let ports = own.program_port.zip(needed.program_port);
    // On one host, ports and addresses have to differ.
    let apart = are_apart(backup, primary);
    Some(match (&own.password, &needed.password) {
        (None, Some(_)) => "has no password, unlike the primary",
        (Some(_), None) => "has a password, unlike the primary",
        (Some(own), Some(needed)) if own != needed => "has another password than the primary",
        _ if own.issuer.is_none() && needed.issuer.is_some() => "has no TLS, unlike the primary",
        _ if own.issuer.is_some() && needed.issuer.is_none() => "requires TLS, unlike the primary",
        _ if !own.is_certified && needed.is_certified => {
            "has a certificate that does not name this address, unlike the primary"
        }
        _ if own.max_clients < needed.max_clients => "has a lower --max-clients than the primary",
        _ if own.is_placed && !needed.is_placed => "has --level placed, unlike the primary",
        _ if !apart => return None,
        _ if own.listen.is_none() && needed.listen.is_some() => "has no --listen, unlike the primary",
        _ if !own.has_sentinel && needed.has_sentinel => "has no --sentinel, unlike the primary",
        _ if !own.moves_address && needed.moves_address => {
            "has no --address or --on-takeover, unlike the primary"
        }
        _ if ports.is_some_and(|(own, needed)| own != needed) => "has another --port than the primary",
        _ if own.arguments != needed.arguments && backup.kind == Some(MemberKind::KeyValue) => {
            "has another --address than the primary, or another port at it"
        }
        _ if own.arguments != needed.arguments => {
            "has other arguments or another --workdir than the primary, beyond its own directory, name and IP address (what has to differ belongs in a configuration file or the environment)"
        }
        _ if listens_locally(own) && needed.listen.is_some() && !listens_locally(needed) => {
            "listens on loopback only, unlike the primary"
        }
        _ => return None,
    })
}

fn misleading_address(backup: &MemberView, primary: &MemberView) -> Option<&'static str> {
    // Without a relay, a program's address is only a label.
    let is_label = |member: &MemberView| member.clients.as_ref().is_some_and(|it| it.listen.is_none());
    if !are_apart(backup, primary) || is_label(backup) || is_label(primary) {
        return None;
    }
    let host = host_in(&backup.address);
    let may_move = backup.clients.as_ref().is_some_and(|it| it.moves_address);
    let strays =
        |fits: fn(&MemberView) -> Option<bool>| (fits(backup), fits(primary)) == (Some(false), Some(true));
    if is_local(host) && !is_local(host_in(&primary.address)) {
        Some("advertises an address that only its own host reaches, unlike the primary")
    } else if !may_move && runs_on(primary, host) && !runs_on(backup, host) {
        Some("advertises an address of the primary's host")
    } else if strays(advertises_its_ip) || strays(advertises_its_port) {
        Some("advertises another address than it listens on, unlike the primary")
    } else {
        None
    }
}

/// Whether the members are known to run on different hosts.
fn are_apart(one: &MemberView, other: &MemberView) -> bool {
    let is_one_machine = one.host.is_empty() && other.host.is_empty();
    !is_one_machine && !one.shares_host_with(other)
}

fn listens_locally(access: &ClientAccess) -> bool {
    access.listen.is_some_and(|listen| listen.ip().is_loopback())
}

/// Whether `host` leads each caller to itself.
fn is_local(host: &str) -> bool {
    is_trial(host) || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

/// Whether `host` is the address from which the member calls, or the name of its machine.
fn runs_on(member: &MemberView, host: &str) -> bool {
    let short = |name: &str| name.split('.').next().unwrap_or(name).to_ascii_lowercase();
    let is_named = host.parse::<IpAddr>().is_err() && short(host) == short(&member.host_name);
    !host.is_empty() && !is_local(host) && (host == member.host || is_named)
}

/// `None` if that is not known: a name may lead anywhere.
fn advertises_its_ip(member: &MemberView) -> Option<bool> {
    let advertised: IpAddr = host_in(&member.address).parse().ok()?;
    let own = match member.clients.as_ref()?.listen?.ip() {
        any if any.is_unspecified() => member.host.parse().ok()?,
        ip => ip,
    };
    Some(advertised == own)
}

fn advertises_its_port(member: &MemberView) -> Option<bool> {
    let advertised: u16 = member.address.rsplit_once(':')?.1.parse().ok()?;
    Some(advertised == member.clients.as_ref()?.listen?.port())
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;

    use super::*;

    type Change = fn(&mut v1::MemberStatus);

    /// A primary on host 1 and two backups. `all` changes each member, then `last` the one on 3.
    fn pair(all: Change, last: Change) -> PairView {
        let mut members = [1, 2, 3].map(|host| v1::MemberStatus {
            state: v1::MemberState::Backup.into(),
            address: format!("192.0.2.{host}:6379"),
            host: format!("192.0.2.{host}"),
            host_name: format!("h{host}"),
            clients: Some(v1::ClientAccess {
                listen: format!("192.0.2.{host}:6379"),
                ..Default::default()
            }),
            ..Default::default()
        });
        members[0].set_state(v1::MemberState::Primary);
        members.iter_mut().for_each(all);
        last(&mut members[2]);
        let pair = v1::PairStatus {
            members: members.into(),
            ..Default::default()
        };
        pair.into()
    }

    fn access(member: &mut v1::MemberStatus) -> &mut v1::ClientAccess {
        member.clients.as_mut().unwrap()
    }

    fn listen(member: &mut v1::MemberStatus, address: &str) {
        access(member).listen = address.to_owned();
    }

    fn advertise(member: &mut v1::MemberStatus, address: &str) {
        member.address = address.to_owned();
    }

    #[test]
    fn a_backup_that_would_fail_the_clients_is_named() {
        let (same, anywhere): (Change, Change) = (|_| {}, |it| listen(it, "0.0.0.0:6379"));
        let secret: Change = |it| access(it).password = vec![0];
        let tls: Change = |it| (access(it).issuer, access(it).is_certified) = (vec![1], true);
        #[rustfmt::skip]
        let cases: [(Change, Change, &str); 21] = [
            (secret, |it| access(it).password = vec![1], "another password"),
            (secret, |it| access(it).password.clear(), "no password"),
            (same, secret, "has a password"),
            (tls, |it| access(it).issuer.clear(), "no TLS"),
            (same, tls, "requires TLS"),
            (same, |it| access(it).is_placed = true, "--level placed"),
            (tls, |it| access(it).is_certified = false, "does not name"),
            (|it| access(it).max_clients = 9, |it| access(it).max_clients = 8, "--max-clients"),
            (|it| access(it).has_sentinel = true, |it| access(it).has_sentinel = false, "--sentinel"),
            (|it| access(it).moves_address = true, |it| access(it).moves_address = false, "--on-takeover"),
            (|it| access(it).program_port = 1, |it| access(it).program_port = 2, "--port"),
            (|it| access(it).arguments = vec![0], |it| access(it).arguments = vec![2], "other arguments"),
            (same, |it| listen(it, ""), "no --listen"),
            (same, |it| listen(it, "127.0.0.1:6379"), "listens on loopback"),
            (same, |it| advertise(it, "localhost:6379"), "only its own host"),
            (|it| it.clients = None, |it| advertise(it, "[::1]:6379"), "only its own host"),
            (same, |it| advertise(it, "192.0.2.1:6379"), "primary's host"),
            (anywhere, |it| advertise(it, "H1.example:6379"), "primary's host"),
            (same, |it| advertise(it, "192.0.2.3:6380"), "another address"),
            (same, |it| advertise(it, "192.0.2.9:6379"), "another address"),
            (anywhere, |it| advertise(it, "192.0.2.2:6379"), "another address"),
        ];
        for (all, last, expected) in cases {
            assert_eq!(problems(&pair(all, same)).count(), 0, "{expected}");
            let problems = crate::health::pairs::of_pair(&pair(all, last), None);
            assert!(
                matches!(&problems[..], [it] if it.text.contains(expected) && !it.is_notice()),
                "{expected}: {problems:?}"
            );
        }
    }

    #[test]
    fn proxies_shared_addresses_and_earlier_releases_are_not_doubted() {
        let same: Change = |_| {};
        let cases: [(Change, Change); 7] = [
            (|it| advertise(it, "192.0.2.100:80"), same),
            (|it| listen(it, "127.0.0.1:1"), same),
            (|it| listen(it, ""), |it| advertise(it, "h1")),
            (same, |it| advertise(it, "h3:6379")),
            (same, |it| it.clients = None),
            (|it| it.host.clear(), |it| listen(it, "127.0.0.1:1")),
            (
                |it| {
                    advertise(it, "192.0.2.1:6379");
                    listen(it, "192.0.2.1:6379");
                    access(it).moves_address = true;
                },
                same,
            ),
        ];
        for (case, (all, last)) in cases.into_iter().enumerate() {
            assert_eq!(problems(&pair(all, last)).count(), 0, "case {case}");
        }
    }

    #[test]
    fn different_issuers_are_noted() {
        let tls: Change = |it| access(it).issuer = vec![1];
        assert_eq!(note(&pair(tls, tls)), None);
        assert!(note(&pair(tls, |it| access(it).issuer = vec![2])).is_some());
    }
}
