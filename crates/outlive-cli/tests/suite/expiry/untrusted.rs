//! On three joined hosts, the status names whoever has expired, or has missed a step of a rotation.

use std::fs;
use std::process::Command;

use outlive_identity::Authority;

use super::clock::Clock;
use super::{NO_ACCESS, copy, issue, lasts, ready, run, until};
use crate::support::host::Host;
use crate::support::{Process, World};

fn start(hosts: &[Host; 3], on: impl Fn(Command) -> Command) -> [Process; 3] {
    let (first, event) = ready(on(hosts[0].command(&["--site", &hosts[0].name])));
    let join = |at: usize| {
        let token = event["token_files"][at - 1].as_str().unwrap();
        ready(on(hosts[at].command(&[
            "--site",
            &hosts[at].name,
            "--join",
            token,
        ])))
        .0
    };
    let all = [first, join(1), join(2)];
    await_safe(&hosts[0].world);
    all
}

fn await_safe(world: &World) {
    until("the site is ok", || {
        world.run(&["status", "--wait", "5s"]).code == 0
    });
}

/// Awaits and returns a status that is not ok, and has a line with all of `texts`.
fn await_line(mut status: Command, texts: &[&str]) -> String {
    let mut said = String::new();
    status.args(["status", "--check"]);
    until(&texts.join(" … "), || {
        let output = status.output().unwrap();
        said = String::from_utf8(output.stdout).unwrap();
        !output.status.success()
            && said
                .lines()
                .any(|line| texts.iter().all(|text| line.contains(text)))
    });
    said
}

/// The index of the host whose manager is active.
fn active(hosts: &[Host; 3]) -> usize {
    let status = hosts[1].world.run(&["--retry-for", "50s", "status"]);
    let is_active = |host: &Host| {
        status
            .text()
            .lines()
            .any(|line| line.split_whitespace().take(2).eq([host.name.as_str(), "active"]))
    };
    hosts.iter().position(is_active).unwrap()
}

fn outlive(world: &World) -> Command {
    world.command(["--retry-for", "5s"])
}

/// A primary and its backup, whose context cannot renew because it is gone. Also returns its path.
fn unrenewed_pair(world: &World, on: impl Fn(Command) -> Command) -> ([Process; 2], String) {
    let context = issue(world, "service");
    let members = ["primary", "backup"].map(|role| {
        let mut member = on(world.member("8MiB"));
        member.args(["--context", &context]);
        let member = Process::start(member);
        member.member_address();
        member.await_role(role);
        member
    });
    await_safe(world);
    fs::rename(&context, world.path("moved.json")).unwrap();
    (members, context)
}

fn reissue(context: &str) -> [&str; 8] {
    [
        "--retry-for=100s",
        "access",
        "issue",
        "service",
        "--renew",
        "--administrator",
        "--output",
        context,
    ]
}

fn replace(host: &Host, file: &str, text: &str) {
    let path = host.world.trust().join(file);
    let next = copy(&path, host.world.path("next"));
    fs::write(&next, text).unwrap();
    fs::rename(next, path).unwrap();
}

fn read(host: &Host, file: &str) -> String {
    fs::read_to_string(host.world.trust().join(file)).unwrap()
}

const SIGNED: [&str; 4] = ["server.pem", "manager.pem", "unit.pem", "administrator.pem"];

fn change_key(host: &Host, new: &Authority) {
    replace(host, "authority.key.pem", &new.key_pem());
    until("the new key has signed", || {
        SIGNED
            .iter()
            .all(|file| new.renew(&read(host, file), new.certificate_pem()).is_ok())
    });
}

#[test]
fn an_expired_member_is_named_also_by_a_new_manager_and_needs_no_restart() {
    let hosts = [1, 2, 3].map(Host::new);
    let world = &hosts[1].world;
    let Some(clock) = Clock::new(world, "clock") else {
        return;
    };
    let [first, _second, _third] = start(&hosts, |it| clock.on(it));
    let (_members, context) = unrenewed_pair(world, |it| clock.on(it));
    clock.set(300);
    for Host { world, .. } in &hosts {
        let files = SIGNED.map(|file| world.trust().join(file));
        until("the hosts renew", || {
            files
                .iter()
                .chain([&world.path("context.json")])
                .all(|path| lasts(path, 600))
        });
    }
    clock.set(400);
    let named = ["UNTRUSTED", "identity service", "it expired on"];
    let said = await_line(clock.on(outlive(world)), &named);
    assert!(!said.contains("its network to the manager"), "{said}");
    let moved = world.path("moved.json").display().to_string();
    let said = run(
        world,
        &clock,
        &["status", "--retry-for", "50s", "--context", &moved],
        NO_ACCESS,
    )
    .stderr;
    assert!(said.contains("it expired on"), "{said}");

    first.kill();
    await_line(clock.on(outlive(world)), &named);
    let _first = ready(clock.on(hosts[0].command(&[])));
    run(world, &clock, &reissue(&context), 0);
    run(world, &clock, &["status", "--wait", "100s"], 0);
}

#[test]
fn a_member_that_cannot_follow_a_rotation_is_named_before_it_is_locked_out() {
    let hosts = [1, 2, 3].map(Host::new);
    let (world, _running) = (&hosts[0].world, start(&hosts, |it| it));
    let (_members, context) = unrenewed_pair(world, |it| it);
    let both = read(&hosts[0], "authority.pem") + Authority::generate().unwrap().certificate_pem();
    for host in &hosts {
        replace(host, "authority.pem", &both);
    }
    await_line(outlive(world), &["UNTRUSTED", "identity service", "rotation"]);
    world.ok(&reissue(&context));
    await_safe(world);
}

#[test]
fn a_host_that_misses_a_step_of_a_rotation_is_named_and_cured() {
    let hosts = [1, 2, 3].map(Host::new);
    let [first, _second, _third] = start(&hosts, |it| it);
    let ([a, b, c], new) = (&hosts, Authority::generate().unwrap());
    let world = &b.world;
    world.create_small("orders");
    world.ok_with_input(&["save", "orders"], b"paid");
    let both = read(a, "authority.pem") + new.certificate_pem();
    for host in [a, b] {
        replace(host, "authority.pem", &both);
    }
    await_line(outlive(world), &["UNTRUSTED", "authority.pem"]);
    replace(c, "authority.pem", &both);
    await_safe(world);
    for host in [a, b] {
        change_key(host, &new);
    }
    await_line(outlive(world), &["UNTRUSTED", "authority.key.pem"]);

    // The operator goes on all the same, and then follows the manual's cure.
    for host in &hosts {
        replace(host, "authority.pem", new.certificate_pem());
    }
    await_line(outlive(world), &["UNIT AWAY", &c.ip()]);
    replace(c, "authority.pem", &both);
    change_key(c, &new);
    replace(c, "authority.pem", new.certificate_pem());
    await_safe(world);
    first.kill();
    assert_eq!(world.ok(&["--retry-for", "100s", "load", "orders"]), b"paid");
}

#[test]
fn running_members_use_and_renew_a_context_that_was_replaced() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let _serve = ready(clock.on(super::serve(&world)));
    let (_members, context) = unrenewed_pair(&world, |it| clock.on(it));
    world.ok(&["access", "revoke", "service", "--yes"]);
    await_line(outlive(&world), &["NO PRIMARY"]);
    assert_eq!(issue(&world, "service"), context);
    await_safe(&world);

    fs::remove_file(&context).unwrap();
    world.ok(&reissue(&context));
    clock.set(300);
    until("the new file is renewed", || lasts(&context, 600));
}

#[test]
fn a_session_without_the_right_goes_on_with_a_corrected_context() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "r", "--size", "1MiB"]);
    let path = world.path("guest.json");
    world.ok(&["access", "issue", "guest", "--output", path.to_str().unwrap()]);
    let session = outlive::Session::connect(&outlive::Context::load(&path).unwrap()).unwrap();
    assert!(session.describe("r").is_err());
    fs::rename(issue(&world, "service"), &path).unwrap();
    until("it has the right", || session.describe("r").is_ok());
}

#[test]
fn a_pair_regains_its_mirrors_after_a_login_under_another_name() {
    let hosts = [1, 2, 3].map(Host::new);
    let (world, [first, _second, _third]) = (&hosts[1].world, start(&hosts, |it| it));
    let (_members, context) = unrenewed_pair(world, |it| it);
    let renamed = issue(world, "renamed");
    world.ok(&["region", "grant", "cache", "--owner", "renamed"]);
    fs::rename(renamed, context).unwrap();
    first.kill();
    let _first = ready(hosts[0].command(&[]));
    await_safe(world);
}

#[test]
fn a_primary_whose_new_login_has_no_right_is_named() {
    let hosts = [1, 2, 3].map(Host::new);
    let (world, mut running) = (&hosts[1].world, Vec::from(start(&hosts, |it| it)));
    let (_members, context) = unrenewed_pair(world, |it| it);
    world.ok(&["access", "issue", "guest", "--output", &context]);
    running.remove(active(&hosts)).kill();
    await_line(outlive(world), &["UNTRUSTED", "guest now, who may not own"]);
}

#[test]
fn a_pair_that_a_new_manager_never_hears_is_not_ok() {
    let hosts = [1, 2, 3].map(Host::new);
    let (world, mut running) = (&hosts[1].world, Vec::from(start(&hosts, |it| it)));
    let (_members, context) = unrenewed_pair(world, |it| it);
    // The members then trust no manager, so the next one gets no report.
    let good = copy(&world.path("moved.json"), world.path("good.json"));
    let mut broken: serde_json::Value = serde_json::from_slice(&fs::read(&good).unwrap()).unwrap();
    broken["authority"] = Authority::generate().unwrap().certificate_pem().into();
    fs::write(world.path("moved.json"), broken.to_string()).unwrap();
    fs::rename(world.path("moved.json"), &context).unwrap();
    let lost = active(&hosts);
    running.remove(lost).kill();
    let _back = ready(hosts[lost].command(&[]));
    await_line(outlive(world), &["UNKNOWN", "cache: the owner does not report"]);
    fs::rename(good, context).unwrap();
    await_safe(world);
}

#[test]
fn a_login_during_a_rotation_outlasts_its_next_step() {
    let host = Host::new(1);
    let (world, _running) = (&host.world, ready(host.command(&["--site", &host.name])));
    let new = Authority::generate().unwrap();
    replace(
        &host,
        "authority.pem",
        &(read(&host, "authority.pem") + new.certificate_pem()),
    );
    let idle = world.path("idle.json").display().to_string();
    let mut names = (0..).map(|number| format!("late-{number}"));
    until("a login brings the new authority", || {
        let token = world.run(&["access", "invite", &names.next().unwrap()]);
        world.ok(&["login", token.text().trim(), "--force", "--context", &idle]);
        fs::read_to_string(&idle)
            .unwrap()
            .contains(new.certificate_pem().lines().nth(1).unwrap())
    });
    change_key(&host, &new);
    world.ok(&["status", "--context", &idle]);
}

#[test]
fn a_wrong_context_file_is_named_before_the_member_needs_it() {
    let world = World::new();
    let _serve = world.serve();
    let (_members, context) = unrenewed_pair(&world, |it| it);
    world.ok(&["access", "issue", "guest", "--output", &context]);
    await_line(outlive(&world), &["WARNING", "region grant cache --owner guest"]);
    world.ok(&["access", "revoke", "guest", "--yes"]);
    await_line(
        outlive(&world),
        &["WARNING", "context file has changed", "revoked"],
    );
    fs::rename(world.path("moved.json"), context).unwrap();
    await_safe(&world);
}

#[test]
fn a_clock_with_which_a_member_could_not_log_in_again_is_named() {
    let hosts = [1, 2, 3].map(Host::new);
    let world = &hosts[0].world;
    let Some(clock) = Clock::new(world, "clock") else {
        return;
    };
    let _running = start(&hosts, |it| it);
    let _pair = unrenewed_pair(world, |it| clock.on(it));
    clock.set(400);
    await_line(outlive(world), &["UNTRUSTED", "by its clock"]);
    clock.set(0);
    await_safe(world);
}
