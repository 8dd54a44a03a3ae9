//! Each file that a command replaces is synced before it gets its name, and its folder afterwards.

use std::path::Path;
use std::process::Command;

use crate::support::{Process, World, ends_well, serving};

/// Runs the command under `strace`, which writes each thread's calls to a file of its own. With
/// `-D`, the command itself is the child that the test ends.
fn traced(world: &World, arguments: &[&str]) -> Command {
    let calls = world.path("calls").display().to_string();
    let options = [
        "-D",
        "-ff",
        "-y",
        "-s4096",
        "--trace=/^(fsync|rename)",
        "-o",
        &calls,
    ];
    world.wrapped("strace", &options, arguments)
}

/// Checks the calls around each rename, and returns the renames' targets.
fn replaced_durably(calls: &str) -> Vec<&str> {
    let calls = Vec::from_iter(calls.lines());
    let syncs = |calls: &[&str], path: &str| {
        let file = format!("<{path}>)");
        calls
            .iter()
            .any(|it| it.starts_with("fsync(") && it.contains(&file))
    };
    let mut targets = Vec::new();
    for (at, call) in calls
        .iter()
        .enumerate()
        .filter(|(_, it)| it.starts_with("rename"))
    {
        let [_, from, _, to, _] = Vec::from_iter(call.split('"'))[..] else {
            panic!("{call}");
        };
        let folder = Path::new(to).parent().unwrap().to_str().unwrap();
        assert!(syncs(&calls[..at], from), "{to} is not synced");
        // A file in another folder, such as the position of `load`, may depend on this one.
        let is_elsewhere = |it: &&str| it.starts_with("rename") && !it.contains(&format!("\"{folder}/"));
        let end = calls[at..].iter().position(is_elsewhere);
        let after = &calls[at..end.map_or(calls.len(), |end| at + end)];
        assert!(syncs(after, folder), "the folder of {to} is not synced");
        targets.push(to);
    }
    targets
}

#[test]
fn server_member_and_load_sync_their_files_and_folders() {
    if Command::new("strace")
        .arg("true")
        .output()
        .map_or(true, |it| !it.status.success())
    {
        return eprintln!("SKIPPED: it needs strace");
    }
    let world = World::new();
    let path = |name| world.path(name).display().to_string();
    let media = format!("file:{},size=32MiB", path("unit.media"));
    let mut serve = Process::start(traced(&world, &[&serving(&media)[..], &["--json"]].concat()));
    assert_eq!(serve.json_line()["event"], "ready");

    let kv = "kv --json --pair cache --size 8MiB --listen 127.0.0.1:0 --suspect-after 5s";
    let mut member = Process::start(traced(&world, &Vec::from_iter(kv.split(' '))));
    member.await_role("primary");
    world.ok(&["stop", "cache"]);
    member.wait();

    world.create_small("orders");
    world.ok_with_input(&["append", "orders", "--lines"], b"17\n18\n");
    let load = [
        "load",
        "orders",
        "--into",
        &path("export"),
        "--since",
        &path("position"),
    ];
    ends_well(&mut traced(&world, &load), &[0]);
    world.ok(&["stop", "--server"]);
    serve.wait();

    let files = std::fs::read_dir(path("")).unwrap().map(|it| it.unwrap().path());
    let threads = files.filter(|it| it.file_stem().is_some_and(|stem| stem == "calls"));
    let calls = Vec::from_iter(threads.map(|it| std::fs::read_to_string(it).unwrap()));
    let targets = Vec::from_iter(calls.iter().flat_map(|it| replaced_durably(it)));
    for name in [
        "/context.json",
        "/served.json",
        "/cache.json",
        ".update",
        "/position",
    ] {
        assert!(targets.iter().any(|it| it.ends_with(name)), "{name}: {targets:?}");
    }
}
