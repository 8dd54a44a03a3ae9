//! The settings of a pair's member on which its clients depend. Members report them, so that a
//! status can tell whether a backup could serve the primary's clients.

use std::fmt;
use std::net::SocketAddr;

use outlive_proto::v1;

/// How clients get to a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientAccess {
    /// Where it listens. `None` for a program that no relay leads to.
    pub listen: Option<SocketAddr>,
    /// The port to which its relay forwards.
    pub program_port: Option<u16>,
    /// Its takeover may move an address to it, by `--address` or by a command.
    pub moves_address: bool,
    /// It has a separate address for Sentinel clients.
    pub has_sentinel: bool,
    /// The host and port at which clients reach that address.
    pub sentinel: Option<String>,
    /// Most clients at a time; 0 without a limit of its own.
    pub max_clients: u64,
    /// Stands for its password.
    pub password: Option<SecretMark>,
    /// Stands for the arguments of a program, or for the moving addresses of `kv` with their port.
    pub arguments: Option<SecretMark>,
    /// Stands for the issuer of its certificate. `None` without TLS.
    pub issuer: Option<Vec<u8>>,
    /// Its certificate names the host that it advertises.
    pub is_certified: bool,
    /// It was told to acknowledge commits that are only placed.
    pub is_placed: bool,
}

/// Equal for members of a pair with equal secrets. A member reports a salted digest, which the
/// manager replaces by a number before it shows it.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretMark(Vec<u8>);

impl From<Vec<u8>> for SecretMark {
    fn from(digest: Vec<u8>) -> Self {
        Self(digest)
    }
}

impl fmt::Debug for SecretMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretMark")
    }
}

impl From<v1::ClientAccess> for ClientAccess {
    fn from(access: v1::ClientAccess) -> Self {
        let if_any = |bytes: Vec<u8>| (!bytes.is_empty()).then_some(bytes);
        Self {
            listen: access.listen.parse().ok(),
            program_port: u16::try_from(access.program_port).ok().filter(|port| *port != 0),
            moves_address: access.moves_address,
            has_sentinel: access.has_sentinel,
            sentinel: Some(access.sentinel).filter(|address| !address.is_empty()),
            max_clients: access.max_clients,
            password: if_any(access.password).map(SecretMark),
            arguments: if_any(access.arguments).map(SecretMark),
            issuer: if_any(access.issuer),
            is_certified: access.is_certified,
            is_placed: access.is_placed,
        }
    }
}

impl From<ClientAccess> for v1::ClientAccess {
    fn from(access: ClientAccess) -> Self {
        Self {
            listen: access.listen.map(|it| it.to_string()).unwrap_or_default(),
            program_port: access.program_port.map_or(0, u32::from),
            moves_address: access.moves_address,
            has_sentinel: access.has_sentinel,
            sentinel: access.sentinel.unwrap_or_default(),
            max_clients: access.max_clients,
            password: access.password.map(|it| it.0).unwrap_or_default(),
            arguments: access.arguments.map(|it| it.0).unwrap_or_default(),
            issuer: access.issuer.unwrap_or_default(),
            is_certified: access.is_certified,
            is_placed: access.is_placed,
        }
    }
}
