//! Heaps among the commands, and on mirrors. `outlive-heap` tests their logic.

use std::time::Duration;

use outlive::{Context, Session};
use outlive_heap::{Heap, Options, Standby};
use outlive_server::health::Kind;

use crate::health::{await_ok, await_problem, kinds};
use crate::support::World;
use crate::support::site::{Site, eventually};

/// A change of all of it is too large for an update.
const DATA: usize = 3 << 20;
const NOT_CONFIRMED: i32 = 14;

fn open(world: &World, name: &str, owner: &str) -> Standby {
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let mut options = Options::new(4 << 20);
    (options.owner, options.suspect_after) = (owner.to_owned(), Duration::ZERO);
    Heap::open(&session, name, &options).unwrap()
}

fn fill(heap: &mut Heap, bytes: usize, value: u8) {
    heap.slice("data", DATA).unwrap()[..bytes].fill(value);
    heap.commit().unwrap().wait().unwrap();
}

fn ends(heap: &mut Heap) -> (u8, u8) {
    let data = heap.slice("data", DATA).unwrap();
    (data[0], data[DATA - 1])
}

#[test]
fn commands_show_copy_and_restore_a_heap_but_do_not_ruin_it() {
    let world = World::with_media("64MiB");
    let _server = world.serve();
    let mut heap = open(&world, "h", "a").own().unwrap();
    fill(&mut heap, DATA, 1);
    fill(&mut heap, 10, 2);
    let finder = heap.finder().to_string();
    assert_eq!(world.json(&["doctor"])[0]["heap_finder"], finder);
    assert!(
        world
            .run(&["status"])
            .text()
            .contains(&format!("heap by {finder}"))
    );
    heap.close().unwrap();

    for command in [&["save", "h"][..], &["append", "h"], &["clear", "h", "--yes"]] {
        world.fails_with_input(command, b"other", NOT_CONFIRMED, "heap");
    }
    assert_ne!(
        world.run(&["kv", "--pair", "h", "--listen", "127.0.0.1:0"]).code,
        0
    );
    let place = &world.path("backup").display().to_string();
    world.ok(&["backup", "h", "--to", place]);
    world.ok(&["restore", place, "--as", "restored"]);
    world.ok(&["copy", "h", "copied"]);
    world.ok(&["copy", "h", "copied", "--replace"]);
    for name in ["h", "restored", "copied"] {
        assert_eq!(
            ends(&mut open(&world, name, "b").own().unwrap()),
            (2, 1),
            "{name}"
        );
    }
}

#[test]
fn a_mirrored_heap_survives_the_loss_of_either_mirror() {
    for lost in 0..2 {
        let site = Site::new(3);
        let (mut units, _manager) = site.start();
        let mut heap = open(&site.world, "h", "a").own().unwrap();
        let standby = open(&site.world, "h", "b");
        site.await_whole("h");
        fill(&mut heap, DATA, 1);
        site.await_whole("h");
        units.remove(site.hosts_of("h", false)[lost]).kill();
        drop(heap);

        let mut heap = standby.own().unwrap();
        fill(&mut heap, 10, 2);
        heap.close().unwrap();
        assert_eq!(ends(&mut open(&site.world, "h", "c").own().unwrap()), (2, 1));
    }
}

#[test]
fn a_larger_standby_does_not_wait_for_a_lost_mirror() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let mut heap = open(&site.world, "h", "a").own().unwrap();
    fill(&mut heap, DATA, 1);
    let context = Context::load(&site.world.path("context.json")).unwrap();
    let retry_for = Duration::from_hours(24);
    let patient = Session::connect_with(&context, outlive::connecting::SessionOptions { retry_for }).unwrap();
    let standby = Heap::open(&patient, "h", &Options::new(5 << 20)).unwrap();
    site.await_whole("h");
    units.remove(site.hosts_of("h", false)[1]).kill();
    drop(heap);
    assert_eq!(ends(&mut standby.own().unwrap()), (1, 1));
}

#[test]
fn a_service_is_not_ok_once_it_has_lost_its_standby_or_is_full() {
    let world = World::with_media("32MiB");
    let _server = world.serve();
    let mut heap = open(&world, "h", "notes").own().unwrap();
    await_ok(&world);
    let standby = open(&world, "h", "notes");
    let shown = world.run(&["status", "h"]).text();
    assert!(shown.contains(" backup ") && shown.contains(" of 4"), "{shown}");
    drop(standby);
    await_problem(&world, Kind::NoBackup);

    let standby = open(&world, "h", "notes");
    let standby = std::thread::spawn(|| standby.own().err().unwrap().exit_code());
    await_ok(&world);
    while heap.allocate(100_000, 8).is_ok() {}
    await_problem(&world, Kind::PairFull);
    let check = world.run(&["status", "--check"]);
    assert!(check.code != 0 && check.text().contains("its unit has no more room"));
    heap.rollback().unwrap();
    await_ok(&world);

    world.ok(&["stop", "h"]);
    assert_eq!(standby.join().unwrap(), 19);
    await_ok(&world);
}

#[test]
fn a_heap_without_a_name_misses_its_standby_also_after_a_restart_of_all() {
    let world = World::with_media("32MiB");
    let server = world.serve();
    let heap = open(&world, "h", "").own().unwrap();
    await_ok(&world);
    let standby = open(&world, "h", "");
    eventually(|| world.json(&["region", "show", "h"])[0]["purpose"]["members"] == 2);
    drop(standby);
    await_problem(&world, Kind::NoBackup);
    let server = server.kill();
    drop(heap);
    let _server = world.serve_again(&server);
    let _heap = open(&world, "h", "").own().unwrap();
    await_problem(&world, Kind::NoBackup);
    world.ok(&["stop", "h", "--missing"]);
    await_ok(&world);
}

#[test]
fn a_job_that_has_finished_leaves_no_alarm_also_for_the_next_manager() {
    let world = World::with_media("64MiB");
    let server = world.serve();
    for (name, owner) in [("unnamed", ""), ("named", "solver")] {
        let heap = open(&world, name, owner).own().unwrap();
        let standby = open(&world, name, owner);
        heap.close().unwrap();
        drop(standby.own().unwrap());
    }
    await_ok(&world);
    assert!(kinds(&world).is_empty());
    drop(server);
    let _server = world.serve();
    await_ok(&world);
}

#[test]
fn a_heap_grows_while_a_mirror_is_lost() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let session = Session::connect(&Context::load(&site.world.path("context.json")).unwrap()).unwrap();
    let mut options = Options::new(1 << 20);
    options.owner = "a".to_owned();
    let mut heap = Heap::open(&session, "h", &options).unwrap().own().unwrap();
    heap.slice("first", 600_000).unwrap().fill(1_u8);
    heap.commit().unwrap().wait().unwrap();
    site.await_whole("h");

    units.remove(site.host_of("h", false)).kill();
    heap.slice("second", 600_000).unwrap().fill(2_u8);
    heap.commit().unwrap().wait().unwrap();
    heap.close().unwrap();
    let mut heap = Heap::open(&session, "h", &options).unwrap().own().unwrap();
    assert_eq!(heap.slice::<u8>("second", 600_000).unwrap()[599_999], 2);
}
