//! The audit log of a real server (U5).

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::support::{Process, Serve, World, serving};
use serde_json::Value;

/// Timeout; nothing in these tests takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

fn log_of(serve: &Serve) -> PathBuf {
    Path::new(serve.ready["trust"].as_str().unwrap()).join("audit.jsonl")
}

fn lines(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Waits for a line for which `is` returns true.
fn await_line(path: &Path, is: impl Fn(&Value) -> bool) -> Value {
    let since = Instant::now();
    while since.elapsed() < PATIENCE {
        if let Some(line) = lines(path).into_iter().find(|line| is(line)) {
            return line;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    panic!("no such line in {:#?}", lines(path));
}

#[test]
fn one_file_for_its_owner_has_what_was_done_and_no_secret() {
    let world = World::new();
    let serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "8MiB"]);
    world.ok_with_input(&["save", "orders"], b"payload of a tenant");
    let log = log_of(&serve);
    let attached = await_line(&log, |line| line["act"] == "attach");
    assert_eq!(attached["outcome"], "done");
    let written = await_line(&log, |line| {
        line["act"] == "connect" && line["identity"] == "administrator"
    });
    assert_eq!(
        (&written["right"], &written["outcome"]),
        (&"write".into(), &"done".into())
    );
    let ended = await_line(&log, |line| {
        line["act"] == "disconnect" && line["connection"] == written["connection"]
    });
    assert_eq!(ended["region"], written["region"]);
    assert_eq!(fs::metadata(&log).unwrap().mode() & 0o777, 0o600);
    let text = fs::read_to_string(&log).unwrap();
    for secret in ["PRIVATE KEY", "CERTIFICATE", "payload of a tenant"] {
        assert!(!text.contains(secret), "{secret}");
    }
}

/// Once a region was replaced, its name belongs to another region, whose standby tickets a late
/// `close` could void.
#[test]
fn the_owner_of_a_replaced_region_does_not_close_it() {
    let world = World::new();
    let serve = world.serve();
    for region in ["orders", "restored"] {
        world.create_small(region);
        world.ok_with_input(&["save", region], region.as_bytes());
    }
    let log = log_of(&serve);
    let closed = || lines(&log).iter().filter(|line| line["act"] == "close").count();
    assert_eq!(closed(), 2, "one for each save");
    world.ok(&["region", "rename", "restored", "orders", "--replace", "--yes"]);
    world.create_small("later");
    await_line(&log, |line| line["region"] == "later");
    assert_eq!(closed(), 2, "{:#?}", lines(&log));
}

#[test]
fn a_refused_client_is_logged() {
    let world = World::new();
    let serve = world.serve();
    let control = serve.ready["control"].as_str().unwrap();
    let mut stranger = TcpStream::connect(control).unwrap();
    stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let from = stranger.local_addr().unwrap().to_string();
    let refused = await_line(&log_of(&serve), |line| line["source"] == from.as_str());
    assert_eq!(
        (&refused["act"], &refused["outcome"]),
        (&"connect".into(), &"refused".into())
    );
}

#[test]
fn it_goes_elsewhere_or_nowhere_when_asked_and_on_after_a_rotation() {
    let world = World::in_memory();
    let path = world.path("elsewhere.jsonl");
    let start = |to: &str| {
        let arguments = [
            "serve",
            "--json",
            "--media",
            "memory:size=16MiB",
            "--control",
            "127.0.0.1:0",
            "--data",
            "127.0.0.1:0",
            "--audit-log",
            to,
        ];
        let process = Process::start(world.command(arguments));
        let ready = process.json_line();
        Serve { process, ready }
    };
    let serve = start(path.to_str().unwrap());
    await_line(&path, |line| line["act"] == "attach");
    // Rename and signal, as logrotate does.
    fs::rename(&path, world.path("old.jsonl")).unwrap();
    serve.process.signal(rustix::process::Signal::HUP);
    let since = Instant::now();
    while !path.exists() {
        assert!(since.elapsed() < PATIENCE, "not reopened");
        std::thread::sleep(Duration::from_millis(5));
    }
    world.ok(&["region", "create", "raw", "--size", "1MiB", "--raw"]);
    assert!(!log_of(&serve).exists());
    serve.stop();

    let serve = start("off");
    assert!(!log_of(&serve).exists());
    serve.stop();
    let missing = world.path("missing/audit.jsonl");
    let arguments = [
        "serve",
        "--media",
        "memory:size=16MiB",
        "--control",
        "127.0.0.1:0",
        "--audit-log",
        missing.to_str().unwrap(),
    ];
    world.fails(&arguments, 1, "--audit-log");
}

#[test]
fn an_administrative_act_is_confirmed_only_when_its_line_is_flushed() {
    let strace = std::process::Command::new("strace").arg("true").output();
    if !strace.is_ok_and(|it| it.status.success()) {
        return eprintln!("SKIPPED: it needs strace");
    }
    let world = World::new();
    let log = world.path("audit.jsonl");
    let log = log.to_str().unwrap();
    // With `-D`, the server itself is the child that the test ends.
    let failing = ["-Df", "-o/dev/null", "-P", log, "--inject=fdatasync:error=EIO"];
    let line = [&serving("memory:size=16MiB")[..], &["--audit-log", log]].concat();
    let server = Process::start(world.wrapped("strace", &failing, &line));
    server.line();
    let created = world.run(&["region", "create", "orders", "--size", "1MiB"]);
    assert!(
        created.code != 0 && created.stderr.contains("was done, but may be missing"),
        "{created:?}"
    );
    // An owner waits for no flush of the log.
    world.ok_with_input(&["save", "orders"], b"state");
}
