//! Sites in which this build meets the previous release.

use std::ffi::OsStr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redis::cmd;
use rustix::process::Signal;

use super::*;
use crate::recovered_sites::copy;
use crate::support::ends_well;
use crate::support::host::Host;

/// Leaves processor time to the servers.
const BETWEEN_WRITES: Duration = Duration::from_millis(10);
/// A member that takes longer is asked again, like one that has ended.
const REPLY_WITHIN: Duration = Duration::from_secs(5);

#[test]
fn three_hosts_are_upgraded_under_load_taken_back_and_upgraded_for_good() {
    let Some(old) = &previous_release().map(|it| it.join("outlive").into_os_string()) else {
        return;
    };
    let new = OsStr::new(env!("CARGO_BIN_EXE_outlive"));
    let hosts = [1, 2, 3].map(Host::new);
    let world = &hosts[0].world;
    let mut site = Site::start(&hosts, old);
    world.fails(&FINISH, FOUND, "the active manager runs");

    site.restart_hosts(new);
    world.fails(&FINISH, FOUND, &format!("member {} of orders", site.addresses[0]));
    site.restart_members(new);
    // Each of these adds other records to the catalogs.
    world.ok(&["region", "create", "later", "--size", "1MiB", "--copies", "3"]);
    world.ok_with_input(&["save", "later"], b"by the new build");
    world.ok(&["host", "invite"]);
    world.ok(&[
        "access",
        "issue",
        "alice",
        "--valid",
        "1h",
        "--output",
        world.path("alice.json").to_str().unwrap(),
    ]);
    let status = await_ok(world);
    assert!(
        has_notice(&status) && status["format_level"] == PREVIOUS_LEVEL,
        "{status}"
    );

    site.restart_members(old);
    site.restart_hosts(old);
    let run_old = |line: &[&str], code| ends_well(&mut world.on(Command::new(old), line), &[code]);
    assert_eq!(run_old(&["load", "later"], 0).stdout, b"by the new build");
    run_old(&["scrub"], 0);

    site.restart_members(new);
    site.restart_hosts(new);
    world.ok(&FINISH);
    stop(&mut site.servers[0]);
    let refused = run_old(&hosts[0].line(&[]), MEDIA_FAILED).stderr;
    assert!(refused.contains("use a newer one"), "{refused}");
    site.servers[0] = serve(&hosts[0], new, &[]);
    site.await_progress();
    assert_eq!(await_ok(world)["format_level"], NEWEST);
    assert_eq!(run_old(&["load", "later"], 0).stdout, b"by the new build");
    site.assert_nothing_lost();
}

#[test]
fn a_snapshot_that_brings_the_previous_release_back_loses_nothing() {
    let Some(old) = &previous_release().map(|it| it.join("outlive").into_os_string()) else {
        return;
    };
    let new = OsStr::new(env!("CARGO_BIN_EXE_outlive"));
    let (hosts, snapshot) = ([1, 2, 3].map(Host::new), World::new());
    let ([a, b, c], world) = (&hosts, &hosts[1].world);
    let servers = found_site(&hosts, old);
    world.ok(&["region", "create", "orders", "--size", "1MiB", "--copies", "3"]);
    world.ok_with_input(&["save", "orders"], b"old");
    drop(servers);
    copy(&[a.world.medium(), a.world.trust()], &snapshot);

    for is_finished in [false, true] {
        let servers = hosts.each_ref().map(|host| serve(host, new, &[]));
        await_ok(world);
        world.ok_with_input(&["save", "orders"], b"new");
        if is_finished {
            world.ok(&FINISH);
        }
        drop(servers);
        copy(&[snapshot.medium(), snapshot.trust()], &a.world);
        let _servers = [(a, &**old), (b, new), (c, new)].map(|(host, program)| serve(host, program, &[]));
        eventually(|| {
            let status = world.run(&["status"]).text();
            status.matches(" in sync").count() >= 2
                && status
                    .lines()
                    .any(|line| line.contains(&a.ip()) && line.contains("runs 0.4.0"))
        });
        assert_eq!(world.ok(&["load", "orders"]), b"new");
        let append = ["--retry-for", "50s", "append", "orders", "--", "echo", "more"];
        ends_well(&mut a.world.on(Command::new(old), &append), &[0]);
        if is_finished {
            assert_eq!(world.run(&["status", "--check"]).code, FOUND);
        } else {
            await_ok(world);
        }
        assert_eq!(world.ok(&["load", "orders"]), b"new");
    }
}

#[test]
fn the_previous_release_follows_and_reopens_a_pair_that_this_build_has_written() {
    let Some(old) = &previous_release().map(|it| it.join("outlive")) else {
        return;
    };
    let host = Host::new(1);
    let (world, _server) = (&host.world, serve(&host, old.as_ref(), &["--site", &host.name]));
    let (primary, mut client) = kv::member(world, env!("CARGO_BIN_EXE_outlive"), "primary");
    let (backup, mut old_client) = kv::member(world, old, "backup");
    for line in [
        "OUTLIVE SESSION",
        "OUTLIVE REQ 1 INCR n",
        "XADD s * a 1",
        "EVAL redis.call('XADD','s','*','a','2') 0",
    ] {
        kv::ask(&mut client, line).expect(line);
    }
    let long = "x".repeat(3 << 19);
    cmd("SET").arg("long").arg(&long).exec(&mut client).unwrap();
    let assert_whole = |client: &mut redis::Connection| {
        let found = cmd("MGET").arg(&["n", "long"]).query(client);
        assert!(found == Ok((1, long.clone())));
        assert_eq!(cmd("XLEN").arg("s").query(client), Ok(2));
    };
    drop(primary);
    backup.await_role("primary");
    assert_whole(&mut old_client);
    drop(backup);
    assert_whole(&mut kv::member(world, old, "primary").1);
}

/// Three hosts, a pair, and a client that adds one number after another to a set.
struct Site<'a> {
    hosts: &'a [Host; 3],
    servers: [Process; 3],
    addresses: [String; 2],
    members: [Process; 2],
    /// All lower numbers are acknowledged. The client ends when this is dropped.
    acknowledged: Arc<AtomicU64>,
    client: JoinHandle<()>,
}

impl<'a> Site<'a> {
    fn start(hosts: &'a [Host; 3], program: &OsStr) -> Self {
        let servers = found_site(hosts, program);
        let addresses = [0, 1].map(|at| hosts[at].world.kept_address());
        let members = [(0, "primary"), (1, "backup")]
            .map(|(at, role)| member(&hosts[at], program, &addresses[at], role));
        let acknowledged = Arc::<AtomicU64>::default();
        let (next, targets) = (Arc::downgrade(&acknowledged), addresses.clone());
        let client = thread::spawn(move || {
            while let Some(next) = next.upgrade() {
                if ask::<u64>(&targets, cmd("SADD").arg("paid").arg(next.load(Ordering::SeqCst))).is_some() {
                    next.fetch_add(1, Ordering::SeqCst);
                }
                thread::sleep(BETWEEN_WRITES);
            }
        });
        let site = Self {
            hosts,
            servers,
            addresses,
            members,
            acknowledged,
            client,
        };
        site.await_progress();
        site
    }

    fn restart_hosts(&mut self, program: &OsStr) {
        for at in 0..self.servers.len() {
            stop(&mut self.servers[at]);
            self.servers[at] = serve(&self.hosts[at], program, &[]);
            self.await_progress();
        }
    }

    fn restart_members(&mut self, program: &OsStr) {
        for at in 0..self.members.len() {
            stop(&mut self.members[at]);
            self.await_writes();
            self.members[at] = member(&self.hosts[at], program, &self.addresses[at], "backup");
            self.await_progress();
        }
    }

    fn await_progress(&self) {
        await_ok(&self.hosts[0].world);
        self.await_writes();
    }

    fn await_writes(&self) {
        let before = self.acknowledged.load(Ordering::SeqCst);
        eventually(|| self.acknowledged.load(Ordering::SeqCst) > before + 10);
    }

    /// Asks a new member, which has only what the region holds.
    fn assert_nothing_lost(self) {
        let acknowledged = self.acknowledged.load(Ordering::SeqCst);
        drop(self.acknowledged);
        self.client.join().unwrap();
        drop(self.members);
        let program = env!("CARGO_BIN_EXE_outlive").as_ref();
        let _member = member(&self.hosts[0], program, &self.addresses[0], "primary");
        let found: Vec<u64> = ask(&self.addresses, cmd("SMEMBERS").arg("paid")).unwrap();
        let lost: Vec<_> = (0..acknowledged).filter(|it| !found.contains(it)).collect();
        assert!(lost.is_empty(), "{lost:?} of {acknowledged}");
    }
}

fn found_site(hosts: &[Host; 3], program: &OsStr) -> [Process; 3] {
    let join = |host: &Host, token| {
        let token = hosts[0].world.trust().join(token);
        serve(
            host,
            program,
            &["--site", &host.name, "--join", token.to_str().unwrap()],
        )
    };
    let servers = [
        serve(&hosts[0], program, &["--site", &hosts[0].name]),
        join(&hosts[1], "second-host.token"),
        join(&hosts[2], "third-host.token"),
    ];
    await_ok(&hosts[0].world);
    servers
}

fn serve(host: &Host, program: &OsStr, more: &[&str]) -> Process {
    let process = Process::start(host.world.on(Command::new(program), &host.line(more)));
    assert!(process.line().starts_with("ready: "));
    process
}

fn member(host: &Host, program: &OsStr, address: &str, role: &str) -> Process {
    let line = "--json --retry-for 50s kv --pair orders --size 8MiB --suspect-after 5s --listen";
    let line: Vec<_> = line.split(' ').chain([address]).collect();
    let process = Process::start(host.world.on(Command::new(program), &line));
    process.await_role(role);
    process
}

/// The answer of the first member that serves the request.
fn ask<T: redis::FromRedisValue>(addresses: &[String], request: &redis::Cmd) -> Option<T> {
    addresses.iter().find_map(|address| {
        let client = redis::Client::open(format!("redis://{address}")).unwrap();
        let mut connection = client.get_connection_with_timeout(REPLY_WITHIN).ok()?;
        connection.set_read_timeout(Some(REPLY_WITHIN)).ok()?;
        request.query(&mut connection).ok()
    })
}

fn stop(process: &mut Process) {
    process.signal(Signal::TERM);
    assert_eq!(process.wait(), 0);
}
