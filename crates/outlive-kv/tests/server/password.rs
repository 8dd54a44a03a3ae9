//! Clients that must give a password, and connections with TLS.

use std::io::{Read, Write};
use std::sync::Arc;

use outlive_kv::client::{SessionClient, SessionOptions};
use outlive_kv::{KvOptions, Password, ServeError, Tls};
use outlive_pair::PairConfig;
use redis::{Commands, cmd};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::redis_server::Connection;
use crate::support::{Lab, ask, eventually, send_and_read_to_end};

#[test]
fn without_the_password_nothing_is_answered_but_where_the_primary_is() {
    let lab = Lab::start();
    let member = lab.member_with(|options| options.password = Some(Password::new("secret")));
    let mut raw = Connection::new(member.socket());
    for (line, start) in [
        ("GET k", "-NOAUTH "),
        ("PING", "-NOAUTH "),
        ("MULTI", "-NOAUTH "),
        ("OUTLIVE STATUS", "-NOAUTH "),
        ("HELLO 3 AUTH default wrong", "-WRONGPASS "),
        ("SENTINEL get-master-addr-by-name orders", "*2"),
        ("AUTH wrong", "-WRONGPASS "),
        ("AUTH other secret", "-WRONGPASS "),
        ("GET k", "-NOAUTH "),
        ("AUTH secret", "+OK"),
        ("GET k", "$-1"),
        ("AUTH wrong", "-WRONGPASS "),
        ("GET k", "$-1"),
        ("RESET", "+RESET"),
        ("GET k", "-NOAUTH "),
        ("HELLO 3 AUTH default secret SETNAME me", "%7"),
        ("CLIENT GETNAME", "$2"),
    ] {
        let reply = ask(&mut raw, line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
    let client = redis::Client::open(format!("redis://:secret@{}/3", member.address)).expect("an address");
    let mut redis = client.get_connection().expect("connects");
    assert_eq!(redis.incr("n", 1), Ok(1));
    let address = format!(":secret@{}", member.address);
    let mut session = SessionClient::connect([address], SessionOptions::default()).expect("a session");
    assert_eq!(session.request::<i64>(cmd("INCR").arg("n")).expect("INCR"), 1);
}

#[test]
fn a_client_that_begins_with_hello_finds_the_primary_without_the_password() {
    let lab = Lab::start();
    let member = lab.member_with(|options| options.password = Some(Password::new("secret")));
    let mut raw = Connection::new(member.socket());
    for (line, start) in [
        ("HELLO 3", "%7"),
        ("CLIENT MAINT_NOTIFICATIONS ON", "-ERR "),
        ("CLIENT SETINFO LIB-NAME library", "+OK"),
        ("CLIENT SETNAME me", "+OK"),
        ("SENTINEL get-master-addr-by-name orders", "*2"),
        ("CLIENT LIST", "-NOAUTH "),
        ("INFO", "-NOAUTH "),
        ("GET k", "-NOAUTH "),
    ] {
        let reply = ask(&mut raw, line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
}

#[test]
fn at_the_sentinels_address_there_is_no_data() {
    let lab = Lab::start();
    let member = lab.member_with(|options| options.password = Some(Password::new("secret")));
    let socket = std::net::TcpStream::connect(member.sentinel()).expect("connects");
    let mut raw = Connection::new(socket);
    for (line, start) in [
        ("SENTINEL get-master-addr-by-name orders", "*2"),
        ("OUTLIVE STATUS", "*"),
        ("OUTLIVE SESSION", "-ERR unknown command "),
        (
            "OUTLIVE SESSION 00000000000000000000000000000001",
            "-ERR unknown command ",
        ),
        ("OUTLIVE REQ 1 FLUSHALL", "-ERR unknown command "),
        ("GET k", "-ERR unknown command "),
    ] {
        let reply = ask(&mut raw, line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
}

#[test]
fn a_client_without_the_password_uses_little_memory() {
    let lab = Lab::start();
    let member = lab.member_with(|options| options.password = Some(Password::new("secret")));
    let begun = format!("*2\r\n$4\r\nAUTH\r\n$1000000\r\n{}", "x".repeat(17 << 10));
    let reply = send_and_read_to_end(member.socket(), begun.as_bytes());
    assert!(reply.starts_with("-NOAUTH "), "{reply}");
    let name = format!("+{}", "x".repeat(256));
    let reply = Connection::new(member.socket()).ask(&["SUBSCRIBE".into(), name]);
    assert!(reply.starts_with(b"-ERR the name "));
    // A client that has given it may send a large request right after it.
    let value = "x".repeat(100_000);
    let both = format!("AUTH secret\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n{value}\r\n");
    assert_eq!(
        send_and_read_to_end(member.socket(), both.as_bytes()),
        "+OK\r\n+OK\r\n"
    );
}

#[test]
fn outside_of_loopback_a_password_needs_tls() {
    let pair = PairConfig::new("orders", "", None);
    let mut options = KvOptions::new("192.0.2.1:6379".parse().expect("an address"), pair);
    assert!(matches!(options.check(), Err(ServeError::NotLoopback(_))));
    options.password = Some(Password::new("secret"));
    assert!(matches!(options.check(), Err(ServeError::NotEncrypted(_))));
    options.insecure = true;
    assert!(options.check().is_ok());
}

#[test]
fn a_connection_with_tls_is_served_like_any_other() {
    let names = vec!["localhost".to_owned()];
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(names).expect("a certificate");
    let tls = Tls::from_pem(cert.pem().as_bytes(), signing_key.serialize_pem().as_bytes());
    let lab = Lab::start();
    let member = lab.member_with(|options| options.tls = Some(tls.expect("it belongs together")));
    let mut trusted = RootCertStore::empty();
    trusted.add(cert.der().clone()).expect("a certificate");
    let config = ClientConfig::builder_with_provider(Arc::new(outlive::layers::tls_provider()))
        .with_safe_default_protocol_versions()
        .expect("TLS 1.3")
        .with_root_certificates(trusted)
        .with_no_client_auth();
    let name = ServerName::try_from("localhost").expect("a name");
    let config = Arc::new(config);
    let connect = || {
        let connection = ClientConnection::new(config.clone(), name.clone()).expect("a connection");
        StreamOwned::new(connection, member.socket())
    };
    let mut stream = connect();
    // More than one TLS record in each direction.
    let value = "x".repeat(100_000);
    write!(
        stream,
        "SET k {}\r\nAPPEND k y\r\nGET k\r\nQUIT\r\n",
        &value[..60_000]
    )
    .expect("sends");
    let mut replies = String::new();
    stream
        .read_to_string(&mut replies)
        .expect("replies, and a clean end");
    assert_eq!(
        replies,
        format!("+OK\r\n:60001\r\n$60001\r\n{}y\r\n+OK\r\n", &value[..60_000])
    );
    // A waiting client that goes without closing TLS takes nothing.
    let shows = |commands: &str, part: &str| {
        let (mut stream, mut replies) = (connect(), String::new());
        write!(stream, "{commands}\r\nQUIT\r\n").expect("sends");
        stream.read_to_string(&mut replies).expect("replies");
        replies.contains(part)
    };
    let mut waiter = connect();
    waiter.write_all(b"BLPOP q 0\r\nPING\r\n").expect("sends");
    eventually(|| shows("INFO clients", "blocked_clients:1").then_some(()));
    drop(waiter);
    eventually(|| shows("INFO clients", "blocked_clients:0").then_some(()));
    assert!(shows("RPUSH q job\r\nLPOP q", "job"));
    // Without TLS nothing is answered.
    let mut plain = member.socket();
    plain.write_all(b"PING\r\n").expect("sends");
    let mut reply = Vec::new();
    let _ = plain.read_to_end(&mut reply);
    assert!(!reply.windows(4).any(|part| part == b"PONG"));
}

#[test]
fn a_member_reports_what_clients_would_refuse_in_its_certificate() {
    let lab = Lab::start();
    let member = |host: &str, last_year| {
        let mut wanted = rcgen::CertificateParams::new([host.to_owned()]).expect("a name");
        wanted.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = wanted.self_signed(&key).expect("a certificate");
        let tls = Tls::from_pem(certificate.pem().as_bytes(), key.serialize_pem().as_bytes());
        lab.member_with(|options| options.tls = Some(tls.expect("it belongs together")))
    };
    let members = [member("127.0.0.1", 3000), member("other.example", 2001)];
    let [good, bad] = members.each_ref().map(|member| lab.shown(member.address));
    assert!(!good.warning.contains("expired") && bad.warning.contains("expired"));
    let [good, bad] = [good, bad].map(|member| member.clients.expect("it says"));
    assert!(good.is_certified && !bad.is_certified);
    assert_ne!(good.issuer, bad.issuer);
}
