//! A standby manager's control port, and how the active manager probes it.
//!
//! A standby holds its port, so that no other process takes it. It closes a client's connection
//! immediately, and the client tries the next manager. It answers only a client's question for the
//! managers, and the active manager's probe, which shows that the listed address leads to it.
//! Probes are not authenticated: they affect nothing but the status, and which standby takes over
//! first.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use outlive_proto::MANAGERS_QUESTION;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::fitness::Fitness;
use crate::node::control;
use crate::{Listener, ServerError};

/// A probe is this, and one byte of the prober's abilities. No TLS record begins so.
const PROBE: &[u8; 8] = b"standby?";
/// The prober replies with its clock, in seconds (8 bytes).
const ANSWER: &[u8; 8] = b"standby!";
/// Longest time for a probe. It allows for one lost packet.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two probes.
const PAUSE: Duration = Duration::from_millis(500);
/// Longest pause for an address that leads to another server, which may log each probe. Behind a
/// translated address, that server is the prober itself.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Connections that a standby reads from at once. Further ones are closed unread.
const CONNECTIONS: usize = 256;

/// The control port of a standby.
pub(super) enum Port {
    Listening(TcpListener),
    /// Without a list of managers, clients may find the active one by its open port.
    Reserved {
        _socket: TcpSocket,
    },
}

/// What answers at a manager's address.
enum Found {
    Nothing,
    Standby,
    /// The active manager, or another program. The connection has these two ends.
    Server {
        ours: SocketAddr,
        theirs: SocketAddr,
    },
}

impl Port {
    /// Must be called inside a tokio runtime.
    pub(super) fn hold(address: SocketAddr, is_listed: bool) -> Result<Self, ServerError> {
        if is_listed {
            return control::bind(address).map(Self::Listening);
        }
        let reserve = || {
            let socket = control::socket_at(address)?;
            // From now on no other socket may share the address.
            socket.set_reuseaddr(false)?;
            Ok(Self::Reserved { _socket: socket })
        };
        reserve().map_err(ServerError::listen(Listener::Control, address))
    }

    /// Answers probes, and notes each in `fitness`. Tells clients the `managers`.
    pub(super) async fn answer(self, managers: Vec<String>, fitness: Fitness) -> Infallible {
        let Self::Listening(listener) = &self else {
            return pending().await;
        };
        let referral: Arc<str> = format!("{MANAGERS_QUESTION} {}", managers.join(" ")).into();
        let mut connections = JoinSet::new();
        loop {
            let accepted = listener.accept().await;
            while connections.try_join_next().is_some() {}
            match accepted {
                Ok((stream, _)) if connections.len() < CONNECTIONS => {
                    connections.spawn(timeout(
                        PROBE_TIMEOUT,
                        answer_one(stream, Arc::clone(&referral), fitness.clone()),
                    ));
                }
                Ok(_) => {}
                // The process may lack descriptors.
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}

async fn answer_one(mut stream: TcpStream, referral: Arc<str>, fitness: Fitness) -> io::Result<()> {
    let mut received = [0; PROBE.len() + 1];
    stream.read_exact(&mut received).await?;
    if let Some(&[abilities]) = received.strip_prefix(PROBE) {
        fitness.probed(abilities);
        stream.write_all(ANSWER).await?;
        let theirs = stream.read_u64().await.unwrap_or(0);
        fitness.set_clock_behind(Duration::from_secs(theirs.saturating_sub(unix_seconds())));
    } else if received == MANAGERS_QUESTION.as_bytes() {
        stream.write_all(referral.as_bytes()).await?;
    }
    Ok(())
}

/// Keeps probing the manager at `address`.
pub(super) async fn keep_probing(address: String, abilities: u8) -> Infallible {
    let mut pause = PAUSE;
    loop {
        pause = match probe(address.clone(), abilities).await {
            Found::Server { .. } => (2 * pause).min(LONGEST_PAUSE),
            Found::Nothing | Found::Standby => PAUSE,
        };
        sleep(pause).await;
    }
}

/// Whether one of `managers` serves clients, other than this process at `control`.
pub(super) async fn another_is_active(managers: &[String], control: SocketAddr, abilities: u8) -> bool {
    let probes = managers.iter().map(|address| probe(address.clone(), abilities));
    let mut probes: JoinSet<_> = probes.collect();
    while let Some(found) = probes.join_next().await {
        if let Ok(Found::Server { ours, theirs }) = found
            && !is_own(control, ours, theirs)
        {
            return true;
        }
    }
    false
}

/// Whether a connection has led to the listener at `control`. One to any loopback address comes
/// from 127.0.0.1, so equal ends do not show that for a name that resolves to 127.0.1.1.
fn is_own(control: SocketAddr, ours: SocketAddr, theirs: SocketAddr) -> bool {
    let is_local = ours.ip() == theirs.ip() || theirs.ip().is_loopback();
    theirs == control || control.ip().is_unspecified() && is_local && theirs.port() == control.port()
}

async fn probe(address: String, abilities: u8) -> Found {
    let attempt = async {
        let mut stream = outlive_identity::connect_tcp(&address).await?;
        let (ours, theirs) = (stream.local_addr()?, stream.peer_addr()?);
        stream.write_all(&[&PROBE[..], &[abilities]].concat()).await?;
        let mut answer = [0; ANSWER.len()];
        io::Result::Ok(match stream.read_exact(&mut answer).await {
            Ok(_) if answer == *ANSWER => {
                // A standby of an earlier build has closed the connection.
                let _ = stream.write_u64(unix_seconds()).await;
                Found::Standby
            }
            _ => Found::Server { ours, theirs },
        })
    };
    let found = timeout(PROBE_TIMEOUT, attempt).await;
    found.ok().and_then(Result::ok).unwrap_or(Found::Nothing)
}

fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_standby_is_unfit_while_its_clock_is_far_behind_the_probers() {
        let (listener, fitness) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            Fitness::default(),
        );
        let address = listener.local_addr().unwrap();
        let obstacle = async || {
            let stream = listener.accept().await.unwrap().0;
            answer_one(stream, "".into(), fitness.clone()).await.unwrap();
            fitness.obstacle(Duration::MAX)
        };
        let mut ahead = TcpStream::connect(address).await.unwrap();
        let sent = [&PROBE[..], &[0], &(unix_seconds() + 7200).to_be_bytes()].concat();
        ahead.write_all(&sent).await.unwrap();
        assert!(obstacle().await.unwrap().contains("clock"));
        assert_eq!(tokio::join!(obstacle(), probe(address.to_string(), 0)).0, None);
    }

    #[test]
    fn a_manager_does_not_take_itself_for_another_one() {
        let at = |address: &str| address.parse().unwrap();
        let finds_itself = |control, theirs| is_own(at(control), at("127.0.0.1:9"), at(theirs));
        assert!(finds_itself("0.0.0.0:1", "127.0.1.1:1") && finds_itself("127.0.0.2:1", "127.0.0.2:1"));
        assert!(!finds_itself("127.0.0.2:1", "127.0.0.1:1") && !finds_itself("0.0.0.0:1", "127.0.0.1:2"));
        assert!(!finds_itself("0.0.0.0:1", "192.0.2.1:1"));
    }
}
