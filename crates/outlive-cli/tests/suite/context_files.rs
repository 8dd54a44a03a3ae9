//! The context file, through which clients on the same machine find their server.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::{Process, World, ends_well, serving};

/// Timeout; nothing in these tests takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < PATIENCE, "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// `outlive` without a named context file, as in a login session, or as started by `cron`, which
/// has no runtime folder.
fn unnamed(world: &World, arguments: &[&str], in_session: bool) -> Command {
    let mut command = world.command(arguments);
    command.env_remove("OUTLIVE_CONTEXT");
    command.env("HOME", world.path("home"));
    match in_session {
        true => command.env("XDG_RUNTIME_DIR", world.path("run")),
        false => command.env_remove("XDG_RUNTIME_DIR"),
    };
    command
}

fn start(command: Command) -> Process {
    let server = Process::start(command);
    assert_eq!(server.json_line()["event"], "ready");
    server
}

const MEMORY: [&str; 8] = [
    "serve",
    "--json",
    "--media",
    "memory:size=64MiB",
    "--control",
    "127.0.0.1:0",
    "--data",
    "127.0.0.1:0",
];

#[test]
fn a_second_server_leaves_the_first_ones_context_alone() {
    let world = World::in_memory();
    let first = world.serve();
    let context = world.path("context.json");
    let before = text(&context);
    let medium = world.path("second.media");
    let media = format!("file:{},size=64MiB", medium.display());
    let said = world.fails(&serving(&media), 1, "--context FILE");
    assert!(said.contains(first.ready["control"].as_str().unwrap()), "{said}");
    assert_eq!(text(&context), before);
    assert!(!medium.exists(), "refused before anything was made");

    let other = world.path("other.json");
    let with_its_own = [
        &serving(&media)[..],
        &["--json", "--context", other.to_str().unwrap()],
    ]
    .concat();
    let second = start(world.command(&with_its_own));
    assert_eq!(text(&context), before);
    second.kill();
    // The file of a server that has ended may be replaced: no client uses it any more.
    first.kill();
    let second = start(world.command([&serving(&media)[..], &["--json"]].concat()));
    assert_ne!(text(&context), before);
    world.ok(&["status"]);
    second.kill();
}

#[test]
fn a_server_that_stands_still_keeps_its_context_file() {
    let world = World::in_memory();
    let first = world.serve();
    first.process.stop();
    world.fails(&serving("memory:size=64MiB"), 1, "--context FILE");
    first.process.signal(rustix::process::Signal::CONT);
    world.ok(&["status"]);
}

#[test]
fn a_replaced_context_of_another_identity_is_kept_beside() {
    let world = World::in_memory();
    let server = world.serve();
    let context = world.path("context.json");
    let alice = world.path("alice.json");
    world.ok(&["access", "issue", "alice", "--output", alice.to_str().unwrap()]);
    server.stop();
    fs::rename(&alice, &context).unwrap();
    let hers = text(&context);
    let _server = world.serve();
    assert_eq!(text(&world.path("context.json.before")), hers);
    assert_ne!(text(&context), hers);
}

#[test]
fn sessions_and_cron_find_the_same_server_whichever_started_it() {
    for of_session in [true, false] {
        let world = World::in_memory();
        let find = |in_session| {
            let status = ["access", "whoami", "--retry-for", "0s"];
            ends_well(&mut unnamed(&world, &status, in_session), &[0]);
        };
        let server = start(unnamed(&world, &MEMORY, of_session));
        find(true);
        find(false);
        server.kill();
        // The same after a restart in the other environment.
        let server = start(unnamed(&world, &MEMORY, !of_session));
        find(true);
        find(false);
        // A second server is refused in both environments.
        for in_session in [true, false] {
            let outcome = ends_well(&mut unnamed(&world, &MEMORY, in_session), &[1]);
            assert!(outcome.stderr.contains("--context FILE"), "{}", outcome.stderr);
        }
        server.kill();
    }
}

#[test]
fn a_context_file_that_vanishes_is_written_again() {
    let world = World::in_memory();
    let _server = world.serve();
    let context = world.path("context.json");
    let before = text(&context);
    fs::remove_file(&context).unwrap();
    eventually("the file is there again", || context.exists());
    assert_eq!(text(&context), before);
    world.ok(&["status"]);

    // A logout removes the session's folder, so the link in the home folder points nowhere.
    let (run, gone) = (world.path("run"), world.path("gone"));
    fs::create_dir(world.path("of_session")).unwrap();
    std::os::unix::fs::symlink(world.path("of_session"), &run).unwrap();
    let server = start(unnamed(&world, &MEMORY, true));
    fs::write(&gone, b"no folder").unwrap();
    fs::rename(&gone, &run).unwrap();
    let status = ["access", "whoami", "--retry-for", "0s"];
    eventually("it is found at home", || {
        unnamed(&world, &status, false).status().unwrap().success()
    });
    server.kill();
}

#[test]
fn an_empty_variable_counts_as_none() {
    let world = World::in_memory();
    let _server = start(unnamed(&world, &MEMORY, false));
    let status = ["access", "whoami", "--retry-for", "0s"];
    let mut command = unnamed(&world, &status, false);
    for name in ["OUTLIVE_CONTEXT", "OUTLIVE_RDMA", "XDG_RUNTIME_DIR", "RUST_LOG"] {
        command.env(name, "");
    }
    ends_well(&mut command, &[0]);
}

#[test]
fn a_context_file_from_another_editor_is_understood() {
    let world = World::in_memory();
    let _server = world.serve();
    let lines = text(&world.path("context.json")).replace('\n', "\r\n");
    let path = world.path("edited.json");
    for bytes in [
        format!("\u{feff}{lines}").into_bytes(),
        lines.replace("\\n", "\\r\\n").into_bytes(),
    ] {
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        world.ok(&["access", "whoami", "--context", path.to_str().unwrap()]);
    }
}

#[test]
fn without_its_context_file_a_client_is_told_of_the_server_that_runs() {
    let world = World::in_memory();
    let _server = world.serve();
    let missing = world.path("missing.json");
    let said = world.fails(
        &["status", "--context", missing.to_str().unwrap()],
        9,
        "there is no such file",
    );
    assert!(said.contains("to use the server that runs here"), "{said}");
    assert!(said.contains("a server of your own writes this file"), "{said}");
    assert!(!said.contains("start `outlive serve`"), "{said}");
}

#[test]
fn a_host_name_is_an_address_to_listen_at() {
    let world = World::in_memory();
    let by_name = MEMORY.map(|word| {
        if word == "127.0.0.1:0" {
            "localhost:0"
        } else {
            word
        }
    });
    let server = start(world.command(by_name));
    world.ok(&["status"]);
    server.kill();
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return println!("SKIPPED: no IPv6 here");
    }
    let by_ipv6 = MEMORY.map(|word| if word == "127.0.0.1:0" { "[::1]:0" } else { word });
    let _server = start(world.command(by_ipv6));
    world.ok(&["region", "create", "orders", "--size", "1MiB"]);
    world.ok_with_input(&["save", "orders"], b"state");
}
