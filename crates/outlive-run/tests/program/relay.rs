//! The relay between clients and the program's host.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use outlive_run::relay::{Relay, RelayOptions};

const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
const PATIENCE: Duration = Duration::from_secs(20);

fn relay(options: &RelayOptions) -> Relay {
    Relay::listen(ANY, options).expect("loopback works")
}

/// Greets each client with this letter, then repeats what it says.
fn program(letter: u8) -> SocketAddr {
    let listener = TcpListener::bind(ANY).expect("loopback works");
    let address = listener.local_addr().expect("loopback works");
    std::thread::spawn(move || {
        for client in listener.incoming() {
            std::thread::spawn(move || echo(client.expect("loopback works"), letter));
        }
    });
    address
}

fn echo(mut client: TcpStream, letter: u8) {
    let mut buffer = [0; 1024];
    let mut answer = vec![letter];
    while client.write_all(&answer).is_ok() {
        match client.read(&mut buffer) {
            Ok(length @ 1..) => answer = buffer[..length].to_vec(),
            _ => return,
        }
    }
}

fn client(relay: &Relay) -> TcpStream {
    let client = TcpStream::connect(relay.address()).expect("loopback works");
    client.set_read_timeout(Some(PATIENCE)).expect("loopback works");
    client
}

fn hear(client: &mut TcpStream, length: usize) -> Vec<u8> {
    let mut heard = vec![0; length];
    client.read_exact(&mut heard).expect("loopback works");
    heard
}

#[test]
fn clients_reach_the_program_through_two_relays() {
    let (here, there) = (relay(&RelayOptions::default()), relay(&RelayOptions::default()));
    there.forward_to(Some(program(b'a')));
    here.forward_to(Some(there.address()));
    let mut client = client(&here);
    assert_eq!(hear(&mut client, 1), b"a");
    client.write_all(b"hello").unwrap();
    assert_eq!(hear(&mut client, 5), b"hello");
}

#[test]
fn a_waiting_client_learns_of_a_reset_that_was_lost() {
    let (owner, relay) = (TcpListener::bind(ANY).unwrap(), relay(&RelayOptions::default()));
    relay.forward_to(Some(owner.local_addr().unwrap()));
    let mut client = client(&relay);
    client.write_all(b"?").unwrap();
    let (mut served, _) = owner.accept().unwrap();
    assert_eq!(hear(&mut served, 1), b"?");
    served.write_all(b"!").unwrap();
    assert_eq!(hear(&mut client, 1), b"!");
    // In this mode, a socket closes without sending anything.
    if nix::sys::socket::setsockopt(&served, nix::sys::socket::sockopt::TcpRepair, &1).is_err() {
        return eprintln!("SKIPPED: it needs root");
    }
    drop(served);
    assert_eq!(
        client.read(&mut [0]).unwrap_err().kind(),
        ErrorKind::ConnectionReset
    );
}

#[test]
fn a_change_of_the_owner_resets_all_connections() {
    let relay = relay(&RelayOptions::default());
    relay.forward_to(Some(program(b'a')));
    let mut clients: Vec<_> = (0..20).map(|_| client(&relay)).collect();
    for client in &mut clients {
        assert_eq!(hear(client, 1), b"a");
    }
    relay.forward_to(Some(program(b'b')));
    for client in &mut clients {
        client.set_nonblocking(true).unwrap();
        // Closed already, and not some time later.
        assert_eq!(
            client.read(&mut [0]).unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
    }
    assert_eq!(hear(&mut client(&relay), 1), b"b");
}

#[test]
fn the_same_owner_keeps_its_connections() {
    let relay = relay(&RelayOptions::default());
    let program = program(b'a');
    relay.forward_to(Some(program));
    let mut client = client(&relay);
    assert_eq!(hear(&mut client, 1), b"a");
    relay.forward_to(Some(program));
    client.write_all(b"still").unwrap();
    assert_eq!(hear(&mut client, 5), b"still");
}

#[test]
fn a_client_that_closed_its_direction_gets_the_whole_answer() {
    let listener = TcpListener::bind(ANY).unwrap();
    let relay = relay(&RelayOptions::default());
    relay.forward_to(Some(listener.local_addr().unwrap()));
    let mut client = client(&relay);
    client.write_all(b"question").unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    let mut question = String::new();
    server.read_to_string(&mut question).unwrap();
    assert_eq!(question, "question");
    let answer = vec![7; 1 << 20];
    server.write_all(&answer).unwrap();
    drop(server);
    let mut heard = Vec::new();
    client.read_to_end(&mut heard).unwrap();
    assert!(heard == answer, "{} bytes", heard.len());
}

#[test]
fn newcomers_wait_for_an_owner_and_for_its_program() {
    let relay = relay(&RelayOptions::default());
    let mut early = client(&relay);
    // A free port, where the program listens only later.
    let address = TcpListener::bind(ANY).unwrap().local_addr().unwrap();
    relay.forward_to(Some(address));
    let mut later = client(&relay);
    let listener = TcpListener::bind(address).unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming() {
            client.unwrap().write_all(b"x").unwrap();
        }
    });
    assert_eq!(hear(&mut early, 1), b"x");
    assert_eq!(hear(&mut later, 1), b"x");
}

#[test]
fn a_newcomer_does_not_wait_without_end() {
    let patience = Duration::from_millis(50);
    let relay = relay(&RelayOptions {
        patience,
        ..RelayOptions::default()
    });
    let error = client(&relay).read(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

#[test]
fn a_thousand_connections_share_the_slots() {
    let options = RelayOptions {
        max_connections: 20,
        ..RelayOptions::default()
    };
    let relay = relay(&options);
    relay.forward_to(Some(program(b'a')));
    // Each of 50 threads holds one at a time.
    std::thread::scope(|threads| {
        for _ in 0..50 {
            threads.spawn(|| {
                for _ in 0..20 {
                    assert_eq!(hear(&mut client(&relay), 1), b"a");
                }
            });
        }
    });
    let mut held: Vec<_> = (0..20).map(|_| client(&relay)).collect();
    for client in &mut held {
        assert_eq!(hear(client, 1), b"a");
    }
    let mut waits = client(&relay);
    waits.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let silent = waits.read(&mut [0]).unwrap_err().kind();
    assert_eq!(silent, ErrorKind::WouldBlock);
    held.pop();
    waits.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(hear(&mut waits, 1), b"a");
}

#[test]
fn clients_that_left_while_waiting_free_their_slots() {
    let options = RelayOptions {
        max_connections: 1,
        ..RelayOptions::default()
    };
    let relay = relay(&options);
    drop(client(&relay));
    let mut next = client(&relay);
    relay.forward_to(Some(program(b'a')));
    assert_eq!(hear(&mut next, 1), b"a");
}

#[test]
fn a_client_from_elsewhere_never_looks_local() {
    let in_own_network = || {
        let set_up = "ip link set lo up && ip address add 10.77.9.1/32 dev lo";
        let is_set_up = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok()
            && std::process::Command::new("sh")
                .args(["-c", set_up])
                .status()
                .is_ok_and(|status| status.success());
        if !is_set_up {
            return println!("SKIPPED: it needs `ip` and a network namespace");
        }
        let program = TcpListener::bind(ANY).unwrap();
        for listen in ["10.77.9.1:0", "127.0.0.1:0"] {
            let relay = Relay::listen(listen.parse().unwrap(), &RelayOptions::default()).unwrap();
            relay.forward_to(program.local_addr().ok());
            let client = client(&relay);
            assert_eq!(
                program.accept().unwrap().1.ip(),
                client.local_addr().unwrap().ip()
            );
        }
    };
    std::thread::spawn(in_own_network).join().unwrap();
}
