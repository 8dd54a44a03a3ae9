//! `outlive serve --recover` and `outlive access recover`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::UNIX_EPOCH;

use rustix::process::Signal;
use serde_json::Value;

use crate::joined_hosts::{ask, await_safe, site, store};
use crate::purposes::{declare, purpose};
use crate::support::host::{Host, separate_units};
use crate::support::site::eventually;
use crate::support::{Process, World, find, flip};

const USAGE: i32 = 2;
const NO_ACCESS: i32 = 9;
const UNREACHABLE: i32 = 10;
const MEDIA_FAILED: i32 = 12;
const RECOVER: [&str; 2] = ["--recover", "--yes"];

pub(crate) fn copy(paths: &[PathBuf], to: &World) {
    assert!(
        Command::new("cp")
            .arg("-a")
            .args(paths)
            .arg(to.path(""))
            .status()
            .unwrap()
            .success()
    );
}

fn save(world: &World, name: &str, options: &str) {
    let line = format!("region create {name} --size 1MiB {options}");
    ask(world, &line.split(' ').collect::<Vec<_>>());
    world.ok_with_input(
        &["--retry-for", "50s", "save", name],
        format!("state of {name}").as_bytes(),
    );
}

/// Returns the host's process, and its events: the plan, the recovery, and that it is ready.
fn recover(host: &Host, options: &[&str]) -> (Process, [Value; 3]) {
    let process = Process::start(host.command(options));
    let events = [(); 3].map(|()| process.json_line());
    assert_eq!(events[2]["event"], "ready", "{events:?}");
    (process, events)
}

fn listed<'a>(plan: &'a Value, name: &str) -> &'a Value {
    let mut regions = plan["regions"].as_array().unwrap().iter();
    regions.find(|region| region["name"] == name).unwrap()
}

fn condition<'a>(plan: &'a Value, name: &str) -> &'a str {
    listed(plan, name)["condition"].as_str().unwrap()
}

fn join_two(hosts: [&Host; 2], ready: &Value) -> [Process; 2] {
    [0, 1].map(|at| hosts[at].join(ready["token_files"][at].as_str().unwrap()))
}

#[test]
fn the_last_host_becomes_a_site_that_new_hosts_join_and_old_ones_cannot() {
    let (hosts, [d, e]) = ([1, 2, 3].map(Host::new), [4, 5].map(Host::new));
    let ([first, second, third], [a, b, c]) = (site(&hosts), &hosts);
    save(&a.world, "notes", "--copies 3 --min-copies 1");
    await_safe(&a.world);
    third.kill();
    c.world.fails(&c.line(&RECOVER), USAGE, "still answer");
    [first, second].into_iter().for_each(Process::kill);
    let (third, [plan, recovered, ready]) = recover(c, &RECOVER);
    assert_eq!(condition(&plan, "notes"), "possibly_behind");
    assert_eq!(ask(&c.world, &["load", "notes"]), "state of notes");
    c.world.ok_with_input(&["save", "notes"], b"later");
    let status = ask(&c.world, &["status"]);
    assert!(
        status.contains("ONE COPY") && status.contains("outlive host invite"),
        "{status}"
    );

    // Together they would be a majority of the old site.
    for mut old in [a, b].map(|old| Process::start(old.command(&[]))) {
        assert_eq!(old.wait(), USAGE);
    }
    a.world.fails(&a.line(&[]), USAGE, "was recovered");
    let token = ask(&c.world, &["host", "invite"]);
    b.world.fails(
        &b.line(&["--join", &token, "--new-medium"]),
        USAGE,
        "without this medium",
    );

    let joined = join_two([&d, &e], &ready);
    await_safe(&c.world);
    joined.into_iter().chain([third]).for_each(Process::kill);
    // After a power cut, a service repeats its command line while no other host answers.
    let (third, ready) = c.start(&RECOVER);
    assert_eq!(ready["managers"].as_array().unwrap().len(), 3);
    third.kill();
    fs::remove_dir_all(c.world.trust()).unwrap();
    let again = format!("--recover={}", recovered["epoch"]);
    c.world.fails(&c.line(&RECOVER), USAGE, &again);

    let _second_recovery = recover(&d, &[&again, "--yes"]);
    assert_eq!(ask(&d.world, &["load", "notes"]), "later");
}

#[test]
fn each_medium_lists_what_it_holds_and_one_serves_without_its_trust_folder() {
    let (hosts, alone) = ([1, 2, 3].map(Host::new), Host::new(4));
    let (running, world) = (site(&hosts), &hosts[0].world);
    await_safe(world);
    save(world, "single", "--copies 1");
    save(world, "double", "--copies 2");
    for name in ["strict", "rotten"] {
        save(world, name, "--copies 3 --min-copies 3");
    }
    let declared = declare(world, "strict");
    revoke_first_administrator(world);
    running.into_iter().for_each(Process::kill);
    flip(&world.medium(), find(&world.medium(), b"state of rotten"));

    let before = fs::read(world.medium()).unwrap();
    let plans = hosts
        .each_ref()
        .map(|host| host.world.json(&host.line(&["--recover", "--dry-run"])).remove(0));
    for (name, expected) in [
        ("single", ["absent", "absent", "possibly_behind"]),
        ("double", ["absent", "possibly_behind", "possibly_behind"]),
        ("strict", ["possibly_behind"; 3]),
        ("rotten", ["damaged", "possibly_behind", "possibly_behind"]),
    ] {
        let mut found = plans.each_ref().map(|plan| condition(plan, name));
        found.sort_unstable();
        assert_eq!(found, expected, "{name}");
    }
    let unconfirmed = world.run(&hosts[0].line(&["--recover"]));
    assert!(unconfirmed.stderr.contains("add --yes"), "{unconfirmed:?}");
    assert!(fs::read(world.medium()).unwrap() == before);

    let witness = plans
        .iter()
        .position(|plan| condition(plan, "double") == "absent")
        .unwrap();
    copy(&[hosts[witness].world.medium()], &alone.world);
    let (_alone, [plan, ..]) = recover(&alone, &["--recover", "--yes", "--site", &alone.name]);
    assert_eq!(plan["new_authority"], true);
    assert_eq!(ask(&alone.world, &["load", "strict"]), "state of strict");
    assert_eq!(purpose(&alone.world, "strict"), declared);

    // A medium that turns up later supplies what the first one lacks.
    let (mirror, apart) = (&hosts[(witness + 1) % hosts.len()], Host::new(5));
    assert!(
        listed(&plan, "double")["reason"]
            .as_str()
            .unwrap()
            .contains(&mirror.ip()),
        "{plan}"
    );
    copy(&[mirror.world.medium()], &apart.world);
    let _apart = recover(&apart, &["--recover", "--yes", "--site", &apart.name]);
    ask(
        &apart.world,
        &[
            "copy",
            "double",
            "--to",
            alone.world.path("context.json").to_str().unwrap(),
        ],
    );
    assert_eq!(ask(&alone.world, &["load", "double"]), "state of double");
}

#[test]
fn a_mirror_that_every_commit_once_needed_is_only_complete_up_to_its_last_commit() {
    let hosts = [1, 2, 3].map(Host::new);
    let ([first, second, third], [a, _, c]) = (site(&hosts), &hosts);
    save(&a.world, "ledger", "--copies 3 --min-copies 3");
    third.kill();
    ask(&a.world, &["region", "mirror", "ledger", "--min-copies", "2"]);
    a.world
        .ok_with_input(&["--retry-for", "50s", "save", "ledger"], b"later");
    [first, second].into_iter().for_each(Process::kill);

    let [current, stale] =
        [a, c].map(|host| host.world.json(&host.line(&["--recover", "--dry-run"])).remove(0));
    assert_eq!(condition(&stale, "ledger"), "possibly_behind");
    let last_commit = |plan| listed(plan, "ledger")["last_commit_unix_ms"].as_u64().unwrap();
    assert!(last_commit(&stale) < last_commit(&current));
}

#[test]
fn old_hosts_end_although_they_know_no_address_of_the_recovered_site() {
    let (hosts, elsewhere) = ([1, 2, 3].map(Host::new), Host::new(4));
    let (running, [a, b, c]) = (site(&hosts), &hosts);
    await_safe(&a.world);
    running.into_iter().for_each(Process::kill);
    recover(c, &["--recover", "--yes", "--site", &elsewhere.name])
        .0
        .kill();
    let _restarted = c.start(&[]);
    for mut old in [a, b].map(|old| Process::start(old.command(&[]))) {
        assert_eq!(old.wait(), USAGE);
    }
    a.world.fails(&a.line(&[]), USAGE, "was recovered");
}

#[test]
fn a_rehearsal_with_the_trust_folder_leaves_the_real_hosts_running() {
    let (hosts, clone) = ([1, 2, 3].map(Host::new), Host::new(4));
    let (running, real) = (site(&hosts), &hosts[0].world);
    await_safe(real);
    running.iter().for_each(Process::stop);
    copy(&[real.medium(), real.trust()], &clone.world);
    let options = ["--recover", "--yes", "--site", &clone.name];
    recover(&clone, &options).0.kill();
    running.iter().for_each(|host| host.signal(Signal::CONT));
    await_safe(real);
    let log = clone.world.path("log");
    let _rehearsal = Process::start_logging(clone.command(&[]), &log);
    eventually(|| {
        fs::read_to_string(&log)
            .unwrap()
            .contains("a host that still runs")
    });
    await_safe(real);
}

#[test]
fn commits_wait_for_their_minimum_of_copies_until_hosts_join_or_it_is_lowered() {
    let (hosts, [d, e]) = ([1, 2, 3].map(Host::new), [4, 5].map(Host::new));
    let (running, world) = (site(&hosts), &hosts[0].world);
    await_safe(world);
    for name in ["kept", "lowered"] {
        save(world, name, "--copies 3 --min-copies 3");
    }
    running.into_iter().for_each(Process::kill);
    let (_first, [.., ready]) = recover(&hosts[0], &RECOVER);
    assert_eq!(ask(world, &["load", "kept"]), "state of kept");
    world.fails_with_input(&["save", "kept"], b"later", UNREACHABLE, "needs 3 copies");
    assert!(ask(world, &["status"]).contains("NO COMMITS"));
    ask(world, &["region", "mirror", "lowered", "--min-copies", "1"]);
    world.ok_with_input(&["save", "lowered"], b"later");

    let _joined = join_two([&d, &e], &ready);
    await_safe(world);
    world.ok_with_input(&["save", "kept"], b"later");
    for (name, min_copies) in [("kept", 3), ("lowered", 1)] {
        let shown = world.json(&["region", "show", name]).remove(0);
        assert!(
            shown["copies"] == 3 && shown["min_copies"].as_u64().unwrap_or(1) == min_copies,
            "{shown}"
        );
    }
}

#[test]
fn the_medium_of_a_separate_unit_is_recovered_and_dated_by_its_last_commit() {
    let (hosts, [d, e]) = ([1, 2, 3].map(Host::new), [4, 5].map(Host::new));
    let (running, world, survivor) = (separate_units(&hosts), &hosts[0].world, &hosts[2]);
    await_safe(world);
    let now_ms = || UNIX_EPOCH.elapsed().unwrap().as_millis();
    let began_ms = now_ms();
    save(world, "notes", "--copies 3 --min-copies 3");
    let saving_ms = began_ms..=now_ms();
    ask(world, &["takeover", "notes"]);
    drop(running);

    survivor.world.fails(&survivor.line(&RECOVER), USAGE, "--site");
    let (first, [plan, _, ready]) = recover(survivor, &["--recover", "--yes", "--site", &survivor.name]);
    let dated_ms = listed(&plan, "notes")["last_commit_unix_ms"].as_u64().unwrap();
    assert!(saving_ms.contains(&dated_ms.into()), "{plan}");
    let _joined = join_two([&d, &e], &ready);
    await_safe(&d.world);
    first.kill();
    assert_eq!(ask(&d.world, &["load", "notes"]), "state of notes");
}

#[test]
fn a_running_primary_writes_back_what_the_recovered_medium_lacks() {
    recover_under_a_primary("2", |_, client| {
        set(client, "alone");
        Some("alone")
    });
}

#[test]
fn a_recovered_region_commits_on_one_host_when_its_minimum_is_lowered() {
    for minimum in ["2", "3"] {
        recover_under_a_primary(minimum, |world, client| {
            ask(world, &["region", "mirror", "cache", "--min-copies", "1"]);
            set(client, "alone");
            Some("alone")
        });
    }
}

#[test]
fn a_primary_below_its_minimum_of_copies_keeps_its_state_until_hosts_join() {
    recover_under_a_primary("3", |world, _| {
        assert!(ask(world, &["status"]).contains("NO COMMITS"));
        None
    });
}

fn set(client: &mut redis::Client, key: &str) {
    eventually(|| redis::cmd("SET").arg(key).arg(1).exec(client).is_ok());
}

/// `alone` runs before other hosts join, and returns the key that it has set.
fn recover_under_a_primary(minimum: &str, alone: fn(&World, &mut redis::Client) -> Option<&'static str>) {
    let (hosts, [d, e]) = ([1, 2, 3].map(Host::new), [4, 5].map(Host::new));
    let ([first, second, third], c) = (site(&hosts), &hosts[2]);
    ask(
        &c.world,
        &[
            "region",
            "create",
            "cache",
            "--size",
            "8MiB",
            "--min-copies",
            minimum,
        ],
    );
    let start_member = |world: &World| {
        let process = Process::start(world.member("8MiB"));
        let client = redis::Client::open(format!("redis://{}", process.member_address())).unwrap();
        process.await_role("primary");
        (process, client)
    };
    let (primary, mut client) = start_member(&c.world);
    set(&mut client, "early");
    // A commit that needs all mirrors cannot be missed.
    let mut third = Some(third);
    third
        .take_if(|_| minimum == "2")
        .into_iter()
        .for_each(Process::kill);
    set(&mut client, "missed");
    third.into_iter().for_each(Process::kill);
    [first, second].into_iter().for_each(Process::kill);

    // At another address, which the member finds in its context file.
    let (third, [.., ready]) = recover(c, &["--recover", "--yes", "--site", &Host::new(6).name]);
    let alone = alone(&c.world, &mut client);
    let _joined = join_two([&d, &e], &ready);
    eventually(|| ask(&c.world, &["status"]).matches(" in sync").count() == 3);
    set(&mut client, "mirrored");
    ask(&d.world, &["region", "mirror", "cache", "--min-copies", "2"]);
    [primary, third].into_iter().for_each(Process::kill);
    ask(&d.world, &["region", "show", "cache"]);
    let (_successor, mut client) = start_member(&d.world);
    let keys: Vec<_> = ["early", "missed", "mirrored"].into_iter().chain(alone).collect();
    assert_eq!(
        redis::cmd("EXISTS")
            .arg(&keys)
            .query::<usize>(&mut client)
            .unwrap(),
        keys.len()
    );
}

#[test]
fn an_interrupted_recovery_starts_no_host_and_the_same_command_completes_it() {
    let hosts = [1, 2, 3].map(Host::new);
    let (running, a) = (site(&hosts), &hosts[0]);
    save(&a.world, "notes", "--copies 3 --min-copies 3");
    running.into_iter().for_each(Process::kill);
    let record = a.world.trust().join("site.json");
    let before = fs::read(&record).unwrap();
    recover(a, &RECOVER).0.kill();
    // As if it had ended before its last step.
    fs::write(record, before).unwrap();
    a.world.fails(&a.line(&[]), USAGE, "interrupted");
    let (process, _) = recover(a, &RECOVER);
    assert_eq!(ask(&a.world, &["load", "notes"]), "state of notes");
    ask(&a.world, &["region", "mirror", "notes", "--copies", "1"]);
    await_safe(&a.world);
    process.kill();
    a.world.ok(&["fsck", a.world.medium().to_str().unwrap()]);
}

#[test]
fn no_site_is_recovered_from_a_medium_that_is_missing_in_use_or_without_a_catalog() {
    let a = Host::new(1);
    assert_eq!(a.world.run(&a.line(&RECOVER)).code, MEDIA_FAILED);
    assert!(!a.world.medium().exists() && !a.world.trust().exists());
    let (mut process, _) = a.start(&["--site", &a.name]);
    store(&a.world);
    a.world.fails(&a.line(&RECOVER), MEDIA_FAILED, "in use");

    process.signal(rustix::process::Signal::TERM);
    assert_eq!(process.wait(), 0);
    let medium = fs::read(a.world.medium()).unwrap();
    let in_catalog = medium.windows(6).position(|bytes| bytes == b"orders").unwrap();
    flip(&a.world.medium(), in_catalog as u64);
    a.world
        .fails(&a.line(&RECOVER), MEDIA_FAILED, "catalog is damaged");
}

/// Leaves the site with one administrator, `alice`, whose key is lost.
fn revoke_first_administrator(world: &World) {
    let alice = World::new();
    alice.ok(&[
        "login",
        &ask(world, &["access", "invite", "alice", "--administrator"]),
    ]);
    ask(&alice, &["access", "revoke", "administrator", "--yes"]);
}

#[test]
fn the_authoritys_key_issues_an_administrator_and_lifts_no_revocation() {
    let (hosts, single) = ([1, 2, 3].map(Host::new), World::new());
    let _running = (site(&hosts), single.serve());
    for world in [&hosts[2].world, &single] {
        revoke_first_administrator(world);
        for name in ["new", "alice", "administrator"] {
            let (trust, client) = (world.trust(), World::new());
            let output = client.path("context.json");
            ask(
                world,
                &[
                    "access",
                    "recover",
                    name,
                    "--trust",
                    trust.to_str().unwrap(),
                    "--output",
                    output.to_str().unwrap(),
                ],
            );
            client.create_small(name);
            assert_eq!(world.run(&["access", "ls"]).code, NO_ACCESS);
        }
    }
    let audit = single.trust().join("audit.jsonl");
    eventually(|| fs::read_to_string(&audit).unwrap().contains("system/recovery"));
}
