//! Running out of file descriptors.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::skipped;
use crate::support::{Process, Serve, World, ends_well, serving};

/// A server without free descriptors keeps serving its existing connections, logs the problem once,
/// and does not spin. It accepts new connections as soon as the limit allows.
#[test]
fn a_server_without_descriptors_serves_its_clients_and_later_accepts_new_ones() {
    let world = World::new();
    let log = world.path("server.log");
    let Serve {
        process: server,
        ready,
    } = world.serve_logging(&log);
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    let (mut appending, mut lines) = append_lines(&world);
    writeln!(lines, "before").unwrap();
    await_owner(&world);

    let limit = limit_to_what_is_open(server.id());
    let control = ready["control"].as_str().unwrap();
    let spent = processor_ms(server.id());
    let waiting: Vec<TcpStream> = (0..20).map(|_| TcpStream::connect(control).unwrap()).collect();
    let begun = Instant::now();
    await_line(&log, "cannot accept");
    writeln!(lines, "meanwhile").unwrap();
    await_bytes(&world.medium(), b"meanwhile");
    let refused = ends_well(
        world
            .command(["--retry-for", "500ms", "status"])
            .env("RUST_LOG", "off"),
        &[10],
    );
    assert!(refused.stderr.contains("unreachable"), "{}", refused.stderr);
    let busy = processor_ms(server.id()) - spent;
    let elapsed = u64::try_from(begun.elapsed().as_millis()).unwrap();
    assert!(busy < 100 + elapsed / 2, "{busy} ms of processor in {elapsed} ms");
    let text = fs::read_to_string(&log).unwrap();
    let said = text.lines().filter(|line| line.contains("cannot accept")).count();
    assert!(said <= 3, "it is said once for each listener: {text}");

    drop(waiting);
    prlimit(Pid::from_raw(server.id() as i32), Resource::Nofile, limit).unwrap();
    world.ok(&["status"]);
    drop(lines);
    assert!(
        appending.wait().unwrap().success(),
        "the open connection never noticed"
    );
    assert_eq!(
        world.ok(&["load", "orders", "--updates", "--lines"]),
        b"before\nmeanwhile\n"
    );
}

/// The same holds for a unit, a manager and a pair's member in separate processes.
#[test]
fn every_program_without_descriptors_serves_its_clients_and_later_accepts_new_ones() {
    let world = World::new();
    let media = format!("file:{},size=64MiB", world.medium().display());
    let (trust, any) = (world.path("trust"), "127.0.0.1:0");
    let trust = trust.to_str().unwrap();
    let start = |command, name: &str| {
        let log = world.path(name);
        let process = Process::start_logging(command, &log);
        let ready = process.json_line();
        (process, log, ready)
    };
    let unit = [
        "unit", "--json", "--media", &media, "--admin", any, "--data", any, "--trust", trust,
    ];
    let (unit, unit_log, ready) = start(world.command(unit), "unit.log");
    let (data, admin) = (ready["data"].as_str().unwrap(), ready["admin"].as_str().unwrap());
    let manager = [
        "manager",
        "--json",
        "--unit",
        admin,
        "--control",
        any,
        "--trust",
        trust,
    ];
    let (manager, manager_log, ready) = start(world.command(manager), "manager.log");
    let control = ready["control"].as_str().unwrap();
    let (member, member_log, listening) = start(world.member("16MiB"), "member.log");
    let clients = listening["address"].as_str().unwrap();
    member.await_role("primary");
    let connect = || {
        let client = redis::Client::open(format!("redis://{clients}")).unwrap();
        client.get_connection().unwrap()
    };
    let mut client = connect();
    for (done, (process, log, address)) in [
        (&unit, &unit_log, data),
        (&manager, &manager_log, control),
        (&member, &member_log, clients),
    ]
    .into_iter()
    .enumerate()
    {
        let limit = limit_to_what_is_open(process.id());
        let waiting: Vec<TcpStream> = (0..20).map(|_| TcpStream::connect(address).unwrap()).collect();
        await_line(log, "cannot accept");
        let counted: usize = redis::cmd("INCR").arg("n").query(&mut client).unwrap();
        assert_eq!(counted, done + 1, "existing clients are served");
        drop(waiting);
        prlimit(Pid::from_raw(process.id() as i32), Resource::Nofile, limit).unwrap();
        let found: usize = redis::cmd("GET").arg("n").query(&mut connect()).unwrap();
        assert_eq!(found, counted);
        // This command needs a call to the manager and a data connection to the unit.
        world.ok(&["log", "cache"]);
    }
}

/// If the unit has no descriptor for a primary's data connection, the primary retries as the
/// region's owner, and succeeds.
#[test]
fn a_primary_that_the_unit_cannot_take_yet_is_not_kept_out_by_itself() {
    let world = World::new();
    let log = world.path("server.log");
    let Serve {
        process: server,
        ready,
    } = world.serve_logging(&log);
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    // One descriptor is left: enough for the client's control connection, but not for its data
    // connection.
    let limit = limit_to_what_is_open_and(server.id(), 1);
    let mut opening = world.command(["append", "orders"]);
    let mut opening = opening.stdin(Stdio::piped()).spawn().unwrap();
    opening.stdin.take().unwrap().write_all(b"one").unwrap();
    await_line(&log, "cannot");
    prlimit(Pid::from_raw(server.id() as i32), Resource::Nofile, limit).unwrap();
    let output = opening.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    assert_eq!(world.ok(&["load", "orders", "--updates"]), b"one");
    drop((server, ready));
}

/// With any number of descriptors, a command succeeds or prints one line.
#[test]
fn commands_without_descriptors_say_so() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    world.ok_with_input(&["save", "orders"], b"state");
    for descriptors in [4, 5, 6, 7, 8, 10, 13] {
        let limit = format!("-n {descriptors}");
        let arguments = ["--retry-for", "500ms", "load", "orders"];
        let outcome = ends_well(&mut world.limited(&limit, &arguments), &[0, 1, 9, 10]);
        assert!(outcome.code != 0 || outcome.stdout == b"state");
    }
}

/// With any number of descriptors, a server becomes ready or prints one line. The next server can
/// use its medium.
#[test]
fn servers_without_descriptors_say_so() {
    let world = World::new();
    let media = format!("file:{},size=64MiB", world.medium().display());
    for descriptors in [4, 8, 10, 11, 12, 14, 16, 18, 20] {
        let limit = format!("-n {descriptors}");
        let arguments = serving(&media);
        let mut command = world.limited(&limit, &arguments);
        // A server that becomes ready is then told to end.
        command.args(["--json"]);
        let log = world.path("log");
        command.stderr(fs::File::create(&log).unwrap());
        let mut child = command.spawn().unwrap();
        let ended = await_end_or_ready(&mut child);
        let said = fs::read_to_string(&log).unwrap();
        assert!(!said.contains("panicked"), "{descriptors}: {said}");
        if let Some(code) = ended {
            assert!([1, 9, 12].contains(&code), "{descriptors}: {code} {said}");
            let last = said.lines().last().unwrap_or_default();
            assert!(last.starts_with("{\"error\""), "{descriptors}: {said}");
        }
    }
    world.serve().stop();
}

fn await_end_or_ready(child: &mut Child) -> Option<i32> {
    use std::io::{BufRead, BufReader};
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    if line.is_empty() {
        return Some(child.wait().unwrap().code().expect("no signal ended it"));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    None
}

fn append_lines(world: &World) -> (Child, std::process::ChildStdin) {
    let mut command = world.command(["append", "orders", "--lines"]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    let stdin = child.stdin.take().unwrap();
    (child, stdin)
}

fn await_owner(world: &World) {
    await_bytes(&world.medium(), b"before");
}

pub(crate) fn await_bytes(file: &Path, bytes: &[u8]) {
    await_that(|| {
        let there = fs::read(file).unwrap();
        there.windows(bytes.len()).any(|window| window == bytes)
    });
}

pub(crate) fn await_line(log: &Path, text: &str) {
    await_that(|| fs::read_to_string(log).unwrap().contains(text));
}

fn await_that(mut happened: impl FnMut() -> bool) {
    let begun = Instant::now();
    // Only a look that began after the deadline fails: on a busy machine, one takes that long.
    let mut is_late = false;
    while !happened() {
        assert!(!is_late, "it does not happen");
        is_late = begun.elapsed() >= Duration::from_secs(60);
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns the previous limit.
fn limit_to_what_is_open(process: u32) -> Rlimit {
    limit_to_what_is_open_and(process, 0)
}

/// Allows only `more` further descriptors. Free numbers below the highest open one count, too.
fn limit_to_what_is_open_and(process: u32, more: usize) -> Rlimit {
    let open = fs::read_dir(format!("/proc/{process}/fd")).unwrap();
    let numbers = open.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let numbers: BTreeSet<u64> = numbers.map(|number| number.parse().unwrap()).collect();
    let free = (0..).filter(|number| !numbers.contains(number)).nth(more);
    let limit = Rlimit {
        current: free,
        maximum: getrlimit(Resource::Nofile).maximum,
    };
    prlimit(Pid::from_raw(process as i32), Resource::Nofile, limit).unwrap()
}

/// CPU time that the process's threads have used.
fn processor_ms(process: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{process}/task")).unwrap();
    let spent = threads.map(|thread| {
        // The thread may have ended in the meantime.
        let text = fs::read_to_string(thread.unwrap().path().join("schedstat")).unwrap_or_default();
        text.split_whitespace()
            .next()
            .map_or(0, |ns| ns.parse::<u64>().unwrap())
    });
    spent.sum::<u64>() / 1_000_000
}

/// Starts a member that may open so many files, and returns it with its log.
fn member_with(world: &World, files: u64, max_clients: u64) -> (Process, PathBuf) {
    let kv = [
        "kv",
        "--json",
        "--pair=cache",
        "--size=8MiB",
        "--listen=127.0.0.1:0",
    ];
    let mut command = world.limited(&format!("-n {files}"), &kv);
    command.arg(format!("--max-clients={max_clients}"));
    let log = world.path("member.log");
    (Process::start_logging(command, &log), log)
}

#[test]
fn a_common_limit_that_nearly_suffices_causes_no_warning() {
    const FILES: u64 = 20_000;
    if getrlimit(Resource::Nofile)
        .maximum
        .is_some_and(|most| most < FILES)
    {
        return skipped("a process may not open 20,000 files here");
    }
    let world = World::new();
    let _server = world.serve();
    let (member, log) = member_with(&world, FILES, FILES);
    member.member_address();
    let said = fs::read_to_string(log).unwrap();
    assert!(!said.contains("takes only"), "{said}");
}

#[test]
fn the_clients_of_a_member_leave_it_descriptors_of_its_own() {
    let world = World::new();
    let _server = world.serve();
    let (member, log) = member_with(&world, 256, 200);
    let address = member.member_address();
    await_line(&log, "takes only 128 clients");
    let _taken: Vec<_> = (0..128).map(|_| TcpStream::connect(&address).unwrap()).collect();
    let mut further = TcpStream::connect(&address).unwrap();
    further.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let refusal = std::io::read_to_string(&mut further).unwrap();
    assert!(refusal.contains("max number of clients"), "{refusal}");
}
