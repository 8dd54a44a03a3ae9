//! Requests that are longer than a batch, which `outlive kv` admits.

use std::io::Write;

use outlive::RegionSpec;
use outlive_kv::request::{MAX_REQUEST_BYTES, encode};
use outlive_pair::Role;
use redis::{Commands, cmd};

use crate::support::{Lab, Member};
use crate::wire::Wire;

/// Its journal takes requests of nearly 4 MiB.
fn member(lab: &Lab) -> Member {
    lab.member_with(|options| {
        options.pair.region = Some(RegionSpec::checkpoint(64 << 20));
        options.pair.long_request_bytes = MAX_REQUEST_BYTES;
    })
}

#[test]
fn they_reach_waiting_clients_subscribers_and_the_backup() {
    let lab = Lab::start();
    let (mut first, second) = (member(&lab), member(&lab));
    let (mut worker, mut subscriber) = (Wire::blocked(&first, "BLPOP jobs 0"), Wire::to(&first));
    subscriber.ask("SUBSCRIBE result");
    let (mut redis, job, result) = (first.connect(), "j".repeat(2000), "r".repeat(2_000_000));
    assert_eq!(redis.rpush("jobs", vec![&job; 1000]), Ok(1000));
    worker.gets(&[&format!("*2 jobs {job}")]);
    let mut transaction = redis::pipe();
    transaction
        .atomic()
        .set("result", &result)
        .publish("result", &result);
    transaction.exec(&mut redis).expect("fits");
    assert!(subscriber.receive() == Some(format!("*3 message result {result}")));

    first.kill();
    second.wait_for(Role::Primary);
    let mut redis = second.connect();
    assert_eq!(redis.llen("jobs"), Ok(999));
    assert!(redis.get("result") == Ok(result));
}

#[test]
fn clients_fill_the_journal_twice_with_the_longest_that_the_member_names() {
    let lab = Lab::start();
    let member = member(&lab);
    let mut redis = member.connect();
    let refused = redis.set::<_, _, ()>("k", vec![0_u8; 4 << 20]);
    assert_eq!(refused.expect_err("over an eighth").code(), Some("TOOLARGE"));
    let limit = cmd("CONFIG").arg(("GET", "proto-max-bulk-len")).query(&mut redis);
    let (_, limit_bytes): (String, usize) = limit.expect("a limit");
    let mut longest = cmd("SET");
    longest.arg("k").arg(vec![0_u8; limit_bytes - 32]);
    assert_eq!(longest.get_packed_command().len(), limit_bytes);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            let (mut redis, longest) = (member.connect(), &longest);
            scope.spawn(move || (0..4).for_each(|_| longest.exec(&mut redis).expect("fits")));
        }
    });
}

#[test]
fn one_beyond_the_limit_is_explained_and_the_connection_goes_on() {
    let lab = Lab::start();
    let member = lab.member();
    let mut socket = member.socket();
    let mut client = Wire::over(socket.try_clone().expect("a descriptor"));
    // No part of a value may be taken for a command.
    let [job, value] = [3000, 3 << 20].map(|times| "INCR n\n".repeat(times));
    for items in [vec![&job[..]; 1000], vec![&value, ""], vec![""; 1 << 20]] {
        let request = encode(&[vec!["RPUSH", "jobs"], items].concat());
        client.ask("MULTI;INCR n");
        socket.write_all(&request).expect("it is read to its end");
        let error = client.receive().expect("a reply");
        for part in ["-TOOLARGE ", "1048576 bytes", "send smaller batches"] {
            assert!(error.contains(part), "{error}");
        }
        let aborted = client.ask("INCR n;EXEC");
        assert!(
            aborted.starts_with("-EXECABORT ") && aborted.ends_with(&error[1..]),
            "{aborted}"
        );
    }
    socket.write_all(&encode(&["SET", "k", &value])).expect("sends");
    assert!(client.receive().expect("a reply").starts_with("-TOOLARGE "));
    assert_eq!(client.ask("DBSIZE"), ":0");
}

#[test]
fn a_transaction_is_read_to_its_end_while_replies_wait() {
    let lab = Lab::start();
    let member = lab.member();
    let () = member.connect().set("k", "x".repeat(1_000_000)).expect("fits");
    let mut client = Wire::to(&member);
    // The first replies fill the sockets, and the transaction is more than a member reads ahead.
    let writes = format!("SET n {};", "x".repeat(1000)).repeat(30_000);
    let aborted = client.ask(&format!("{}MULTI;{writes}EXEC", "GET k;".repeat(20)));
    assert!(
        aborted.starts_with("-EXECABORT ") && aborted.contains("smaller batches"),
        "{aborted}"
    );
    assert_eq!(client.ask("EXISTS n"), ":0");
}

#[test]
fn a_deletion_beyond_the_limit_is_packed_and_reaches_the_backup() {
    let lab = Lab::start();
    let (mut first, second) = (member(&lab), member(&lab));
    let key = |n: usize| format!("{n:0240}");
    let mut redis = first.connect();
    let () = redis.set("stays", 1).expect("fits");
    // The first is too long for this journal, and the second for any.
    for (name, keys) in [("UNLINK", 20_000), ("DEL", 70_000)] {
        let () = redis
            .mset(&[0, 777, keys - 1].map(|n| (key(n), 1)))
            .expect("fits");
        let mut watcher = Wire::to(&first);
        watcher.ask(&format!("WATCH {}", key(777)));
        let mut deletion = redis::pipe();
        deletion.cmd(name).arg(Vec::from_iter((0..keys).map(key)));
        assert_eq!(deletion.cmd("DBSIZE").query(&mut redis), Ok((3, 1)));
        assert_eq!(watcher.ask("MULTI;DEL stays;EXEC"), "*-1");
    }
    let unlike = Vec::from_iter((0..70_000).map(|n| format!("{n:<240}")));
    let refused = cmd("DEL").arg("stays").arg(unlike).exec(&mut redis);
    assert_eq!(refused.expect_err("it cannot be packed").code(), Some("TOOLARGE"));

    first.kill();
    second.wait_for(Role::Primary);
    assert_eq!(second.connect().keys("*"), Ok(["stays".to_owned()]));
}
