//! Ordinary clients follow the primary: their connections to a former one end, and the sentinels
//! say where the new one is.

use std::io::{Read, Write};

use outlive_pair::Role;
use redis::{Commands, Value, cmd};

use crate::redis_server::Connection;
use crate::support::{Lab, ask, eventually, expect};

fn asked(address: std::net::SocketAddr, words: &[&str]) -> Value {
    let client = redis::Client::open(format!("redis://{address}/")).expect("an address");
    let mut redis = client.get_connection().expect("connects");
    let mut command = cmd(words[0]);
    command.arg(&words[1..]);
    command.query(&mut redis).expect("a reply")
}

#[test]
fn clients_of_a_former_primary_are_disconnected() {
    let lab = Lab::start();
    let (primary, backup) = (lab.member(), lab.member());
    let mut idle = primary.socket();
    idle.write_all(b"SET k v\r\n").expect("sends");
    expect(&mut idle, b"+OK\r\n");
    let mut of_backup = backup.connect();
    primary.switch_over();
    backup.wait_for(Role::Primary);
    assert_eq!(idle.read(&mut [0]).expect("an end, and no timeout"), 0);
    // Clients that were at the new primary stay there.
    assert_eq!(of_backup.get("k"), Ok("v".to_owned()));
    // A client that connects to the former primary may stay as well, for instance to monitor it.
    primary.wait_for(Role::Backup);
    let Value::BulkString(info) = asked(primary.address, &["INFO", "replication"]) else {
        panic!("text")
    };
    let info = String::from_utf8_lossy(&info).into_owned();
    let port = format!("master_port:{}", backup.address.port());
    assert!(info.contains("role:slave") && info.contains(&port), "{info}");
    // It works in the other direction, too.
    backup.switch_over();
    primary.wait_for(Role::Primary);
    assert!(of_backup.get::<_, String>("k").is_err());
    assert_eq!(primary.connect().get("k"), Ok("v".to_owned()));
}

#[test]
fn subscribers_are_told_when_the_primary_moves() {
    let lab = Lab::start();
    let (mut primary, backup) = (lab.member(), lab.member());
    let mut sentinel = std::net::TcpStream::connect(backup.sentinel()).expect("connects");
    sentinel
        .write_all(b"SUBSCRIBE +switch-master\r\n")
        .expect("sends");
    expect(
        &mut sentinel,
        b"*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n",
    );
    // A member is a sentinel at its ordinary address as well.
    let mut member = backup.socket();
    member.write_all(b"HELLO 3\r\nPSUBSCRIBE *\r\n").expect("sends");
    let mut greeting = Vec::new();
    while !greeting.ends_with(b">3\r\n$10\r\npsubscribe\r\n$1\r\n*\r\n:1\r\n") {
        let mut byte = [0];
        member.read_exact(&mut byte).expect("a greeting");
        greeting.push(byte[0]);
    }
    primary.kill();
    let (from, to) = (primary.address.port(), backup.address.port());
    let text = format!("orders 127.0.0.1 {from} 127.0.0.1 {to}");
    let text = format!("${}\r\n{text}\r\n", text.len());
    let message = format!("*3\r\n$7\r\nmessage\r\n$14\r\n+switch-master\r\n{text}");
    expect(&mut sentinel, message.as_bytes());
    let message = format!(">4\r\n$8\r\npmessage\r\n$1\r\n*\r\n$14\r\n+switch-master\r\n{text}");
    expect(&mut member, message.as_bytes());
    // Other channels would stay silent at a member that is not primary.
    let standby = lab.member();
    let mut redis = standby.connect();
    let refused = cmd("SUBSCRIBE").arg("news").query::<Value>(&mut redis);
    assert!(
        refused
            .expect_err("no channel")
            .to_string()
            .contains("not primary")
    );
}

#[test]
fn a_sentinel_describes_itself_as_one() {
    let lab = Lab::start();
    let primary = lab.member();
    let Value::BulkString(info) = asked(primary.sentinel(), &["INFO"]) else {
        panic!("text")
    };
    let info = String::from_utf8_lossy(&info).into_owned();
    assert!(info.contains("redis_mode:sentinel"), "{info}");
    let master = format!("master0:name=orders,status=ok,address={}", primary.address);
    assert!(info.contains(&master), "{info}");
}

#[test]
fn a_sentinel_names_only_addresses_of_its_own_kind() {
    let lab = Lab::start();
    let (primary, backup) = (lab.member(), lab.member());
    let _without_sentinel = lab.member_with(|options| options.sentinel = None);
    let named_by = |address| -> Vec<std::collections::HashMap<String, String>> {
        redis::from_redis_value(asked(address, &["SENTINEL", "sentinels", "orders"])).expect("a list")
    };
    let members = eventually(|| Some(named_by(primary.address)).filter(|found| found.len() == 2));
    let port = backup.address.port().to_string();
    assert!(members.iter().any(|it| it["port"] == port), "{members:?}");
    let [other] = &named_by(primary.sentinel())[..] else {
        panic!("one other member has a sentinel's address");
    };
    assert_eq!(
        format!("{}:{}", other["ip"], other["port"]),
        backup.sentinel().to_string()
    );
    for address in [backup.address, backup.sentinel()] {
        let id = Value::BulkString(other["runid"].clone().into());
        assert_eq!(asked(address, &["SENTINEL", "myid"]), id);
    }
}

#[test]
fn a_client_in_the_middle_of_a_switchover_gets_no_error_that_it_would_not_repeat() {
    let lab = Lab::start();
    let (primary, backup) = (lab.member(), lab.member());
    let counting = ["n", "m"].map(|key| {
        let mut redis = primary.connect();
        std::thread::spawn(move || {
            for counted in 1.. {
                // One client sends transactions, the other one single commands.
                let counted_now: redis::RedisResult<i64> = match key {
                    "n" => redis.incr(key, 1),
                    _ => redis::pipe()
                        .atomic()
                        .incr(key, 1)
                        .query(&mut redis)
                        .map(|(count,): (i64,)| count),
                };
                match counted_now {
                    Ok(now) => assert_eq!(now, counted),
                    Err(error) => return (key, counted - 1, error),
                }
            }
            unreachable!("it is disconnected")
        })
    });
    eventually(|| {
        primary
            .connect()
            .get::<_, Option<i64>>("m")
            .ok()?
            .filter(|n| *n > 20)
    });
    primary.switch_over();
    backup.wait_for(Role::Primary);
    for client in counting {
        let (key, acknowledged, error) = client.join().expect("it counts without a gap");
        assert!(error.is_connection_dropped(), "{key}: {error}");
        assert_eq!(
            backup.connect().get(key),
            Ok(acknowledged),
            "{key}: the last one was not carried out"
        );
    }
}

#[test]
fn a_backup_ends_the_connections_that_it_refuses_and_no_others() {
    let lab = Lab::start();
    let (_primary, backup) = (lab.member(), lab.member());
    let [
        mut exporter,
        mut sentinel,
        mut subscriber,
        mut writer,
        mut listener,
    ] = [(); 5].map(|()| Connection::new(backup.socket()));
    let kept = [
        (&mut exporter, "INFO all"),
        (&mut sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME orders"),
    ];
    for (connection, line) in kept {
        assert!(!ask(connection, line).starts_with('-'), "{line}");
    }
    ask(&mut subscriber, "HELLO 3");
    ask(&mut subscriber, "SUBSCRIBE +switch-master");
    let refused = [
        (&mut subscriber, "GET n"),
        (&mut writer, "INCR n"),
        (&mut listener, "SUBSCRIBE news"),
    ];
    for (connection, line) in refused {
        assert!(ask(connection, line).starts_with("-READONLY "), "{line}");
    }
    assert_eq!([writer.receive(), listener.receive()], [None, None]);
    for mut connection in [exporter, sentinel, subscriber] {
        assert_eq!(ask(&mut connection, "PING"), "+PONG\r\n");
    }
}
