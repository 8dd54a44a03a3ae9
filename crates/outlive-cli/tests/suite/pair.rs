//! A key-value pair started by hand: two members, status, a planned hand-over, a kill.

use std::time::{Duration, Instant};

use crate::support::child_process::{await_gone, children};
use crate::support::site::eventually;
use crate::support::{Process, Serve, World};
use outlive_kv::client::{SessionClient, SessionOptions};
use redis::cmd;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

struct Pair {
    world: World,
    serve: Serve,
    addresses: Vec<String>,
}

impl Pair {
    fn new() -> (Self, Process, Process) {
        let world = World::with_media("128MiB");
        let serve = world.serve();
        let mut pair = Self {
            world,
            serve,
            addresses: Vec::new(),
        };
        let primary = pair.member("primary");
        let backup = pair.member("backup");
        (pair, primary, backup)
    }

    /// Starts a member and waits until it has this role.
    fn member(&mut self, role: &str) -> Process {
        let process = Process::start(self.world.member("64MiB"));
        self.addresses.push(process.member_address());
        process.await_role(role);
        process
    }

    fn client(&self) -> SessionClient {
        SessionClient::connect(self.addresses.clone(), SessionOptions::default()).unwrap()
    }

    /// Waits until the status of the pair is as awaited, and returns it.
    fn status(&self, awaited: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let status = self.world.json(&["status"]).remove(0);
            if status["pairs"]
                .as_array()
                .is_some_and(|pairs| pairs.iter().any(&awaited))
            {
                return status["pairs"][0].clone();
            }
            assert!(Instant::now() < deadline, "the status never came: {status}");
        }
    }
}

fn roles(pair: &Value) -> Vec<(&str, &str)> {
    let members = pair["members"].as_array().unwrap();
    members
        .iter()
        .map(|member| {
            (
                member["address"].as_str().unwrap(),
                member["role"].as_str().unwrap(),
            )
        })
        .collect()
}

#[test]
fn status_shows_both_members_and_a_hand_over_changes_their_roles() {
    let (pair, primary, backup) = Pair::new();
    let mut client = pair.client();
    for expected in 1..=50_i64 {
        assert_eq!(client.request::<i64>(cmd("INCR").arg("n")).unwrap(), expected);
    }
    let before = pair.status(|pair| pair["lag_sets"] == 0);
    let (first, second) = (pair.addresses[0].as_str(), pair.addresses[1].as_str());
    assert!(
        roles(&before).contains(&(first, "primary")) && roles(&before).contains(&(second, "backup")),
        "{before}"
    );

    let done = &pair.world.json(&["switchover", "cache"])[0];
    assert_eq!(
        (&done["old_primary"], &done["new_primary"]),
        (&first.into(), &second.into())
    );
    backup.await_role("primary");
    primary.await_role("backup");
    assert_eq!(
        client.request::<i64>(cmd("INCR").arg("n")).unwrap(),
        51,
        "no request was lost or done twice"
    );
    pair.status(|pair| {
        roles(pair).contains(&(second, "primary")) && roles(pair).contains(&(first, "backup"))
    });
    assert!(!pair.serve.ready["metrics"].is_null());
}

#[test]
fn a_killed_primary_is_followed_and_status_tells_of_the_takeover() {
    let (mut pair, primary, backup) = Pair::new();
    let mut client = pair.client();
    assert_eq!(
        client
            .request::<i64>(cmd("RPUSH").arg("list").arg("a").arg("b"))
            .unwrap(),
        2
    );
    primary.kill();
    let event = backup.await_role("primary");
    assert!(event["takeover"]["fence_us"].as_u64().unwrap() > 0, "{event}");
    assert_eq!(
        client.request::<i64>(cmd("RPUSH").arg("list").arg("c")).unwrap(),
        3
    );
    let second = (pair.addresses[1].as_str(), "primary");
    pair.status(|pair| roles(pair).contains(&second));
    pair.world
        .fails(&["switchover", "cache"], 3, "pair cache has no backup now");
    let _third = pair.member("backup");
    let takeover =
        pair.status(|pair| !pair["last_takeover"].is_null() && pair["lag_sets"] == 0)["last_takeover"]
            .clone();
    assert_eq!(takeover["member"], pair.addresses[1].as_str());
    assert_eq!(takeover["generation"], event["takeover"]["generation"]);
}

#[test]
fn sigterm_hands_over_as_planned() {
    let (pair, mut primary, backup) = Pair::new();
    let mut client = pair.client();
    assert_eq!(client.request::<i64>(cmd("INCR").arg("n")).unwrap(), 1);
    primary.signal(Signal::TERM);
    assert_eq!(primary.wait(), 0);
    backup.await_role("primary");
    assert_eq!(client.request::<i64>(cmd("INCR").arg("n")).unwrap(), 2);
}

#[test]
fn outside_addresses_need_consent() {
    let world = World::new();
    let _serve = world.serve();
    world.fails(
        &["kv", "--pair", "cache", "--listen", "0.0.0.0:0"],
        2,
        "--insecure",
    );
}

#[test]
fn a_member_is_a_sentinel_at_an_address_of_its_own() {
    use std::io::{Read, Write};
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    let mut command = world.member("64MiB");
    command.args(["--sentinel", "127.0.0.1:0"]);
    let member = Process::start(command);
    let listening = member.json_line();
    let says = |address: &Value| {
        let mut client = std::net::TcpStream::connect(address.as_str().expect("an address")).unwrap();
        client
            .set_read_timeout(Some(std::time::Duration::from_secs(30)))
            .unwrap();
        client.write_all(b"*1\r\n$4\r\nROLE\r\n").unwrap();
        let mut reply = [0; 18];
        client.read_exact(&mut reply).unwrap();
        String::from_utf8_lossy(&reply).into_owned()
    };
    member.await_role("primary");
    assert!(says(&listening["sentinel"]).contains("sentinel"));
    assert!(says(&listening["address"]).contains("master"));
}

#[test]
fn the_memory_of_a_killed_member_is_freed_only_after_the_takeover() {
    let (_pair, primary, backup) = Pair::new();
    let keepers = children(primary.id());
    let keeper = *keepers.first().expect("a member has a keeper");
    let signal = |signal| kill_process(Pid::from_raw(keeper.cast_signed()).unwrap(), signal).unwrap();
    let descriptors = std::fs::read_dir(format!("/proc/{keeper}/fd")).unwrap();
    assert_eq!(descriptors.count(), 1, "it keeps no connection open");
    let group = rustix::process::getpgid(Pid::from_raw(keeper.cast_signed())).unwrap();
    assert_eq!(
        group.as_raw_pid().cast_unsigned(),
        keeper,
        "a kill of the member's group spares it"
    );
    // Linux continues the stopped processes of a group whose last parent in the session dies.
    let mut anchor = std::process::Command::new("cat");
    std::os::unix::process::CommandExt::process_group(&mut anchor, keeper.cast_signed());
    let mut anchor = anchor.stdin(std::process::Stdio::piped()).spawn().unwrap();
    signal(Signal::STOP);
    primary.signal(Signal::KILL);
    backup.await_role("primary");
    let status = std::fs::read_to_string(format!("/proc/{keeper}/status")).unwrap();
    signal(Signal::CONT);
    anchor.wait().unwrap();
    assert!(
        status.contains("outlive-keeper") && status.contains("VmRSS"),
        "{status}"
    );
    await_gone(&keepers);
}

#[test]
fn an_operator_pauses_a_pair_moves_it_to_a_named_member_and_stops_it() {
    let (mut pair, first, mut second) = Pair::new();
    let mut third = pair.member("backup");
    pair.status(|pair| roles(pair).len() == 3);
    pair.world
        .ok(&["switchover", "cache", "--to", &pair.addresses[2]]);
    third.await_role("primary");
    first.await_role("backup");
    pair.world.ok(&["pause", "cache"]);
    assert!(pair.world.run(&["status"]).text().contains("PAUSED "));
    third.signal(Signal::TERM);
    assert_eq!(third.wait(), 0);
    first.kill();
    // It reports after the region has lost its owner, and has not taken it.
    pair.world.ok(&["pause", "cache"]);
    assert_eq!(pair.world.json(&["region", "show", "cache"])[0]["generation"], 2);
    pair.world.ok(&["resume", "cache"]);
    second.await_role("primary");
    let mut fourth = pair.member("backup");
    pair.status(|pair| roles(pair).iter().any(|(_, role)| *role == "backup"));
    pair.world.ok(&["stop", "cache"]);
    assert!(second.has_ended() && fourth.has_ended());
    assert_eq!((second.wait(), fourth.wait()), (0, 0));
    assert_eq!(pair.world.json(&["region", "show", "cache"])[0]["generation"], 3);
    pair.world.ok(&["stop", "--server"]);
    assert_eq!(pair.serve.process.wait(), 0);
}

#[test]
fn sentinels_have_a_quorum_only_with_a_backup() {
    let (pair, _primary, backup) = Pair::new();
    let name = pair.world.json(&["status"])[0]["pairs"][0]["name"].clone();
    let client = redis::Client::open(format!("redis://{}", pair.addresses[0])).unwrap();
    let check = || {
        cmd("SENTINEL")
            .arg("CKQUORUM")
            .arg(name.as_str().unwrap())
            .exec(&mut client.clone())
    };
    eventually(|| check().is_ok());
    backup.kill();
    eventually(|| check().is_err_and(|error| error.code() == Some("NOQUORUM")));
}

#[test]
fn a_preferred_member_that_would_fail_clients_stays_back() {
    let (pair, _first, _second) = Pair::new();
    let preferred = |more: &[&str]| {
        let mut command = pair.world.member("64MiB");
        command.arg("--prefer").args(more);
        Process::start(command)
    };
    let unfit = preferred(&["--max-clients", "2"]);
    unfit.await_role("backup");
    let generation = || {
        pair.world.json(&["status"]).remove(0)["regions"][0]["generation"]
            .as_u64()
            .unwrap()
    };
    let before = generation();
    // This one asks later than the other would have.
    let fit = preferred(&[]);
    fit.await_role("primary");
    assert_eq!(generation(), before + 1);
}

#[test]
fn a_preferred_member_takes_over() {
    let (pair, first, _second) = Pair::new();
    let mut preferred = pair.world.member("64MiB");
    preferred.arg("--prefer");
    Process::start(preferred).await_role("primary");
    first.await_role("backup");
}

#[test]
fn a_primary_whose_unit_is_silent_leads_no_client_to_itself() {
    the_last_member_reports_a_silent_unit(&["primary"]);
}

/// It would not learn of a takeover, and name the old primary for ever.
#[test]
fn a_backup_whose_unit_is_silent_vouches_for_no_primary() {
    the_last_member_reports_a_silent_unit(&["primary", "backup"]);
}

fn the_last_member_reports_a_silent_unit(roles: &[&str]) {
    let world = World::new();
    let serve = world.serve();
    let start = |role: &&str| {
        let member = Process::start(world.member("16MiB"));
        let address = member.member_address();
        member.await_role(role);
        (member, address)
    };
    let members: Vec<_> = roles.iter().map(start).collect();
    let (_, address) = members.last().unwrap();
    let client = redis::Client::open(format!("redis://{address}")).unwrap();
    let flags = || {
        let mut masters = cmd("SENTINEL");
        let masters = masters
            .arg("MASTERS")
            .query(&mut client.get_connection().unwrap());
        let masters: Vec<std::collections::HashMap<String, String>> = masters.unwrap();
        masters
            .first()
            .map(|master| master["flags"].clone())
            .unwrap_or_default()
    };
    assert_eq!(flags(), "master");
    serve.process.stop();
    eventually(|| flags() == "master,s_down");
    serve.process.signal(Signal::CONT);
    eventually(|| flags() == "master");
}
