//! `/primary`, and the manual's recipe for HAProxy.

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use super::{await_ready, kinds, member, probe, program};
use crate::proxy::Client;
use crate::run::can_run_programs;
use crate::support::site::{Site, eventually};
use crate::support::{Process, World};

#[track_caller]
fn await_primary(address: &str, code: u16, words: &str) {
    eventually(|| probe(address, "/primary").is_ok_and(|it| it.0 == code && it.1.contains(words)));
}

#[test]
fn only_the_member_that_serves_is_the_primary() {
    for kind in kinds() {
        let world = World::with_media("160MiB");
        let (server, health) = (world.serve(), [(); 2].map(|()| world.kept_address()));
        let start = |host: usize| {
            Process::start(member(
                kind,
                &world,
                &host.to_string(),
                &["--health", &health[host]],
            ))
        };
        let first = start(0);
        await_primary(&health[0], 200, "primary");
        let _second = start(1);
        await_ready(&health[1]);
        assert_eq!(probe(&health[1], "/primary").unwrap().0, 503);
        first.kill();
        await_primary(&health[1], 200, "primary");
        // It cannot know now whether another member has taken over.
        server.process.stop();
        await_primary(&health[1], 503, "unit");
        server.process.signal(Signal::CONT);
        await_primary(&health[1], 200, "primary");
    }
}

#[test]
fn a_host_is_the_primary_once_its_program_has_passed_its_check() {
    if !can_run_programs() {
        return;
    }
    let world = World::new();
    let (_server, health, mark) = (world.serve(), world.kept_address(), world.path("mark"));
    let check = format!("test -e {}", mark.display());
    let _owner = Process::start(program(&world, "a", &["--health", &health, "--check", &check]));
    await_primary(&health, 503, "not ready yet");
    fs::write(mark, "").unwrap();
    await_primary(&health, 200, "primary");
}

#[test]
fn the_active_manager_is_the_primary_and_a_unit_never_is() {
    let site = Site::new(3);
    let [of_manager, of_unit] = [(); 2].map(|()| site.world.kept_address());
    let with_health = |mut command: Command, address: &str| {
        command.args(["--health", address]);
        Process::start(command)
    };
    let _manager = with_health(site.manager_command(), &of_manager);
    await_primary(&of_manager, 503, "waiting for its units");
    let _first = with_health(site.unit_command(0, &site.trust_of(0)), &of_unit);
    let _others = [1, 2].map(|host| site.unit(host));
    await_primary(&of_manager, 200, "primary");
    await_primary(&of_unit, 503, "not the primary");
}

#[test]
fn the_recipe_for_haproxy_leads_clients_past_a_silent_primary() {
    if Command::new("haproxy").arg("-v").output().is_err() {
        return eprintln!("SKIPPED: haproxy is not installed");
    }
    let world = World::new();
    let (_server, front) = (world.serve(), world.kept_address());
    let page = include_str!("../../../../../docs/reference/proxy.md");
    let recipe = page
        .split("```haproxy\n")
        .nth(1)
        .and_then(|it| it.split("```").next());
    let mut recipe = recipe.unwrap().replace("127.0.0.1:6379", &front);
    let members = [("10.0.0.1", "primary"), ("10.0.0.2", "backup")].map(|(host, role)| {
        let health = world.kept_address();
        let member = Process::start(member("kv", &world, "", &["--health", &health]));
        let port = health.rsplit(':').next().unwrap();
        let here = format!("{} check port {port}", member.member_address());
        recipe = recipe.replace(&format!("{host}:6379 check port 7784"), &here);
        member.await_role(role);
        member
    });
    assert!(!recipe.contains("10.0.0."), "{recipe}");
    fs::write(world.path("haproxy.cfg"), recipe).unwrap();
    let mut haproxy = world.on(Command::new("haproxy"), &["-db", "-f"]);
    haproxy.arg(world.path("haproxy.cfg"));
    let _haproxy = Process::start(haproxy);
    // A client of this recipe has to retry.
    let served = |command: &str, reply: &str| {
        let mut client = None;
        eventually(|| {
            client = std::net::TcpStream::connect(&front)
                .ok()
                .map(|_| Client::of(&front));
            client
                .as_mut()
                .is_some_and(|it| it.try_ask(command).is_ok_and(|it| it == reply))
        });
        client.unwrap()
    };
    let mut old = served("SET order paid", "+OK");
    members[0].stop();
    assert_eq!(
        old.hear().or_else(|error| match error.kind() {
            std::io::ErrorKind::ConnectionReset => Ok(String::new()),
            kind => Err(kind),
        }),
        Ok(String::new())
    );
    served("EXISTS order", ":1");
    members[0].signal(Signal::CONT);
    members[0].await_role("backup");
    // Round robin would give the backup process every second client.
    eventually(|| {
        (0..10).all(|_| {
            Client::of(&front)
                .try_ask("EXISTS order")
                .is_ok_and(|it| it == ":1")
        })
    });
}
