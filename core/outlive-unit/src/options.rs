//! Options of a unit.

use std::fmt;
use std::time::Duration;

use outlive_audit::Audit;
use outlive_fabric::tcp::{Rdma, TlsPolicy};

/// Settings of a [`Unit`](crate::Unit).
#[derive(Clone, Debug)]
pub struct UnitOptions {
    /// The secret with which a manager in the same process proves that it may program this unit.
    pub secret: AttachSecret,
    /// The address that clients connect to; `None`: the address of the data listener.
    pub advertise: Option<String>,
    /// Whether data connections are encrypted. `None`: all are, unless both the listener and the
    /// advertised address are loopback addresses.
    pub data_tls: Option<TlsPolicy>,
    /// Whether clients' adapters may access the medium by RDMA. RDMA traffic is not encrypted, so
    /// [`Rdma::Auto`] allows it only where data connections are not encrypted either.
    pub rdma: Rdma,
    /// How long a fence or a withdrawal waits until its connections have stopped.
    pub stop_timeout: Duration,
    /// Maximum number of tickets that are admitted but not yet used.
    pub max_tickets: usize,
    /// Maximum number of such tickets for one identity.
    pub max_tickets_per_identity: usize,
    /// Maximum number of concurrent data connections of one identity.
    pub max_connections_per_identity: usize,
    /// Where attachments, connections, fences and refusals are recorded.
    pub audit: Audit,
}

impl UnitOptions {
    /// Long enough for a connection whose thread is in a slow flush. Short enough that a takeover
    /// that cannot be confirmed fails while its caller still waits.
    pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);
    /// Enough for a manager that grants a thousand opens per second with tickets of five seconds,
    /// and for many clients that reconnect in a burst. Each ticket takes about 200 bytes.
    pub const MAX_TICKETS: usize = 8192;
    /// Twice the connections that one identity may have: all of them may reconnect in a burst, and
    /// then again.
    pub const MAX_TICKETS_PER_IDENTITY: usize = 1024;
    /// Half of the data listener's default limit, so that one tenant alone cannot keep the others
    /// out.
    pub const MAX_CONNECTIONS_PER_IDENTITY: usize = 512;

    /// Default options, for managers that know `secret`.
    pub fn new(secret: AttachSecret) -> Self {
        Self {
            secret,
            advertise: None,
            data_tls: None,
            rdma: Rdma::Auto,
            stop_timeout: Self::STOP_TIMEOUT,
            max_tickets: Self::MAX_TICKETS,
            max_tickets_per_identity: Self::MAX_TICKETS_PER_IDENTITY,
            max_connections_per_identity: Self::MAX_CONNECTIONS_PER_IDENTITY,
            audit: Audit::off(),
        }
    }
}

/// A secret that a unit shares with the manager in its own process.
#[derive(Clone)]
pub struct AttachSecret(Vec<u8>);

impl AttachSecret {
    /// Uses the given bytes. An empty secret accepts no manager.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(bytes.into())
    }

    /// A secret that accepts no manager, for a unit whose managers connect over the network.
    pub fn of_nobody() -> Self {
        Self(Vec::new())
    }

    /// 32 random bytes, for a manager in the same process.
    ///
    /// # Errors
    /// The operating system's error if it has no randomness.
    pub fn random() -> Result<Self, getrandom::Error> {
        let mut bytes = vec![0; 32];
        getrandom::fill(&mut bytes)?;
        Ok(Self(bytes))
    }

    /// The proof that a manager sends.
    pub fn proof(&self) -> &[u8] {
        &self.0
    }

    /// Compares in constant time.
    pub(crate) fn accepts(&self, proof: &[u8]) -> bool {
        let differences =
            (self.0.iter().zip(proof)).fold(0, |sum, (a, b)| std::hint::black_box(sum | (a ^ b)));
        !self.0.is_empty() && self.0.len() == proof.len() && differences == 0
    }
}

impl fmt::Debug for AttachSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AttachSecret(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_secret_is_accepted() {
        let secret = AttachSecret::new(*b"secret");
        assert!(secret.accepts(b"secret"));
        for wrong in [&b"secreT"[..], b"Secret", b"secre", b"secrets", b""] {
            assert!(!secret.accepts(wrong));
        }
        assert!(!AttachSecret::new([]).accepts(b""));
        assert!(!format!("{secret:?}").contains("secret"));
    }
}
