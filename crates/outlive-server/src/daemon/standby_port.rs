//! A standby manager's control port, and how the active manager probes it.
//!
//! A standby holds its port, so that no other process takes it. It closes a client's connection
//! immediately, and the client tries the next manager. It answers only a client's question for the
//! managers, and the active manager's probe, which shows that the listed address leads to it.
//! On request it calls back, which shows the same of the active manager. Probes are not
//! authenticated: they affect nothing but the status, and which of the managers is active.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use outlive_proto::MANAGERS_QUESTION;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::fitness::Fitness;

/// A probe is this, and one byte of the prober's abilities. No TLS record begins so.
const PROBE: &[u8; 8] = b"standby?";
/// The prober replies with its clock, in seconds (8 bytes). To be called back, it adds its listed
/// address and a newline, and gets one byte: 1 if the standby could connect there. If it has
/// revocation lists, a space and their mark follow the address.
const ANSWER: &[u8; 8] = b"standby!";
/// Longest time for a probe. It allows for one lost packet.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for a callback, which is part of a probe.
const CALLBACK_TIMEOUT: Duration = Duration::from_millis(1500);
/// While callbacks succeed, one of so many probes asks for one.
const CALLBACK_EVERY: u8 = 4;
/// Room for the longest host name, a port and a mark.
const ADDRESS_BYTES: u64 = 300;
/// Pause between two probes.
const PAUSE: Duration = Duration::from_millis(500);
/// Longest pause for an address that leads to another server, which may log each probe. Behind a
/// translated address, that server is the prober itself.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Connections that a standby reads from at once. Further ones are closed unread.
const CONNECTIONS: usize = 256;

/// What answers at a manager's address.
enum Found {
    Nothing,
    /// With the outcome of its callback, if it has made one.
    Standby(Option<bool>),
    /// The active manager, or another program. The connection has these two ends.
    Server {
        ours: SocketAddr,
        theirs: SocketAddr,
    },
}

/// Answers probes, and notes each in `fitness`. Tells clients the `managers`.
pub(super) async fn answer(listener: TcpListener, managers: Vec<String>, fitness: Fitness) -> ! {
    let managers: Arc<[String]> = managers.into();
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((stream, _)) if connections.len() < CONNECTIONS => {
                connections.spawn(timeout(
                    PROBE_TIMEOUT,
                    answer_one(stream, Arc::clone(&managers), fitness.clone()),
                ));
            }
            Ok(_) => {}
            // The process may lack descriptors.
            Err(_) => sleep(PAUSE).await,
        }
    }
}

async fn answer_one(mut stream: TcpStream, managers: Arc<[String]>, fitness: Fitness) -> io::Result<()> {
    let mut received = [0; PROBE.len() + 1];
    stream.read_exact(&mut received).await?;
    if let Some(&[abilities]) = received.strip_prefix(PROBE) {
        fitness.probed(abilities);
        stream.write_all(ANSWER).await?;
        let skew = stream.read_u64().await?.abs_diff(unix_seconds());
        fitness.set_clock_skew(Duration::from_secs(skew));
        call_back(stream, &managers, &fitness).await?;
    } else if received == MANAGERS_QUESTION.as_bytes() {
        let referral = format!("{MANAGERS_QUESTION} {}", managers.join(" "));
        stream.write_all(referral.as_bytes()).await?;
    }
    Ok(())
}

/// Anyone can ask, so only the addresses of `managers` are tried.
async fn call_back(mut stream: TcpStream, managers: &[String], fitness: &Fitness) -> io::Result<()> {
    let mut asked = String::new();
    BufReader::new((&mut stream).take(ADDRESS_BYTES))
        .read_line(&mut asked)
        .await?;
    let mut words = asked.split_whitespace();
    let Some(address) = words.next().filter(|asked| managers.iter().any(|it| it == asked)) else {
        return Ok(());
    };
    fitness.set_needed_revocations(words.next().and_then(|mark| mark.parse().ok()).unwrap_or(0));
    let connected = timeout(CALLBACK_TIMEOUT, outlive_identity::connect_tcp(address)).await;
    stream.write_u8(connected.is_ok_and(|it| it.is_ok()).into()).await
}

/// Keeps probing the manager at `address`, and notes in `fitness` whether that reaches this one at
/// its `own` address.
pub(super) async fn keep_probing(address: String, own: String, abilities: u8, fitness: Fitness) -> ! {
    let (mut pause, mut until_callback) = (PAUSE, 0_u8);
    loop {
        let own = (until_callback == 0).then(|| match fitness.revocations() {
            0 => own.clone(),
            mark => format!("{own} {mark}"),
        });
        let found = probe(address.clone(), abilities, own.as_deref()).await;
        let callback;
        (pause, callback) = match found {
            Found::Server { .. } => ((2 * pause).min(LONGEST_PAUSE), None),
            Found::Nothing => (PAUSE, None),
            Found::Standby(callback) => (PAUSE, callback),
        };
        if own.is_some() {
            fitness.called_back(&address, callback);
        }
        if callback == Some(true) {
            until_callback = CALLBACK_EVERY;
        }
        until_callback = until_callback.saturating_sub(1);
        sleep(pause).await;
    }
}

/// Whether one of `managers` serves clients, other than this process at `control`.
pub(super) async fn another_is_active(managers: &[String], control: SocketAddr, abilities: u8) -> bool {
    let probes = managers
        .iter()
        .map(|address| probe(address.clone(), abilities, None));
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

async fn probe(address: String, abilities: u8, callback: Option<&str>) -> Found {
    let attempt = async {
        let mut stream = outlive_identity::connect_tcp(&address).await?;
        let (ours, theirs) = (stream.local_addr()?, stream.peer_addr()?);
        stream.write_all(&[&PROBE[..], &[abilities]].concat()).await?;
        let mut answer = [0; ANSWER.len()];
        io::Result::Ok(match stream.read_exact(&mut answer).await {
            Ok(_) if answer == *ANSWER => Found::Standby(reply(stream, callback).await),
            _ => Found::Server { ours, theirs },
        })
    };
    let found = timeout(PROBE_TIMEOUT, attempt).await;
    found.ok().and_then(Result::ok).unwrap_or(Found::Nothing)
}

/// Returns the outcome of the `callback`.
async fn reply(mut stream: TcpStream, callback: Option<&str>) -> Option<bool> {
    stream.write_u64(unix_seconds()).await.ok()?;
    stream
        .write_all(format!("{}\n", callback?).as_bytes())
        .await
        .ok()?;
    Some(stream.read_u8().await.ok()? == 1)
}

fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn a_standby_is_unfit_while_its_clock_is_far_from_the_probers() {
        let (listener, fitness) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            Fitness::default(),
        );
        let address = listener.local_addr().unwrap();
        let obstacle = async || {
            let stream = listener.accept().await.unwrap().0;
            answer_one(stream, [].into(), fitness.clone()).await.unwrap();
            fitness.obstacle(Duration::MAX)
        };
        for clock in [unix_seconds() + 7200, unix_seconds() - 7200] {
            let mut prober = TcpStream::connect(address).await.unwrap();
            let sent = [&PROBE[..], &[0], &clock.to_be_bytes(), b"\n"].concat();
            prober.write_all(&sent).await.unwrap();
            assert!(obstacle().await.unwrap().contains("clock"));
            assert_eq!(
                tokio::join!(obstacle(), probe(address.to_string(), 0, None)).0,
                None
            );
        }
    }

    #[tokio::test]
    async fn the_active_manager_is_unfit_while_no_standby_can_call_it_back() {
        let control = TcpSocket::new_v4().unwrap();
        control.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let own = control.local_addr().unwrap().to_string();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let standby = listener.local_addr().unwrap().to_string();
        tokio::spawn(answer(listener, vec![own.clone()], Fitness::default()));
        let unlisted = probe(standby.clone(), 0, Some(&standby)).await;
        assert!(!matches!(unlisted, Found::Standby(Some(_))));

        let fitness = Fitness::default();
        tokio::spawn(keep_probing(standby, own, 0, fitness.clone()));
        let until_fit = async |is_fit| {
            while fitness.obstacle_while_active().is_none() != is_fit {
                sleep(PAUSE / 10).await;
            }
        };
        timeout(LONGEST_PAUSE, until_fit(false)).await.unwrap();
        fitness.called_back("another standby", Some(true));
        assert_eq!(fitness.obstacle_while_active(), None);
        fitness.called_back("another standby", None);
        let _open = control.listen(8).unwrap();
        timeout(LONGEST_PAUSE, until_fit(true)).await.unwrap();
    }

    #[tokio::test]
    async fn a_standby_is_unfit_without_the_revocation_lists_of_the_active_manager() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let [active, standby] = [(); 2].map(|()| Fitness::default());
        tokio::spawn(answer(listener, vec![address.clone()], standby.clone()));
        active.set_revocations(7);
        tokio::spawn(keep_probing(address.clone(), address, 0, active));
        let lacks_lists = async {
            while !standby
                .obstacle(Duration::MAX)
                .is_some_and(|why| why.contains("revoked.pem"))
            {
                sleep(PAUSE / 10).await;
            }
        };
        timeout(LONGEST_PAUSE, lacks_lists).await.unwrap();
        standby.set_revocations(7);
        assert_eq!(standby.obstacle(Duration::MAX), None);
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
