//! `--health`.

use std::fs;
use std::io::Write;

use rustix::process::Signal;

use super::{await_ready, await_unready, kinds, member, probe, program};
use crate::run::can_run_programs;
use crate::support::site::{Site, eventually, vacant};
use crate::support::{Process, World};

#[test]
fn a_unit_is_ready_only_while_its_copies_are_known_to_be_in_sync() {
    let site = Site::new(3);
    let world = &site.world;
    let health: Vec<_> = (0..3).map(|_| world.kept_address()).collect();
    let start = |host: usize| {
        let mut command = site.unit_command(host, &site.trust_of(host));
        command.args(["--health", &health[host]]);
        Process::start(command)
    };
    let manager = site.manager();
    let mut units: Vec<_> = (0..3).map(start).collect();
    assert_eq!(manager.json_line()["event"], "ready");
    let create = "region create orders --size 8MiB --copies 2 --retry-for 50s";
    world.ok(&create.split(' ').collect::<Vec<_>>());
    health.iter().for_each(|address| await_ready(address));

    let stale = site.host_of("orders", false);
    let (writer, mut lines) = site.writer();
    let mut append = |line: &str| {
        writeln!(lines, "{line}").unwrap();
        writer.json_line();
    };
    append("one");
    site.await_whole("orders");
    units.remove(stale).kill();
    append("two");
    // Only the owner resyncs.
    writer.stop();
    units.insert(stale, start(stale));
    eventually(|| {
        let (code, text) = probe(&health[stale], "/ready").unwrap_or_default();
        assert_ne!(code, 200, "its copy lacks a set");
        text.contains("in sync in 1 of its 1")
    });
    writer.signal(Signal::CONT);
    await_ready(&health[stale]);

    // A cold start.
    writer.kill();
    manager.kill();
    units.drain(..).for_each(Process::kill);
    let _units: Vec<_> = (0..3).map(start).collect();
    health
        .iter()
        .for_each(|address| await_unready(address, "no manager"));
    let _manager = site.manager();
    health.iter().for_each(|address| await_ready(address));
}

#[test]
fn a_unit_without_mirrors_is_ready_before_its_manager() {
    let world = World::new();
    let [admin, of_unit, of_manager] = [(); 3].map(|()| world.kept_address());
    let media = format!("file:{},size=16MiB", world.medium().display());
    let start = |line: &[&str]| {
        let mut command = world.command(line);
        command.arg("--trust").arg(world.trust());
        Process::start(command)
    };
    let unit = [
        "unit",
        "--media",
        &media,
        "--data",
        "127.0.0.1:0",
        "--admin",
        &admin,
    ];
    let manager = ["manager", "--unit", &admin, "--control", "127.0.0.1:0"];
    for _start in 0..2 {
        let first = start(&[&unit[..], &["--health", &of_unit]].concat());
        await_ready(&of_unit);
        first.kill();
        let manager = start(&[&manager[..], &["--health", &of_manager]].concat());
        await_unready(&of_manager, "waiting for its units");
        let unit = start(&unit);
        await_ready(&of_manager);
        manager.kill();
        unit.kill();
    }
}

#[test]
fn the_hosts_of_a_new_site_become_ready_one_after_the_other() {
    let is_free = |it: &std::net::SocketAddrV4| {
        (1..=2).all(|next| std::net::TcpListener::bind((*it.ip(), it.port() + next)).is_ok())
    };
    let worlds = [(); 2].map(|()| World::new());
    let start = |host: u8, more: &[&str]| {
        let world = &worlds[usize::from(host)];
        let name = std::iter::repeat_with(|| vacant(120 + host))
            .find(is_free)
            .unwrap();
        let (media, health) = (
            format!("file:{},size=16MiB", world.medium().display()),
            world.kept_address(),
        );
        let mut command = world.command(["serve", "--retry-for", "50s", "--media", &media]);
        command.args(["--site", &name.to_string(), "--health", &health]);
        command.args(more);
        let process = Process::start(command);
        await_ready(&health);
        process
    };
    let _first = start(0, &[]);
    let token = worlds[0].trust().join("second-host.token");
    let _second = start(1, &["--join", token.to_str().unwrap()]);
}

#[test]
fn a_server_is_ready_before_its_advertised_address_leads_to_it() {
    let world = World::new();
    let (health, service) = (world.kept_address(), world.kept_address());
    let _server = world.serve_with(&["--health", &health, "--advertise-data", &service]);
    await_ready(&health);
    world.create_small("orders");
    assert_eq!(probe(&health, "/metrics").unwrap().0, 404);
    let second = [
        "kv",
        "--pair",
        "p",
        "--listen",
        "127.0.0.1:0",
        "--health",
        &health,
    ];
    assert!(world.run(&second).stderr.contains("--health"));
}

#[test]
fn members_wait_for_manager_and_region_and_a_standby_is_ready_while_it_follows() {
    for kind in kinds() {
        let world = World::new();
        let server = world.serve();
        let context = world.path("carol.json");
        let context = context.to_str().unwrap();
        world.ok(&["access", "issue", "carol", "--output", context]);
        let before = server.stop();
        let health = [(); 2].map(|()| world.kept_address());
        let start = |host: usize| {
            let options = [
                "--context",
                context,
                "--retry-for",
                "1s",
                "--health",
                &health[host],
            ];
            Process::start(member(kind, &world, &host.to_string(), &options))
        };
        let _owner = start(0);
        await_unready(&health[0], "unreachable");
        let server = world.serve_again(&before);
        await_unready(&health[0], "--owner carol");
        let mut create = vec!["region", "create", "cache", "--size", "32MiB", "--owner", "carol"];
        create.extend((kind == "run").then_some("--directory"));
        world.ok(&create);
        await_ready(&health[0]);
        let _standby = start(1);
        await_ready(&health[1]);
        server.process.stop();
        await_unready(&health[1], "");
        server.process.signal(Signal::CONT);
        health.iter().for_each(|address| await_ready(address));
    }
}

#[test]
fn an_owner_is_ready_when_its_program_passes_its_check() {
    if !can_run_programs() {
        return;
    }
    let world = World::new();
    let (server, health, mark) = (world.serve(), world.kept_address(), world.path("mark"));
    let check = format!("test -e {}", mark.display());
    let _owner = Process::start(program(&world, "a", &["--health", &health, "--check", &check]));
    await_unready(&health, "not ready yet");
    fs::write(mark, "").unwrap();
    await_ready(&health);
    server.process.stop();
    await_unready(&health, "frozen");
}
