//! Clients that are malicious or break the protocol.

use std::io::{ErrorKind, Read, Write};
use std::time::Duration;

use redis::Commands;

use crate::support::{Lab, expect, send_and_read_to_end};

#[test]
fn broken_requests_are_told_and_closed() {
    let lab = Lab::start();
    let member = lab.member();
    let long = vec![b'a'; 80 << 10];
    let nested = "*1\r\n".repeat(100_000);
    let cases: [(&[u8], &str); 9] = [
        (b"*x\r\n", "invalid multibulk length"),
        (b"*2000000000\r\n", "invalid multibulk length"),
        (b"*1\r\n$99999999999\r\n", "invalid bulk length"),
        (b"*1\r\n$-5\r\n", "invalid bulk length"),
        (b"*1\r\n:1\r\n", "expected '$', got ':'"),
        (nested.as_bytes(), "expected '$', got '*'"),
        (b"*1\r\n$1\r\nabc\r\n", "bulk string does not end"),
        (b"PING \"x\r\n", "unbalanced quotes"),
        (&long, "too big inline request"),
    ];
    for (input, part) in cases {
        let reply = send_and_read_to_end(member.socket(), input);
        // If the server closes a connection with unread input, its last reply may be lost.
        if input.len() < 1000 {
            assert_eq!(
                reply,
                format!("-ERR Protocol error: {part}{}", &reply[21 + part.len()..]),
                "{part}"
            );
        }
        assert!(!reply.contains("PONG"));
    }
    // Commands before the protocol error are executed, those after it are not.
    let reply = send_and_read_to_end(member.socket(), b"PING\r\n*1\r\n$x\r\nPING\r\n");
    assert_eq!(reply, "+PONG\r\n-ERR Protocol error: invalid bulk length\r\n");
    let mut redis = member.connect();
    assert_eq!(redis.incr("alive", 1), Ok(1));
}

#[test]
fn a_request_may_come_byte_by_byte() {
    let lab = Lab::start();
    let member = lab.member();
    let mut socket = member.socket();
    socket.set_nodelay(true).expect("sets");
    for byte in b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\n\r\n\r\nGET k\r\n" {
        socket.write_all(&[*byte]).expect("sends");
    }
    expect(&mut socket, b"+OK\r\n$2\r\n\r\n\r\n");
}

#[test]
fn a_request_that_is_too_large_is_refused_and_the_connection_goes_on() {
    let lab = Lab::start();
    let member = lab.member();
    let mut redis = member.connect();
    let error = redis
        .set::<_, _, ()>("k", vec![b'x'; 8 << 20])
        .expect_err("more than a batch takes");
    assert_eq!(error.code(), Some("TOOLARGE"), "{error}");
    assert_eq!(redis.exists("k"), Ok(false));
    let fits = vec![b'x'; 900 << 10];
    let _: () = redis.set("k", &fits).expect("fits");
    assert_eq!(redis.get("k"), Ok(fits));
}

#[test]
fn a_client_that_does_not_read_is_read_from_no_more() {
    let lab = Lab::start();
    let member = lab.member();
    let mut redis = member.connect();
    let value = vec![b'x'; 256 << 10];
    let _: () = redis.set("k", &value).expect("SET");
    let mut deaf = member.socket();
    deaf.set_write_timeout(Some(Duration::from_secs(1)))
        .expect("sets");
    let mut asked = 0;
    // Each command requests 256 KiB. The spaces make the commands long enough to fill the kernel's
    // socket buffers.
    let get = format!("GET k{}\r\n", " ".repeat(4096));
    let gets = get.repeat(100).into_bytes();
    let refused = loop {
        match deaf.write(&gets) {
            Ok(taken) => asked += taken,
            Err(error) => break error.kind(),
        }
        assert!(asked < 64 << 20, "the server reads on");
        // Other clients are served meanwhile.
        assert_eq!(redis.incr::<_, _, i64>("others", 1).map(|n| n > 0), Ok(true));
    };
    assert!(
        matches!(refused, ErrorKind::WouldBlock | ErrorKind::TimedOut),
        "{refused}"
    );
    // Once the client reads, it gets all replies, complete and in order.
    let one = [format!("${}\r\n", value.len()).as_bytes(), &value, b"\r\n"].concat();
    let mut reply = vec![0; one.len()];
    for _ in 0..200 {
        deaf.read_exact(&mut reply).expect("a reply");
        assert!(reply == one);
    }
}

#[test]
fn a_client_may_send_a_long_pipeline_before_it_reads() {
    let lab = Lab::start();
    let member = lab.member();
    let _: () = member.connect().set("k", vec![b'x'; 64 << 10]).expect("SET");
    let mut client = member.socket();
    client
        .set_write_timeout(Some(Duration::from_secs(60)))
        .expect("sets");
    let gets = format!("GET k{}\r\n", " ".repeat(8192)).repeat(2000);
    client.write_all(gets.as_bytes()).expect("the server reads ahead");
    let mut reply = vec![0; (64 << 10) + "$65536\r\n\r\n".len()];
    for _ in 0..2000 {
        client.read_exact(&mut reply).expect("a reply");
        assert!(reply.starts_with(b"$65536\r\n"));
    }
}

#[test]
fn a_backup_without_room_for_clients_warns_until_it_has_some() {
    let lab = Lab::start();
    let [_primary, backup] = [(); 2].map(|()| lab.member_with(|options| options.max_clients = 8));
    let sockets = [(); 7].map(|()| backup.socket());
    let address = sockets[0].peer_addr().expect("connected");
    let until_warns = |warns| {
        crate::support::eventually(|| {
            (lab.shown(address).warning.contains("limit of 8") == warns).then_some(())
        });
    };
    until_warns(true);
    drop(sockets);
    until_warns(false);
}

#[test]
fn one_client_too_many_is_told() {
    let lab = Lab::start();
    let member = lab.member_with(|options| options.max_clients = 2);
    let (mut one, mut two) = (member.socket(), member.socket());
    for socket in [&mut one, &mut two] {
        socket.write_all(b"PING\r\n").expect("sends");
        expect(socket, b"+PONG\r\n");
    }
    let mut three = member.socket();
    expect(&mut three, b"-ERR max number of clients reached\r\n");
    assert_eq!(three.read(&mut [0]).expect("an end"), 0);
    // A place becomes free when a client disconnects.
    drop(one);
    crate::support::eventually(|| {
        let mut again = member.socket();
        let _ = again.write_all(b"PING\r\n");
        let mut reply = [0; 7];
        again
            .read_exact(&mut reply)
            .ok()
            .filter(|()| &reply == b"+PONG\r\n")
    });
}
