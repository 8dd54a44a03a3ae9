//! Zones, `region move`, and the mirror that a reader chooses.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use outlive::{Context, OpenOptions, Session};

use crate::support::host::Host;
use crate::support::site::{Site, eventually, vacant};
use crate::support::{Process, World};

const USAGE: i32 = 2;
const UNREACHABLE: i32 = 10;
/// How long bytes take to or from a far unit.
const FAR: Duration = Duration::from_millis(10);

fn zones(world: &World) -> String {
    let units = world.json(&["unit", "ls", "--retry-for", "60s"]).remove(0);
    let units = units.as_array().unwrap().iter();
    units.map(|unit| unit["zone"].as_str().unwrap_or("-")).collect()
}

#[test]
fn hosts_state_zones_and_status_names_the_move_that_spreads_an_older_region() {
    let hosts = [1, 2, 3, 4].map(Host::new);
    let world = &hosts[0].world;
    world.fails(
        &hosts[0].line(&["--site", &hosts[0].name, "--zone", "a b"]),
        USAGE,
        "a zone's name",
    );
    let _first = hosts[0].start(&["--site", &hosts[0].name, "--zone", "x"]);
    let join = |host: &Host, zone| {
        let token = String::from_utf8(world.ok(&["host", "invite"])).unwrap();
        host.start(&["--site", &host.name, "--join", token.trim(), "--zone", zone])
            .0
    };
    let (second, _third) = (join(&hosts[1], "y"), join(&hosts[2], ""));
    world.ok(&["region", "create", "orders", "--size", "2MiB"]);
    world.ok_with_input(&["save", "orders"], b"kept");
    let when_ok = || String::from_utf8(world.ok(&["status", "--wait", "60s"])).unwrap();
    assert!(when_ok().contains(&format!("the zone of {} is not known", hosts[2].ip())));

    let admin = |host: &Host| format!("{}:{}", host.ip(), host.address.port() + 2);
    world.fails(
        &["unit", "add", &admin(&hosts[1]), "--zone", "x"],
        USAGE,
        "started with --zone y",
    );
    world.ok(&["unit", "add", &admin(&hosts[2]), "--zone", "x"]);
    assert!(when_ok().contains("NOTE        region orders: most members are in zone x"));

    let _fourth = join(&hosts[3], "z");
    let status = world.run(&["status"]).text();
    assert!(
        status.contains("ONE ZONE    region orders: ") && status.contains("`outlive region move orders`"),
        "{status}"
    );
    world.ok(&["region", "move", "orders"]);
    let status = when_ok();
    assert!(
        !status.contains("most members") && status.contains("zone x has 2 of the 4 units"),
        "{status}"
    );

    second.kill();
    let _second = hosts[1].start(&[]);
    when_ok();
    assert_eq!(zones(world), "xyxz");
    assert_eq!(world.ok(&["load", "orders"]), b"kept");
}

#[test]
fn a_mirror_changes_places_with_the_witness_although_the_command_and_the_manager_end() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "2MiB", "--copies=2"]);
    world.ok_with_input(&["save", "orders"], b"kept");
    let (mirrors, witness) = (site.hosts_of("orders", false), site.host_of("orders", true));
    let (from, to) = (site.address(mirrors[0]), site.address(witness));
    let command = ["region", "move", "orders", "--from", &from, "--to", &to];
    world.fails(
        &[&command[..], &["--wait", "0s"]].concat(),
        UNREACHABLE,
        "the move goes on",
    );
    assert!(
        site.status()
            .contains("MOVING      region orders: a member is moving")
    );
    manager.kill();
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");

    let (mut writer, mut lines) = site.writer();
    eventually(|| {
        writeln!(lines, "more").unwrap();
        let receipt = writer.json_line();
        assert!(receipt["copies"].as_u64() >= Some(2), "{receipt}");
        world.json(&["region", "show", "orders"])[0]["moving"].is_null()
    });
    drop(lines);
    assert_eq!(writer.wait(), 0);
    assert!(world.ok(&command).starts_with(b"nothing to move"));
    assert_eq!(site.hosts_of("orders", true), [mirrors[0]]);
    units.remove(mirrors[1]).kill();
    assert_eq!(world.ok(&["load", "orders", "--retry-for", "60s"]), b"kept");
}

#[test]
fn a_shrink_waits_for_a_move_and_keeps_its_result() {
    let site = Site::new(3);
    let _running = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "4MiB", "--copies=2"]);
    let (mirrors, witness) = (site.hosts_of("orders", false), site.host_of("orders", true));
    let (from, to) = (site.address(mirrors[0]), site.address(witness));
    let (mut writer, mut lines) = site.writer();
    writeln!(lines, "kept").unwrap();
    writer.json_line();
    // Only the owner can carry the move out.
    writer.stop();
    let command = [
        "region", "move", "orders", "--from", &from, "--to", &to, "--wait", "0s",
    ];
    world.fails(&command, UNREACHABLE, "the move goes on");
    let shrink = ["region", "resize", "orders", "--size", "2MiB", "--take-over"];
    world.fails(&shrink, USAGE, "is being moved");
    writer.signal(rustix::process::Signal::CONT);
    drop(lines);
    writer.wait();
    eventually(|| world.json(&["region", "show", "orders"])[0]["moving"].is_null());
    world.ok(&shrink);
    assert_eq!(site.hosts_of("orders", true), [mirrors[0]]);
    assert_eq!(world.ok(&["load", "orders", "--all"]), b"kept");
}

/// Starts a unit whose clients reach it through a slow relay.
fn far_unit(site: &Site, host: usize) -> Process {
    let relay = TcpListener::bind(vacant(9)).unwrap();
    let mut command = site.unit_command(host, &site.trust_of(host));
    command.arg(format!("--advertise-data={}", relay.local_addr().unwrap()));
    let unit = Process::start(command);
    let data = unit.json_line()["data"].as_str().unwrap().to_owned();
    thread::spawn(move || {
        for client in relay.incoming().flatten() {
            let Ok(unit) = TcpStream::connect(&data) else {
                return;
            };
            for (from, to) in [(&client, &unit), (&unit, &client)] {
                let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                thread::spawn(move || (pass_on(&from, &to), to.shutdown(Shutdown::Both)));
            }
        }
    });
    unit
}

fn pass_on(mut from: &TcpStream, mut to: &TcpStream) -> std::io::Result<()> {
    to.set_nodelay(true)?;
    let mut bytes = vec![0; 1 << 20];
    while let len @ 1.. = from.read(&mut bytes)? {
        thread::sleep(FAR);
        to.write_all(&bytes[..len])?;
    }
    Ok(())
}

#[test]
fn a_reader_prefers_the_near_mirror_and_returns_to_it_after_its_resync() {
    let site = Site::new(3);
    let manager = site.manager();
    let (near, _far, _witness) = (site.unit(0), far_unit(&site, 1), far_unit(&site, 2));
    assert_eq!(manager.json_line()["event"], "ready");
    site.world.ok(&["unit", "add", &site.address(2), "--witness"]);
    site.world
        .ok(&["region", "create", "orders", "--size", "2MiB", "--copies", "2"]);
    let session = Session::connect(&Context::load(&site.world.path("context.json")).unwrap()).unwrap();
    let primary = session.primary("orders", &OpenOptions::default()).unwrap();
    let state = vec![7; 400 << 10];
    primary.save(state.clone()).unwrap().wait().unwrap();
    let mut reader = session.backup("orders").unwrap();
    let mut reads_from = |host| {
        let bytes_read = || {
            let mut units = session.status().unwrap().units.into_iter();
            units
                .find(|unit| unit.address == site.address(host))
                .unwrap()
                .bytes_read
        };
        let before = bytes_read();
        assert_eq!(reader.read_all().unwrap().snapshot.unwrap().bytes, state);
        bytes_read().saturating_sub(before) >= state.len() as u64
    };
    site.await_whole("orders");
    eventually(|| reads_from(0) && !reads_from(1));
    near.kill();
    primary.append(b"missed").unwrap().wait().unwrap();
    eventually(|| reads_from(1));
    let _near = site.unit(0);
    eventually(|| !reads_from(1) && reads_from(0) && site.is_whole("orders"));
}
