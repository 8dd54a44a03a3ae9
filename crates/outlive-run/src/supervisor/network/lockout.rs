//! Notices a program that turns the relay's clients away because they are not local, as Redis does
//! in its protected mode. A check from the loopback interface passes all the same.
//!
//! A probe connects, sends nothing, and closes its side. The program locks clients out if it
//! answers such a probe from another address, and has nothing to say to a local one. A refusal that
//! follows a greeting or a login is not seen.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use outlive_directory::lock;
use socket2::{Domain, Socket, Type};

use crate::address::own_addresses;
use crate::relay::is_local;
use crate::supervisor::{Forwarding, SupervisorError};
use crate::threads::spawn;

const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Longest wait for a connection, and for an answer.
const LIMIT: Duration = Duration::from_secs(5);
/// Pause between two probes while the program does not listen yet.
const STARTING_PAUSE: Duration = Duration::from_millis(100);
/// Pause between two probes while it refuses.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// Most probes that get no answer. A program may never close a silent client's connection.
const UNANSWERED: u32 = 12;
/// How much of a refusal is quoted.
const QUOTED_BYTES: u64 = 60;

/// Probes until a client is admitted, or this is dropped. It does not go on, because some programs
/// block an address after many aborted connections.
pub(crate) struct Lockout(Arc<Mutex<Option<String>>>);

impl Lockout {
    pub(crate) fn watch(forwarding: Option<&Forwarding>) -> Result<Self, SupervisorError> {
        let lockout = Self(Arc::default());
        let Some((source, port)) =
            forwarding.and_then(|it| Some((source_for(it.listen.ip())?, it.program_port)))
        else {
            return Ok(lockout);
        };
        let shown = Arc::downgrade(&lockout.0);
        spawn("run-lockout", move || {
            let mut unanswered = 0;
            while let Some(shown) = shown.upgrade().filter(|_| unanswered < UNANSWERED) {
                thread::sleep(match refusal(source, port) {
                    Ok(None) => return *lock(&shown) = None,
                    Ok(Some(words)) => {
                        *lock(&shown) = Some(warning(source, &words));
                        REFUSED_PAUSE
                    }
                    Err(error) => {
                        unanswered += u32::from(error.kind() != ErrorKind::ConnectionRefused);
                        STARTING_PAUSE
                    }
                });
            }
        })?;
        Ok(lockout)
    }

    pub(crate) fn warning(&self) -> Option<String> {
        lock(&self.0).clone()
    }
}

fn warning(source: IpAddr, words: &[u8]) -> String {
    format!(
        "the program refuses the clients of --listen, which reach it from {source} and not from {LOCAL}: give it a password, or let it admit that address (Redis: --requirepass, or --protected-mode no on a trusted network). It says \"{}...\"",
        words.trim_ascii_end().escape_ascii()
    )
}

/// An address from which remote clients reach the program. `None` if there can be no such client.
fn source_for(listen: IpAddr) -> Option<IpAddr> {
    let listen = Some(listen.to_canonical()).filter(|it| !it.is_loopback())?;
    let usable = own_addresses().filter(|it| it.is_ipv4() && !is_local(*it));
    usable.min_by_key(|it| *it != listen)
}

/// The words with which the program turns a client from `source` away, if it does.
fn refusal(source: IpAddr, port: u16) -> io::Result<Option<Vec<u8>>> {
    let words = probe(source, port)?;
    Ok((!words.is_empty() && probe(LOCAL, port)?.is_empty()).then_some(words))
}

/// The beginning of what the program says to a client that says nothing.
fn probe(source: IpAddr, port: u16) -> io::Result<Vec<u8>> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::new(source, 0).into())?;
    socket.connect_timeout(&SocketAddr::new(LOCAL, port).into(), LIMIT)?;
    socket.set_read_timeout(Some(LIMIT))?;
    // This fails if the program has reset the connection already.
    drop(socket.shutdown(Shutdown::Write));
    let mut words = Vec::new();
    match BufReader::new(socket.take(QUOTED_BYTES)).read_until(b'\n', &mut words) {
        Err(error) if words.is_empty() && error.kind() != ErrorKind::ConnectionReset => Err(error),
        _ => Ok(words),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn only_words_that_a_local_client_does_not_get_are_a_refusal() {
        for (answers, expected) in [
            (&["go away\nnow", ""][..], Some(&b"go away\n"[..])),
            (&["hello 1", "hello 2"], None),
            (&[""], None),
        ] {
            let program = TcpListener::bind((LOCAL, 0)).unwrap();
            let (port, other) = (program.local_addr().unwrap().port(), IpAddr::from([127, 0, 0, 2]));
            let probing = thread::spawn(move || refusal(other, port));
            for (answer, source) in answers.iter().zip([other, LOCAL]) {
                let (mut client, from) = program.accept().unwrap();
                assert_eq!(from.ip(), source);
                client.write_all(answer.as_bytes()).unwrap();
            }
            assert_eq!(probing.join().unwrap().unwrap().as_deref(), expected);
        }
    }
}
