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
