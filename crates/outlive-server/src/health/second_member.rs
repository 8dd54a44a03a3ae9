//! The command that gives a pair a backup process.
//!
//! Members report how clients reach them, but not their command line, which may hold secrets. So
//! there is a command only for `outlive kv`, and only if it needs no file of the member's host.

use std::net::SocketAddr;

use outlive::status::{ClientAccess, MemberKind, MemberView, PairView};

/// The advice, and a command in which `NAME` stands for the pair.
pub(super) fn remedy(pair: &PairView) -> Option<(&'static str, String)> {
    let ended = pair.others.iter().filter(|member| !member.state.lives());
    if let Some(member) = ended.min_by_key(|member| member.silent) {
        let advice = "Start the missing member on its host, with any further options that it had";
        return Some((advice, again(member)?));
    }
    let advice = "Start a second member on a free port, with any further options that the primary has";
    Some((advice, beside(pair.members.first()?)?))
}

/// Starts a member that has ended, at its addresses.
fn again(member: &MemberView) -> Option<String> {
    let (access, listen) = plain_access(member)?;
    let mut command = start(access, listen)?;
    if member.address != listen.to_string() {
        command += &option("advertise", &member.address)?;
    }
    if access.has_sentinel {
        let sentinel: SocketAddr = access.sentinel.as_ref()?.parse().ok()?;
        command += &option("sentinel", &sentinel.to_string())?;
    }
    Some(command + " --detach")
}

/// Starts a member on a free port, if the primary serves only its own host. Otherwise the choice of
/// a host is the operator's.
fn beside(primary: &MemberView) -> Option<String> {
    let (access, listen) = plain_access(primary)?;
    let is_local = listen.ip().is_loopback() && !access.has_sentinel;
    let command = start(access, SocketAddr::new(listen.ip(), 0)).filter(|_| is_local)?;
    Some(command + " --detach")
}

/// The settings and listening address of a member of `outlive kv` without a password or TLS.
fn plain_access(member: &MemberView) -> Option<(&ClientAccess, SocketAddr)> {
    let access = member.clients.as_ref()?;
    let is_plain = access.password.is_none() && access.issuer.is_none();
    (member.kind == Some(MemberKind::KeyValue) && is_plain).then_some((access, access.listen?))
}

fn start(access: &ClientAccess, listen: SocketAddr) -> Option<String> {
    let address = option("listen", &listen.to_string())?;
    let placed = if access.is_placed { " --level placed" } else { "" };
    // The member could not have listened there without this option.
    let insecure = if listen.ip().is_loopback() {
        ""
    } else {
        " --insecure"
    };
    Some(format!("outlive kv --pair NAME{address}{placed}{insecure}"))
}

/// `None` unless the value is an address. A member chooses it, and a shell will read it.
fn option(name: &str, value: &str) -> Option<String> {
    let is_address = value.starts_with(|first: char| first == '[' || first.is_ascii_alphanumeric())
        && value
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || ".:-_[]".contains(letter));
    let quote = if value.contains(['[', ']']) { "'" } else { "" };
    is_address.then(|| format!(" --{name} {quote}{value}{quote}"))
}

#[cfg(test)]
mod tests {
    use outlive::status::StatusView;
    use outlive_proto::v1;

    use super::*;

    fn command(state: v1::MemberState, listen: &str, address: &str, password: &[u8]) -> Option<String> {
        let members = vec![v1::MemberStatus {
            state: state.into(),
            kind: v1::MemberKind::KeyValue.into(),
            address: address.to_owned(),
            clients: Some(v1::ClientAccess {
                listen: listen.to_owned(),
                password: password.to_vec(),
                ..Default::default()
            }),
            ..Default::default()
        }];
        let mut pair = v1::PairStatus::default();
        match state {
            v1::MemberState::Primary => pair.members = members,
            _ => pair.others = members,
        }
        let status = StatusView::from(v1::StatusResponse {
            pairs: vec![pair],
            ..Default::default()
        });
        remedy(&status.pairs[0]).map(|(_, command)| command)
    }

    #[test]
    fn a_command_is_offered_only_if_it_is_complete_and_a_shell_interprets_nothing_in_it() {
        use v1::MemberState::{Gone, Primary};
        assert_eq!(
            command(Gone, "[::]:1", "a.example:1", b"").unwrap(),
            "outlive kv --pair NAME --listen '[::]:1' --insecure --advertise a.example:1 --detach"
        );
        assert_eq!(
            command(Primary, "127.0.0.1:1", "127.0.0.1:1", b"").unwrap(),
            "outlive kv --pair NAME --listen 127.0.0.1:0 --detach"
        );
        assert_eq!(command(Primary, "192.0.2.1:1", "192.0.2.1:1", b""), None);
        assert_eq!(command(Gone, "127.0.0.1:1", "127.0.0.1:1", b"mark"), None);
        for address in ["a; b", "$(a)", "--yes", "[']", ""] {
            assert_eq!(command(Gone, "127.0.0.1:1", address, b""), None);
        }
    }
}
