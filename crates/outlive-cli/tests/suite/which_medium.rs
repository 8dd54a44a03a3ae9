//! A server whose medium is missing does not start with an empty one unless it is told to.

use std::fs;
use std::path::Path;

use crate::support::{Process, World, serving};

const MEDIA_FAILED: i32 = 12;

/// The option value for a medium of 64 MiB at this path.
fn medium_at(path: &Path) -> String {
    format!("file:{},size=64MiB", path.display())
}

/// Starts a server, saves `text` to it, and stops it.
fn serve_once(world: &World, arguments: &[&str], text: &[u8]) {
    let server = start(world, arguments);
    world.ok(&["region", "create", "orders", "--size", "1MiB"]);
    world.ok_with_input(&["save", "orders"], text);
    stop(server);
}

fn start(world: &World, arguments: &[&str]) -> Process {
    let server = Process::start(world.command(arguments.iter().chain(&["--json"])));
    assert_eq!(server.json_line()["event"], "ready");
    server
}

fn stop(mut server: Process) {
    server.signal(rustix::process::Signal::TERM);
    assert_eq!(server.wait(), 0);
}

#[test]
fn a_medium_that_vanished_with_its_folder_is_not_replaced_by_an_empty_one() {
    let world = World::new();
    let (folder, unmounted) = (world.path("lib"), world.path("unmounted"));
    let media = medium_at(&folder.join("unit.media"));
    serve_once(&world, &serving(&media), b"state");
    fs::rename(&folder, &unmounted).unwrap();
    fs::create_dir(&folder).unwrap();

    let said = world.fails(&serving(&media), MEDIA_FAILED, "there is no medium at");
    assert!(said.contains("--new-medium"), "it says what to do: {said}");
    assert!(said.contains("mount its file system"), "{said}");
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0, "nothing was made");
    fs::remove_dir(&folder).unwrap();
    world.fails(&serving(&media), MEDIA_FAILED, "there is no medium at");
    assert!(!folder.exists(), "not even its folder");

    fs::rename(&unmounted, &folder).unwrap();
    let server = start(&world, &serving(&media));
    assert_eq!(world.ok(&["load", "orders"]), b"state");
    stop(server);
}

#[test]
fn an_empty_medium_is_made_where_the_operator_says_so() {
    let world = World::new();
    let media = medium_at(&world.medium());
    serve_once(&world, &serving(&media), b"state");
    // An empty file does not count as a medium.
    fs::write(world.medium(), b"").unwrap();
    world.fails(&serving(&media), MEDIA_FAILED, "there is no medium at");
    fs::remove_file(world.medium()).unwrap();

    let told = [&serving(&media)[..], &["--new-medium"]].concat();
    let server = start(&world, &told);
    assert_eq!(world.json(&["region", "ls"]), [serde_json::json!([])]);
    stop(server);
    // The option may stay on the command line, but is no longer needed.
    serve_once(&world, &told, b"new state");
    let server = start(&world, &serving(&media));
    assert_eq!(world.ok(&["load", "orders"]), b"new state");
    stop(server);

    // Removing the records that the message names has the same effect.
    fs::remove_file(world.medium()).unwrap();
    let said = world.fails(&serving(&media), MEDIA_FAILED, "or remove ");
    let (_, records) = said.trim().rsplit_once("or remove ").unwrap();
    let (records, _advice) = records.split_once(". If ").unwrap();
    for record in records.split(" and ") {
        fs::remove_file(record).unwrap();
    }
    stop(start(&world, &serving(&media)));
}

#[test]
fn deleting_everything_gives_a_fresh_start() {
    let world = World::new();
    let media = medium_at(&world.medium());
    serve_once(&world, &serving(&media), b"state");
    fs::remove_file(world.medium()).unwrap();
    fs::remove_dir_all(world.trust()).unwrap();
    fs::remove_file(world.path("context.json")).unwrap();
    stop(start(&world, &serving(&media)));
}

#[test]
fn a_medium_may_move_and_one_at_a_new_path_is_not_made_in_its_place() {
    let world = World::new();
    let trust = world.path("trust");
    let trust = ["--trust", trust.to_str().unwrap()];
    let (old, new) = (world.path("old.media"), world.path("new.media"));
    let (at_old, at_new) = (medium_at(&old), medium_at(&new));
    let (at_old, at_new) = (
        [&serving(&at_old)[..], &trust].concat(),
        [&serving(&at_new)[..], &trust].concat(),
    );
    serve_once(&world, &at_old, b"state");
    let said = world.fails(&at_new, MEDIA_FAILED, "there is no medium at");
    assert!(
        said.contains(old.to_str().unwrap()),
        "it names the one that it served: {said}"
    );

    fs::rename(&old, &new).unwrap();
    let server = start(&world, &at_new);
    assert_eq!(world.ok(&["load", "orders"]), b"state");
    stop(server);
    let said = world.fails(&at_old, MEDIA_FAILED, "there is no medium at");
    assert!(said.contains(new.to_str().unwrap()), "{said}");
}

#[test]
fn another_medium_beside_it_is_a_first_start() {
    let world = World::new();
    let (one, other) = (medium_at(&world.path("one")), medium_at(&world.path("other")));
    serve_once(&world, &serving(&one), b"state");
    serve_once(&world, &serving(&other), b"other state");
    stop(start(&world, &serving(&one)));
}

#[test]
fn memory_begins_empty_each_time() {
    let world = World::in_memory();
    serve_once(&world, &serving("memory:size=64MiB"), b"state");
    serve_once(&world, &serving("memory:size=64MiB"), b"state");
}

#[test]
fn a_unit_of_its_own_remembers_its_medium_too() {
    let world = World::new();
    let media = medium_at(&world.medium());
    let trust = world.path("trust");
    let any = "127.0.0.1:0";
    let arguments = [
        "unit",
        "--media",
        &media,
        "--data",
        any,
        "--admin",
        any,
        "--trust",
        trust.to_str().unwrap(),
    ];
    // Killed: its records are already written.
    start(&world, &arguments).kill();
    let moved = world.path("moved");
    fs::rename(world.medium(), &moved).unwrap();
    let said = world.fails(&arguments, MEDIA_FAILED, "there is no medium at");
    assert!(said.contains("--new-medium"), "{said}");
    fs::rename(&moved, world.medium()).unwrap();
    stop(start(&world, &arguments));
    fs::remove_file(world.medium()).unwrap();
    stop(start(&world, &[&arguments[..], &["--new-medium"]].concat()));
}
