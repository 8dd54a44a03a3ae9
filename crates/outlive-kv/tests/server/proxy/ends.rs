//! How a client's connection ends, and what the proxy refuses.

use std::io::Write;
use std::time::Duration;

use outlive_kv::request::encode;

use super::rig::Rig;
use crate::support::{eventually, send_and_read_to_end};
use crate::wire::Wire;

#[test]
fn odd_input_gets_the_same_bytes_as_from_the_member() {
    let rig = Rig::start();
    let oversize = [&encode(&["SET", "k", &"x".repeat(60 << 20)])[..], b"GET k\r\n"].concat();
    let set = encode(&["SET", "k", &"x".repeat(500_000)]);
    let transaction = [b"MULTI\r\n", &set.repeat(120)[..], b"EXEC\r\nGET k\r\n"].concat();
    for input in [
        &b"DEL k\r\n\r\nGET k\r\nINCR k\r\nGET k\r\nDEL k\r\nGET"[..],
        b"PING\r\nQUIT\r\nPING\r\n",
        b"PING\r\n*1\r\n:1\r\n",
        b"NONSENSE\r\nOUTLIVE.ONCE x GET k\r\nOUTLIVE.EXEC 0 2 outlive.sessions x\r\n",
        &oversize,
        &transaction,
    ] {
        let directly = send_and_read_to_end(rig.primary().socket(), input);
        assert!(!directly.is_empty());
        assert_eq!(send_and_read_to_end(rig.socket(), input), directly);
    }
    rig.direct().await_info("proxy_sessions", 0);
}

#[test]
fn a_client_that_has_gone_takes_no_job() {
    let mut rig = Rig::start();
    let [mut before, mut during] = [(); 2].map(|()| rig.client());
    before.send("BLPOP jobs 0");
    during.send("BLPOP jobs 0");
    rig.direct().await_info("blocked_clients", 2);
    assert_eq!(rig.direct().info("proxy_sessions"), 2);
    before.hang_up();
    rig.direct().await_info("proxy_sessions", 1);
    rig.cable(1).hold_replies(true);
    rig.kill();
    during.hang_up();
    eventually(|| (rig.proxy.figures().clients == 0).then_some(()));
    rig.direct().ask("RPUSH jobs a");
    rig.cable(0).hold_replies(false);
    assert_eq!(rig.client().ask("LLEN jobs"), ":1");
}

#[test]
fn the_next_primary_gets_no_command_of_a_client_that_has_given_up() {
    let mut rig = Rig::start();
    let (mut impatient, mut other) = (rig.client(), rig.client());
    impatient.ask("SET k first");
    rig.cable(1).hold_replies(true);
    rig.kill();
    eventually(|| rig.proxy.figures().primary.is_none().then_some(()));
    impatient.send("SET k old;INCR n");
    impatient.hang_up();
    let error = send_and_read_to_end(rig.socket(), b"INCR n\r\n");
    assert!(error.starts_with("-MASTERDOWN The client closed"), "{error}");
    eventually(|| (rig.proxy.figures().failed_commands == 3).then_some(()));
    rig.cable(0).hold_replies(false);
    assert_eq!(other.ask("MGET k n"), "*2 first $-1");
}

#[test]
fn a_client_that_the_member_disconnects_is_not_resumed() {
    let rig = Rig::start();
    for command in ["SET k v", "BLPOP jobs 0", "SUBSCRIBE news"] {
        let mut client = rig.client();
        let id = client.ask("CLIENT ID");
        client.send(command);
        match command.starts_with('B') {
            true => rig.direct().await_info("blocked_clients", 1),
            false => drop(client.receive()),
        }
        assert_eq!(rig.direct().ask(&format!("CLIENT KILL ID {}", &id[1..])), ":1");
        assert_eq!(client.receive(), None);
    }
    rig.direct().await_info("proxy_sessions", 0);
}

#[test]
fn without_a_primary_each_command_learns_whether_it_may_have_run() {
    let mut rig = Rig::start_with(|_| {}, |options| options.patience = Duration::from_secs(1));
    let [mut busy, mut idle, mut patient] = [(); 3].map(|()| rig.client());
    for client in [&mut busy, &mut idle, &mut patient] {
        client.ask("SET n 0");
    }
    rig.cable(0).hold_replies(true);
    busy.send("INCR n");
    rig.await_reply("GET n", "1");
    rig.members.reverse();
    rig.members.clear();
    let error = busy.receive().expect("an error");
    assert!(
        error.starts_with("-OUTCOMEUNKNOWN The proxy has reached no primary for 1s ("),
        "{error}"
    );
    let error = idle.ask("INCR n");
    assert!(
        error.starts_with("-MASTERDOWN ") && error.ends_with("was not carried out."),
        "{error}"
    );
    assert_eq!((busy.receive(), idle.receive()), (None, None));
    assert_eq!(
        (rig.proxy.figures().failed_commands, rig.proxy.figures().primary),
        (2, None)
    );
    rig.add_member();
    eventually(|| rig.proxy.figures().primary);
    assert_eq!(patient.ask("INCR n"), ":2");
}

#[test]
fn a_session_that_the_pair_has_lost_gives_an_error_and_no_guess() {
    let mut rig = Rig::start();
    let (mut busy, mut idle) = (rig.client(), rig.client());
    busy.ask("SET n 0");
    idle.ask("SET n 0");
    rig.cable(0).hold_replies(true);
    busy.send("INCR n");
    rig.await_reply("GET n", "1");
    // As after a restore from a backup that is older than these clients.
    rig.members.reverse();
    rig.members.clear();
    rig.lab = crate::support::Lab::start();
    rig.add_member();
    assert!(
        busy.receive()
            .is_some_and(|error| error.starts_with("-OUTCOMEUNKNOWN The pair no longer"))
    );
    assert_eq!([busy.ask("INCR n"), idle.ask("INCR n")], [":1", ":2"]);
}

#[test]
fn a_member_of_another_pair_or_without_a_required_password_is_not_used() {
    for (pair, requires_password, cause) in [
        ("other", false, "the pair \"orders\""),
        ("orders", true, "no password"),
    ] {
        let rig = Rig::start_with(
            |_| {},
            |options| {
                (options.pair, options.requires_password) = (pair.into(), requires_password);
                options.patience = Duration::from_millis(100);
            },
        );
        let error = eventually(|| {
            let mut client = rig.client();
            client.send("SET k v");
            client.receive().filter(|error| error.contains(cause))
        });
        assert!(error.starts_with("-MASTERDOWN"), "{error}");
        assert_eq!(rig.direct().ask("DBSIZE"), ":0");
    }
}

#[test]
fn a_client_beyond_the_limit_is_told_so() {
    let rig = Rig::start_with(|_| {}, |options| options.max_clients = 1);
    let mut first = rig.client();
    assert_eq!(first.ask("PING"), "+PONG");
    rig.client().gets(&["-ERR max number of clients reached"]);
}

#[test]
fn a_proxy_that_stops_delivers_the_pops_that_were_made() {
    let mut rig = Rig::start();
    let mut socket = rig.socket();
    socket.write_all(b"BLPOP other 0\r\n").expect("sends");
    let (mut waiting, mut served) = (Wire::over(socket), rig.client());
    served.send("BLPOP jobs 0");
    rig.direct().await_info("blocked_clients", 2);
    rig.cable(0).hold_replies(true);
    rig.direct().ask("RPUSH jobs a");
    rig.stop.take();
    rig.direct().await_info("blocked_clients", 0);
    rig.cable(0).hold_replies(false);
    served.gets(&["*2 jobs a"]);
    assert_eq!((served.receive(), waiting.receive()), (None, None));
}

#[test]
fn a_proxy_that_stops_during_a_takeover_names_that_as_the_cause() {
    let mut rig = Rig::start();
    let mut busy = rig.client();
    busy.ask("SET n 0");
    rig.cable(0).hold_replies(true);
    busy.send("INCR n");
    rig.await_reply("GET n", "1");
    rig.stop.take();
    eventually(|| std::net::TcpStream::connect(rig.address).err());
    // Only the cable ends now, because the proxy has two seconds left.
    let (_primary, _) = rig.members.remove(0);
    let error = busy.receive().expect("an error");
    assert!(
        error.starts_with("-OUTCOMEUNKNOWN The proxy was stopped"),
        "{error}"
    );
}

#[test]
fn an_http_request_ends_its_connection_before_its_body() {
    let rig = Rig::start();
    for head in [
        "POST / HTTP/1.0",
        "PUT / HTTP/1.1\r\nAccept: */*\r\nhOST: localhost",
    ] {
        for socket in [rig.socket(), rig.primary().socket()] {
            let request = format!("{head}\r\n\r\nSET posted yes\r\n");
            let reply = crate::support::send_and_read_to_end(socket, request.as_bytes());
            assert!(reply.ends_with("and not HTTP\r\n"), "{reply}");
        }
    }
    assert_eq!(rig.client().ask("SET post host:;DBSIZE"), ":1");
}
