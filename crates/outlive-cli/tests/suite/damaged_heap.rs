//! A heap without mirrors whose region is damaged.

use std::time::Duration;

use outlive::{Context, Session};
use outlive_heap::{Heap, Options, Standby};

use crate::support::site::eventually;
use crate::support::{World, find, flip};

const MARK: &[u8] = b"only in the set to be damaged";
const DAMAGED: i32 = 13;

fn open(world: &World, owner: &str) -> Standby {
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let mut options = Options::new(4 << 20);
    (options.owner, options.suspect_after) = (owner.to_owned(), Duration::ZERO);
    Heap::open(&session, "h", &options).unwrap()
}

fn data(heap: &mut Heap) -> &mut [u8] {
    heap.slice("data", 3 << 20).unwrap()
}

fn commit(heap: &mut Heap, first: u8) {
    data(heap)[0] = first;
    heap.commit().unwrap().wait().unwrap();
}

fn reloaded(world: &World) -> u8 {
    data(&mut open(world, "next").own().unwrap())[0]
}

/// Commits 1, 2 and 3. The second commit is a snapshot.
fn written(world: &World) -> Heap {
    let mut heap = open(world, "first").own().unwrap();
    commit(&mut heap, 1);
    data(&mut heap).fill(7);
    data(&mut heap)[8..][..MARK.len()].copy_from_slice(MARK);
    commit(&mut heap, 2);
    commit(&mut heap, 3);
    heap
}

fn damage(world: &World) {
    flip(&world.medium(), find(&world.medium(), MARK));
}

#[test]
fn a_quiet_owner_repairs_it() {
    let world = World::new();
    let _server = world.serve();
    let heap = written(&world);
    damage(&world);
    assert_eq!(world.run(&["scrub", "h"]).code, DAMAGED);
    // The scrub goes on to report the damaged snapshot, which is now an older one.
    eventually(|| world.run(&["load", "h"]).code == 0);
    drop(heap);
    assert_eq!(reloaded(&world), 3);
}

#[test]
fn an_owner_repairs_it_before_it_closes() {
    let world = World::new();
    let _server = world.serve();
    let heap = written(&world);
    damage(&world);
    assert_eq!(world.run(&["scrub", "h"]).code, DAMAGED);
    heap.close().unwrap();
    assert_eq!(reloaded(&world), 3);
}

#[test]
fn after_the_loss_is_accepted_the_heap_goes_on_from_what_is_left() {
    for (has_standby, left) in [(false, 1), (true, 3)] {
        let world = World::new();
        let _server = world.serve();
        let heap = written(&world);
        let standby = has_standby.then(|| open(&world, "standby"));
        heap.close().unwrap();
        damage(&world);
        world.ok(&["takeover", "h", "--accept-loss"]);
        let mut heap = standby.unwrap_or_else(|| open(&world, "late")).own().unwrap();
        assert_eq!(data(&mut heap)[0], left);
        commit(&mut heap, 4);
        drop(heap);
        assert_eq!(reloaded(&world), 4);
    }
}

#[test]
fn a_standby_that_is_ahead_of_an_older_medium_says_that_commits_may_be_lost() {
    let world = World::new();
    let server = world.serve();
    let mut heap = written(&world);
    assert_eq!(heap.doubt(), None);
    let older = std::fs::read(world.medium()).unwrap();
    commit(&mut heap, 4);
    let standby = open(&world, "standby");
    commit(&mut heap, 5);
    let before = server.kill();
    drop(heap);
    std::fs::write(world.medium(), older).unwrap();
    let _server = world.serve_again(&before);
    let mut heap = standby.own().unwrap();
    assert_eq!(data(&mut heap)[0], 4);
    assert!(heap.doubt().unwrap().contains("are lost"));
}

#[test]
fn a_backup_passes_a_damaged_update_that_was_repaired() {
    let world = World::new();
    let _server = world.serve();
    let mut heap = open(&world, "first").own().unwrap();
    let [old, new] = ["old", "new"].map(|it| world.path(it).display().to_string());
    commit(&mut heap, 1);
    world.ok(&["backup", "h", "--to", &old]);
    data(&mut heap)[8..][..MARK.len()].copy_from_slice(MARK);
    (2..5).for_each(|value| commit(&mut heap, value));
    damage(&world);
    assert_eq!(world.run(&["scrub", "h"]).code, DAMAGED);
    heap.close().unwrap();
    for place in [&old, &new] {
        world.ok(&["backup", "h", "--to", place]);
    }
    for place in [&old, &new] {
        world.ok(&["region", "rm", "h", "--yes"]);
        world.ok(&["restore", place]);
        assert_eq!(reloaded(&world), 4);
    }
}
