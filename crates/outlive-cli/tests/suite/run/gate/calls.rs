//! The gate changes only when a packet arrives. The same random socket calls go to a server behind
//! it and to a plain one, and both ends must see the same. `OUTLIVE_SEED` adds to the seeds.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::process::{Command, Stdio};

use fastrand::Rng;
use nix::sched::{CloneFlags, setns};

use super::{ARRIVES, Hosts, PATIENT, from_afar, with_gate};
use crate::support::Process;

const CONNECTIONS: u64 = 40;

// The calls of `calls.c`. The last three send, and then end the connection.
const RECEIVE: usize = 0;
const SEND: usize = 1;
const SEND_DATAGRAMS: usize = 2;
const ENDS: std::ops::RangeInclusive<usize> = 3..=5;

#[derive(Default, PartialEq)]
struct Seen {
    received: Vec<u8>,
    datagrams: Vec<u8>,
    was_reset: bool,
    by_server: String,
}

#[allow(clippy::host_endian_bytes, reason = "the server is on this host")]
fn request(call: usize, bytes: usize, writes: bool) -> Vec<u8> {
    let numbers = [call, bytes, writes.into()].map(|it| i32::try_from(it).unwrap());
    numbers.map(i32::to_ne_bytes).concat()
}

/// Nothing is committed while the connection ends, so all of its last packets wait together.
fn play(hosts: &Hosts, server: &Process, address: (&str, u16), seed: u64) -> Seen {
    let (mut random, mut seen) = (Rng::with_seed(seed), Seen::default());
    let mut stream = TcpStream::connect(address).unwrap();
    let datagrams = UdpSocket::bind(stream.local_addr().unwrap()).unwrap();
    stream.set_nodelay(true).unwrap();
    stream.set_read_timeout(Some(ARRIVES)).unwrap();
    datagrams.set_read_timeout(Some(ARRIVES)).unwrap();
    let mut calls = Vec::from_iter((0..random.usize(..6)).map(|_| random.usize(..=SEND_DATAGRAMS)));
    // Its reply shows that the server has made all earlier calls.
    calls.push(SEND);
    for call in calls {
        let most = if call == SEND_DATAGRAMS {
            60
        } else {
            1 << random.u8(1..=20)
        };
        let bytes = random.usize(1..most);
        stream.write_all(&request(call, bytes, random.bool())).unwrap();
        match call {
            RECEIVE => stream.write_all(&vec![random.u8(..); bytes]).unwrap(),
            SEND => {
                _ = (&stream)
                    .take(bytes as u64)
                    .read_to_end(&mut seen.received)
                    .unwrap()
            }
            _ => seen.datagrams.extend((0..bytes).map(|_| {
                let mut number = [0];
                datagrams.recv(&mut number).map(|_| number[0]).unwrap()
            })),
        }
    }

    hosts.serve.process.stop();
    let last = request(random.usize(ENDS), random.usize(1..1400), random.bool());
    let unread = vec![0; random.usize(..2)];
    stream.write_all(&[last, unread].concat()).unwrap();
    seen.by_server = server.line();
    let late = random.bool().then(|| stream.write_all(b"late"));
    hosts.resume_unit();
    let ended = stream.read_to_end(&mut seen.received).map(drop);
    let errors = late.into_iter().chain([ended]).filter_map(Result::err);
    // After the server's end of the stream, a reset has another error, and only if it is early.
    seen.was_reset = errors
        .map(|it| it.kind())
        .any(|it| it == ErrorKind::ConnectionReset);
    seen
}

#[test]
fn both_ends_see_the_same_with_and_without_the_gate() {
    with_gate(|hosts| {
        hosts.compile("calls", include_str!("calls.c"));
        let gated = hosts.host_with("a", &PATIENT, r#"exec "$OUT/calls" 7000"#);
        let mut plain = Command::new(hosts.world.path("calls"));
        plain
            .arg("7001")
            .current_dir(hosts.world.path(""))
            .stdout(Stdio::piped());
        let plain = Process::start(plain);
        let servers = [(&gated.process, 7000), (&plain, 7001)];
        servers
            .iter()
            .for_each(|(it, _)| assert_eq!(it.line(), "listens"));
        let first = std::env::var("OUTLIVE_SEED").map_or(0, |it| it.parse().unwrap());
        let compare = |host| {
            for seed in first..first + CONNECTIONS {
                let [gated, plain] = servers.map(|(server, port)| play(hosts, server, (host, port), seed));
                let sizes = [&gated, &plain].map(|it| (it.received.len(), it.was_reset, &it.datagrams));
                assert!(gated == plain, "seed {seed} at {host}: {sizes:?}");
            }
        };
        compare("127.0.0.1");
        let near = File::open("/proc/thread-self/ns/net").unwrap();
        let far = from_afar(|| File::open("/proc/thread-self/ns/net").unwrap());
        setns(far, CloneFlags::CLONE_NEWNET).unwrap();
        compare("10.77.9.1");
        setns(near, CloneFlags::CLONE_NEWNET).unwrap();
        hosts.await_member(|member| {
            member["protection"] == "gate" && member["gate"]["held"].as_u64() > Some(20)
        });
    });
}

#[test]
fn a_download_goes_on_with_what_was_sent_before_an_uncommitted_write() {
    with_gate(|hosts| {
        hosts.compile("calls", include_str!("calls.c"));
        assert!(super::shell(
            "echo 4096 4194304 4194304 > /proc/sys/net/ipv4/tcp_wmem"
        ));
        let host = hosts.host_with("a", &PATIENT, r#"exec "$OUT/calls" 7000"#);
        assert_eq!(host.process.line(), "listens");
        let mut stream = from_afar(|| TcpStream::connect("10.77.9.1:7000").unwrap());
        stream.set_read_timeout(Some(ARRIVES)).unwrap();
        // The client reads nothing yet, so most of this stays in the server's socket.
        stream.write_all(&request(SEND, 1 << 20, true)).unwrap();
        stream.peek(&mut [0]).unwrap();
        hosts.serve.process.stop();
        stream.write_all(&request(*ENDS.start(), 1, true)).unwrap();
        host.process.line();

        // The last segment may also have the byte that follows the write.
        stream.read_exact(&mut vec![0; 900 << 10]).unwrap();
        stream.set_read_timeout(Some(super::RETRANSMITS)).unwrap();
        let mut rest = Vec::new();
        assert!(stream.read_to_end(&mut rest).is_err() && rest.len() <= 124 << 10);
        hosts.resume_unit();
        stream.set_read_timeout(Some(ARRIVES)).unwrap();
        stream.read_to_end(&mut rest).unwrap();
        assert_eq!(rest.len(), (124 << 10) + 1);
    });
}
