//! Sites of `outlive serve --site` and `--join`.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use outlive::connecting::SessionOptions;
use outlive::{Context, Session};
use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};
use serde_json::Value;

use crate::support::host::Host;
use crate::support::site::{eventually, vacant};
use crate::support::{Process, World};

const FAILURE: i32 = 1;
const USAGE: i32 = 2;
const NO_ACCESS: i32 = 9;
const UNREACHABLE: i32 = 10;
const NOT_OK: i32 = 13;

/// Runs a command that waits for a manager, and returns its output.
pub(crate) fn ask(world: &World, line: &[&str]) -> String {
    let output = world.ok(&[&["--retry-for", "50s"], line].concat());
    String::from_utf8(output).unwrap().trim().to_owned()
}

pub(crate) fn await_safe(world: &World) {
    ask(world, &["status", "--check", "--wait", "50s"]);
}

pub(crate) fn store(world: &World) {
    ask(world, &["region", "create", "orders", "--size", "1MiB"]);
    world.ok_with_input(&["--retry-for", "50s", "save", "orders"], b"paid");
}

/// Starts three hosts, with the tokens of the first.
pub(crate) fn site(hosts: &[Host; 3]) -> [Process; 3] {
    let (first, ready) = hosts[0].start(&["--site", &hosts[0].name]);
    assert!(!ready.to_string().contains("olt1_"), "{ready}");
    let join = |at: usize| hosts[at].join(ready["token_files"][at - 1].as_str().unwrap());
    [first, join(1), join(2)]
}

pub(crate) fn names(world: &World, host: &Host) -> bool {
    fs::read_to_string(world.path("context.json"))
        .unwrap()
        .contains(&host.name)
}

#[test]
fn five_commands_give_a_mirrored_pair_that_survives_the_first_host() {
    let hosts = [1, 2, 3].map(Host::new);
    let [first, _second, _third] = site(&hosts);
    let member = |host: &Host, role| {
        let line =
            "--json --retry-for 50s kv --pair orders --listen 127.0.0.1:0 --size 8MiB --suspect-after 5s";
        let process = Process::start(host.world.command(line.split(' ')));
        let client = redis::Client::open(format!("redis://{}", process.member_address())).unwrap();
        process.await_role(role);
        (process, client)
    };
    let (primary, mut client) = member(&hosts[0], "primary");
    let (backup, mut successor) = member(&hosts[1], "backup");
    redis::cmd("SET")
        .arg(&["order", "paid"])
        .exec(&mut client)
        .unwrap();
    await_safe(&hosts[2].world);
    // A takeover needs no new file, for which there may be no room.
    assert!(
        hosts
            .iter()
            .all(|host| host.world.trust().join("audit.jsonl").is_file())
    );

    first.kill();
    primary.kill();
    backup.await_role("primary");
    let order: String = redis::cmd("GET").arg("order").query(&mut successor).unwrap();
    assert_eq!(order, "paid");

    // A restart needs neither a token nor a name.
    let (_first, ready) = hosts[0].start(&[]);
    assert_eq!(ready["control"], hosts[0].name);
    assert_eq!(ready["token_files"], Value::Array(Vec::new()));
    let _member = member(&hosts[0], "backup");
    await_safe(&hosts[0].world);

    let keys = hosts
        .each_ref()
        .map(|host| fs::read(host.world.trust().join("unit.key.pem")).unwrap());
    assert!(
        keys[0] != keys[1]
            && hosts
                .iter()
                .all(|host| !host.world.trust().join("units").exists())
    );
}

#[test]
fn a_client_that_knows_only_a_standby_finds_the_active_manager() {
    let hosts = [1, 2, 3].map(Host::new);
    let _site = site(&hosts);
    store(&hosts[0].world);
    await_safe(&hosts[0].world);
    // At least one of the two is a standby.
    for host in &hosts[1..] {
        let (full, short) = (host.world.path("context.json"), host.world.path("short.json"));
        fs::copy(&full, &short).unwrap();
        let mut context: Value = serde_json::from_slice(&fs::read(full).unwrap()).unwrap();
        context.as_object_mut().unwrap().remove("other_managers").unwrap();
        context["control"] = host.name.as_str().into();
        fs::write(&short, context.to_string()).unwrap();
        assert_eq!(
            ask(
                &host.world,
                &["--context", short.to_str().unwrap(), "load", "orders"]
            ),
            "paid"
        );
    }
}

#[test]
fn a_host_is_removed_while_a_job_opens_its_region_again_and_again() {
    let (hosts, fourth) = ([1, 2, 3].map(Host::new), Host::new(4));
    let (_site, world) = (site(&hosts), &hosts[0].world);
    store(world);
    let _fourth = fourth.join(&ask(world, &["host", "invite"]));
    await_safe(world);
    let leaving = hosts[1].name.rsplit_once(':').unwrap().0;
    let is_removed = std::thread::scope(|scope| {
        let removal =
            scope.spawn(|| (0..8).any(|_| world.run(&["host", "rm", leaving, "--wait", "20s"]).code == 0));
        // Without a pause, in which the manager would open the region itself.
        while !removal.is_finished() {
            world.ok_with_input(&["--retry-for", "50s", "append", "orders"], b"more");
        }
        removal.join().unwrap()
    });
    assert!(is_removed, "{}", ask(world, &["status"]));
}

#[test]
fn standbys_take_over_whatever_has_become_of_their_output() {
    // A full disk, a reader that has ended, and one that hangs.
    for output in ["/dev/full", "closed", "unread"] {
        let hosts = [1, 2, 3].map(Host::new);
        let pipe = hosts[0].world.path("pipe");
        mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
        let mut unread = fs::File::from(
            open(
                &pipe,
                OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC,
                Mode::empty(),
            )
            .unwrap(),
        );
        while unread.write(b"full").is_ok() {}
        let deaf = |host: &Host, line: &[&str]| {
            let path = if output == "/dev/full" {
                output
            } else {
                pipe.to_str().unwrap()
            };
            let script = format!(r#"exec "$0" "$@" -v > '{path}' 2>&1"#);
            Process::start(host.world.wrapped("sh", &["-c", &script], line))
        };
        let (first, ready) = hosts[0].start(&["--site", &hosts[0].name]);
        let _standbys = [1, 2].map(|at| {
            let token = ready["token_files"][at - 1].as_str().unwrap();
            deaf(
                &hosts[at],
                &hosts[at].line(&["--site", &hosts[at].name, "--join", token]),
            )
        });
        eventually(|| hosts.iter().all(|host| names(&hosts[0].world, host)));
        let world = &hosts[1].world;
        eventually(|| world.path("context.json").exists());
        await_safe(world);
        let primary = Process::start(world.member("8MiB"));
        primary.await_role("primary");
        let listen = vacant(1).to_string();
        let _backup = deaf(&hosts[1], &["kv", "--pair", "cache", "--listen", &listen]);
        eventually(|| ask(world, &["status"]).contains(&listen));
        await_safe(world);
        let _unread = (output != "closed").then_some(unread);

        first.kill();
        primary.kill();
        let mut client = redis::Client::open(format!("redis://{listen}")).unwrap();
        eventually(|| redis::cmd("INCR").arg("n").exec(&mut client).is_ok());
        store(world);
        redis::cmd("INCR").arg("n").exec(&mut client).unwrap();
    }
}

#[test]
fn a_site_is_not_ok_until_its_third_host_has_joined() {
    let [a, b, c] = [1, 2, 3].map(Host::new);
    let _first = a.start(&["--site", &a.name]);
    assert!(ask(&a.world, &["status"]).contains("the site has only one host"));
    let _second = b.join(&ask(&a.world, &["host", "invite"]));
    eventually(|| ask(&a.world, &["status"]).contains("units on only 2 hosts"));
    assert_eq!(a.world.run(&["status", "--check"]).code, NOT_OK);

    let _third = c.join(&ask(&a.world, &["host", "invite"]));
    await_safe(&a.world);
    store(&a.world);
    let said = ask(&a.world, &["unit", "drain", &c.ip()]);
    assert!(said.contains("only 2 would be left"), "{said}");
    let said = ask(&a.world, &["status"]);
    assert!(said.contains("region orders cannot move"), "{said}");

    // Nobody has chosen one copy for a region that is created meanwhile.
    a.world.create_small("meanwhile");
    let said = ask(&a.world, &["status"]);
    assert!(
        said.contains("ONE COPY") && said.contains("End the drain"),
        "{said}"
    );
}

#[test]
fn a_server_in_use_becomes_the_first_host_and_its_clients_learn_of_the_others() {
    let [a, b, c] = [1, 2, 3].map(Host::new);
    let (single, _) = a.start(&["--control", &a.name, "--data", "127.0.0.1:0"]);
    store(&a.world);
    a.world.fails(&["host", "invite"], USAGE, "serve --site");
    let client = World::new();
    client.ok(&[
        "login",
        &ask(&a.world, &["access", "invite", "alice", "--administrator"]),
    ]);
    let context = Context::load(&client.path("context.json")).unwrap();
    let retry_for = Duration::from_secs(50);
    let session = Session::connect_with(&context, SessionOptions { retry_for }).unwrap();

    single.kill();
    let (first, _) = a.start(&["--site", &a.name]);
    session.describe("orders").unwrap();
    let _others = [&b, &c].map(|host| host.join(&ask(&a.world, &["host", "invite"])));
    await_safe(&a.world);
    eventually(|| names(&client, &b) && names(&client, &c));

    first.kill();
    session.describe("orders").unwrap();
    assert_eq!(ask(&b.world, &["load", "orders"]), "paid");
    assert!(ask(&client, &["access", "whoami"]).starts_with("alice"));
}

#[test]
fn a_dead_host_is_given_up_only_if_told_to_and_returns_only_with_a_token() {
    let hosts = [1, 2, 3].map(Host::new);
    let [first, _second, _third] = site(&hosts);
    let ([a, b, _], d) = (&hosts, Host::new(4));
    store(&a.world);
    await_safe(&b.world);
    b.world
        .fails(&["host", "rm", &a.ip()], USAGE, "first let a new host join");
    first.kill();
    let _fourth = d.join(&ask(&b.world, &["host", "invite"]));
    // The new manager has never seen what else the dead host holds.
    b.world.fails(&["host", "rm", &a.ip()], USAGE, "--accept-loss");
    ask(&b.world, &["host", "rm", &a.ip(), "--accept-loss", "--yes"]);

    let returned = a.world.run(&a.line(&[]));
    assert!(returned.text().contains("was removed"), "{returned:?}");
    let token = ask(&b.world, &["host", "invite"]);
    let mut first = a.join(&token);
    // A service repeats its command line.
    first.signal(rustix::process::Signal::TERM);
    assert_eq!(first.wait(), 0);
    let _first = a.join(&token);
    assert_eq!(ask(&a.world, &["load", "orders"]), "paid");
}

#[test]
fn the_removal_of_a_dead_host_with_the_last_commits_names_the_way_out() {
    let hosts = [1, 2, 3].map(Host::new);
    let mut running = site(&hosts).map(Some);
    ask(
        &hosts[0].world,
        &["region", "create", "orders", "--size=1MiB", "--copies=2"],
    );
    hosts[0]
        .world
        .ok_with_input(&["--retry-for", "50s", "save", "orders"], b"paid");
    let shown = hosts[0].world.json(&["region", "show", "orders"]).remove(0);
    let members = shown["members"].as_array().unwrap();
    let holds = |at: &usize| {
        members
            .iter()
            .any(|it| it["host"] == hosts[*at].ip() && it["witness"] == false)
    };
    let mirrors: Vec<_> = (0..3).filter(holds).collect();
    let (lost, behind) = (mirrors[0], mirrors[1]);
    await_safe(&hosts[0].world);
    running[behind].take().unwrap().kill();
    let append = ["--retry-for", "50s", "append", "orders"];
    hosts[lost].world.ok_with_input(&append, b"more");
    running[lost].take().unwrap().kill();
    let (_back, world) = (hosts[behind].start(&[]), &hosts[behind].world);
    let fourth = Host::new(4);
    let _fourth = fourth.join(&ask(world, &["host", "invite"]));
    let remove = ["host", "rm", &hosts[lost].ip(), "--accept-loss"];
    world.fails(&remove, UNREACHABLE, "outlive region promote orders --from");
}

#[test]
fn a_join_under_an_old_name_gives_up_the_old_medium_only_if_told_to() {
    let [a, b, reinstalled] = [1, 2, 3].map(Host::new);
    let _first = a.start(&["--site", &a.name]);
    b.join(&ask(&a.world, &["host", "invite"])).kill();
    let id = || a.world.json(&["unit", "ls"])[0][1]["id"].clone();
    let (old, token) = (id(), ask(&a.world, &["host", "invite"]));
    let joining = ["--site", &b.name, "--join", &token];
    // A service repeats its command line.
    for _ in 0..2 {
        reinstalled
            .world
            .fails(&reinstalled.line(&joining), USAGE, "--new-medium");
    }
    assert_eq!(id(), old);
    let _second = reinstalled.start(&[&joining[..], &["--new-medium"]].concat());
    assert_ne!(id(), old);
}

#[test]
fn a_host_without_its_trust_folder_is_reported_and_starts_only_by_joining_again() {
    let hosts = [1, 2, 3].map(Host::new);
    let ([first, _second, _third], [a, b, _]) = (site(&hosts), &hosts);
    store(&a.world);
    await_safe(&b.world);
    for digit in 0..16 {
        b.world
            .fails(&["host", "rm", &format!("{digit:x}")], USAGE, "has no unit");
    }
    let record = a.world.trust().join("site.json");
    fs::remove_file(&record).unwrap();
    eventually(|| record.exists());
    let (key, aside) = (a.world.trust().join("authority.key.pem"), a.world.path("key"));
    fs::rename(&key, &aside).unwrap();
    eventually(|| ask(&b.world, &["status"]).contains("lacks the authority's key"));
    fs::rename(&aside, &key).unwrap();
    for (host, key) in [(b, "unit.key.pem"), (a, "authority.key.pem"), (a, "unit.key.pem")] {
        let chmod = |mode| {
            fs::set_permissions(host.world.trust().join(key), PermissionsExt::from_mode(mode)).unwrap()
        };
        chmod(0o644);
        eventually(|| ask(&b.world, &["status"]).contains(key));
        chmod(0o600);
        eventually(|| !ask(&b.world, &["status"]).contains(key));
    }
    fs::rename(a.world.trust(), a.world.path("away")).unwrap();
    eventually(|| ask(&b.world, &["status"]).contains("authority.pem"));
    first.kill();
    for more in [&[][..], &["--site", &a.name]] {
        a.world.fails(&a.line(more), USAGE, "belongs to a site");
    }
    let token = ask(&b.world, &["host", "invite"]);
    let _first = a.start(&["--site", &a.name, "--join", &token, "--new-medium"]);
    await_safe(&b.world);
    assert_eq!(ask(&a.world, &["load", "orders"]), "paid");
}

#[test]
fn the_last_mirror_is_kept_when_both_other_hosts_get_new_media() {
    let hosts = [1, 2, 3].map(Host::new);
    let [_first, second, third] = site(&hosts);
    let world = &hosts[0].world;
    let primary = Process::start(world.member("8MiB"));
    primary.member_address();
    primary.await_role("primary");
    eventually(|| ask(world, &["status"]).matches(" in sync").count() == 3);
    [second, third].into_iter().for_each(Process::kill);
    let _new = [&hosts[1], &hosts[2]].map(|host| {
        fs::remove_file(host.world.medium()).unwrap();
        host.start(&["--new-medium"])
    });
    eventually(|| ask(world, &["status"]).contains("too many members have lost their media"));
    // The primary may have the last state that can be read.
    world.fails(&["switchover", "cache"], USAGE, "nobody could take it over");

    // The name can be used again, for a restore.
    primary.kill();
    eventually(|| world.run(&["region", "rm", "cache", "--yes"]).code == 0);
    world.create_small("cache");
    await_safe(world);
}

#[test]
fn an_interrupted_join_continues_and_its_token_admits_no_other_host() {
    let [a, b, c] = [1, 2, 3].map(Host::new);
    let _first = a.start(&["--site", &a.name]);
    let token = ask(&a.world, &["host", "invite"]);
    let joining = b.line(&["--site", &b.name, "--join", &token]);
    // It ends after it has redeemed the token.
    let taken = TcpListener::bind((*b.address.ip(), b.address.port() + 1)).unwrap();
    b.world.fails(&joining, FAILURE, "cannot listen for data");
    c.world.fails(
        &c.line(&["--site", &c.name, "--join", &token]),
        NO_ACCESS,
        "has been used",
    );

    // As if it had crashed before it saved the authority, and then before it saved anything.
    let keep_only = |kept: &[&str]| {
        let files = fs::read_dir(b.world.trust())
            .unwrap()
            .map(|file| file.unwrap().path());
        let lost = files.filter(|file| !kept.iter().any(|name| file.ends_with(name)));
        lost.for_each(|file| fs::remove_file(file).unwrap());
    };
    keep_only(&["join.nonce", "site.json"]);
    b.world.fails(&b.line(&[]), USAGE, "has not finished");
    b.world.fails(&joining, FAILURE, "cannot listen for data");
    keep_only(&["join.nonce"]);
    b.world.fails(&b.line(&[]), USAGE, "has not finished");
    b.world.fails(&joining, FAILURE, "cannot listen for data");

    drop(taken);
    let (_second, ready) = b.start(&[]);
    assert_eq!(ready["managers"], serde_json::json!([a.name, b.name]));
}

#[test]
fn a_token_is_refused_with_the_reason() {
    let [a, b] = [1, 2].map(Host::new);
    let _first = a.start(&["--site", &a.name]);
    let invite = |name| ask(&a.world, &["access", "invite", name]);
    let (for_host, for_alice, for_bob) = (ask(&a.world, &["host", "invite"]), invite("alice"), invite("bob"));
    let client = World::new();
    client.fails(&["login", &for_host], USAGE, "admits a host");
    b.world
        .fails(&b.line(&["--join", &for_alice]), USAGE, "admits a client");
    let by_variable = crate::support::ends_well(b.command(&[]).env("OUTLIVE_JOIN", &for_alice), &[USAGE]);
    assert!(
        by_variable.stderr.contains("admits a client"),
        "{}",
        by_variable.stderr
    );
    b.world.fails(&b.line(&["--join", &for_host]), USAGE, "--site");
    let said = client.fails(&["login", &for_alice[..200]], USAGE, "incomplete");
    assert!(!said.contains(&for_alice[..40]), "{said}");

    fs::write(client.path("token"), format!("{for_alice}\n")).unwrap();
    ask(&client, &["login", client.path("token").to_str().unwrap()]);
    assert_eq!(ask(&client, &["access", "whoami"]), "alice (no role)");
    client.fails(&["host", "invite"], NO_ACCESS, "not an administrator");
    client.fails(&["login", &for_bob], USAGE, "--force");
    client.fails(&["login", &for_alice, "--force"], NO_ACCESS, "has been used");
    a.world.fails(&["access", "invite", "alice"], USAGE, "--renew");
    assert!(!ask(&a.world, &["access", "ls"]).contains("system/"));

    // A server's own data is not handed to another site.
    b.world.serve().kill();
    b.world.fails(
        &b.line(&["--site", &b.name, "--join", &for_host]),
        USAGE,
        "another server or site",
    );

    ask(&a.world, &["access", "revoke", "alice", "--yes"]);
    client.fails(&["login", &for_bob, "--force"], NO_ACCESS, "withdrawn");
}

#[test]
fn a_single_host_takes_another_name_and_is_warned_of_loopback() {
    let [a, renamed, b] = [1, 2, 3].map(Host::new);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let name = format!("localhost:{}", taken.local_addr().unwrap().port().min(65_000));
    let control = taken.local_addr().unwrap().to_string();
    let said = a
        .world
        .run(&a.line(&["--site", &name, "--control", &control]))
        .stderr;
    assert!(
        said.contains("localhost resolves to the loopback address"),
        "{said}"
    );

    let (first, _) = a.start(&["--site", &a.name]);
    store(&a.world);
    first.kill();
    let _first = a.start(&["--site", &renamed.name]);
    let _second = b.join(&ask(&a.world, &["host", "invite"]));
    assert!(names(&b.world, &renamed) && !names(&b.world, &a));
    assert_eq!(ask(&b.world, &["load", "orders"]), "paid");
}

#[test]
fn a_removed_host_no_longer_counts_as_a_standby() {
    let hosts = [1, 2, 3].map(Host::new);
    let ([mut first, _second, _third], [a, b, c]) = (site(&hosts), &hosts);
    await_safe(&a.world);
    ask(&a.world, &["host", "rm", &c.ip()]);
    let status = a.world.json(&["status"]).remove(0);
    let mut managers = status["managers"].as_array().unwrap().iter();
    assert!(
        !managers.any(|it| it["role"] == "standby" && it["address"].as_str().unwrap().contains(&c.ip())),
        "{status}"
    );

    // The active manager removes its own host.
    ask(&b.world, &["host", "rm", &a.ip()]);
    while first.json_line()["event"] != "removed" {}
    assert_eq!(first.wait(), 0);
    a.world.fails(&a.line(&[]), USAGE, "was removed");
}
