//! With a service manager: the server notifies it when it is ready and when it ends
//! (NOTIFY_SOCKET), and needs no root.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::support::{Process, World};

/// The service manager's notification socket.
struct Manager {
    socket: UnixDatagram,
}

impl Manager {
    fn at(world: &World) -> Self {
        let socket = UnixDatagram::bind(world.path("notify")).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Self { socket }
    }

    fn message(&self) -> String {
        let mut bytes = [0; 4096];
        let len = self.socket.recv(&mut bytes).expect("told in time");
        String::from_utf8(bytes[..len].to_vec()).unwrap()
    }
}

#[test]
fn serve_tells_when_it_is_ready_and_when_it_stops() {
    let world = World::in_memory();
    let manager = Manager::at(&world);
    let arguments = "serve --json --media memory:size=16MiB --control 127.0.0.1:0 --data 127.0.0.1:0";
    let mut command = world.command(arguments.split(' '));
    command.env("NOTIFY_SOCKET", world.path("notify"));
    let mut serve = Process::start(command);
    let told = manager.message();
    assert!(told.lines().any(|line| line == "READY=1"), "{told}");
    // The server is really ready: this command does not retry.
    world.ok(&["status", "--retry-for", "0s"]);
    assert_eq!(serve.json_line()["event"], "ready");

    serve.signal(rustix::process::Signal::TERM);
    let told = manager.message();
    assert!(told.lines().any(|line| line == "STOPPING=1"), "{told}");
    assert_eq!(serve.wait(), 0);
}

#[test]
fn a_pairs_member_tells_when_it_listens_and_what_it_does() {
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    let manager = Manager::at(&world);
    let await_told = |wanted: &str| loop {
        let told = manager.message();
        if told.lines().any(|line| line.contains(wanted)) {
            return;
        }
    };
    let mut command = world.member("32MiB");
    command.env("NOTIFY_SOCKET", world.path("notify"));
    let mut member = Process::start(command);
    await_told("READY=1");
    await_told("STATUS=pair cache: primary");
    member.signal(rustix::process::Signal::TERM);
    await_told("STOPPING=1");
    assert_eq!(member.wait(), 0);
}

#[test]
fn a_missing_or_unread_notify_socket_is_no_failure() {
    let world = World::in_memory();
    let arguments = "serve --json --media memory:size=16MiB --control 127.0.0.1:0 --data 127.0.0.1:0";
    let mut command = world.command(arguments.split(' '));
    command.env("NOTIFY_SOCKET", world.path("nobody"));
    let mut serve = Process::start(command);
    assert_eq!(serve.json_line()["event"], "ready");
    serve.signal(rustix::process::Signal::TERM);
    assert_eq!(serve.wait(), 0);
}

#[test]
fn nothing_of_it_needs_root() {
    let world = World::new();
    let trust = world.path("trust");
    let media = format!("file:{},size=16MiB", world.medium().display());
    let run = Unprivileged::in_the_place_of(&world);
    let trust = trust.to_str().unwrap();
    let any = "127.0.0.1:0";
    let unit = run.start(&[
        "unit", "--json", "--media", &media, "--admin", any, "--data", any, "--trust", trust,
    ]);
    let admin = unit.json_line()["admin"].as_str().unwrap().to_owned();
    let manager = run.start(&[
        "manager",
        "--json",
        "--unit",
        &admin,
        "--control",
        any,
        "--trust",
        trust,
    ]);
    assert_eq!(manager.json_line()["event"], "ready");
    world.ok(&["region", "create", "orders", "--size", "1MiB"]);
    world.ok_with_input(&["save", "orders"], b"saved");
    for process in [&unit, &manager] {
        let status = fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
        let field = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name));
            line.unwrap().split_whitespace().nth(1).unwrap().to_owned()
        };
        assert_ne!(field("Uid:"), "0");
        assert_eq!(field("CapEff:"), "0000000000000000");
    }
    for mut process in [manager, unit] {
        process.signal(rustix::process::Signal::TERM);
        assert_eq!(process.wait(), 0);
    }
}

/// Runs `outlive` as the user nobody if the tests themselves run as root.
struct Unprivileged<'a> {
    world: &'a World,
    program: PathBuf,
    account: Option<u32>,
}

impl<'a> Unprivileged<'a> {
    const NOBODY: u32 = 65534;

    fn in_the_place_of(world: &'a World) -> Self {
        let program = PathBuf::from(env!("CARGO_BIN_EXE_outlive"));
        if !rustix::process::geteuid().is_root() {
            return Self {
                world,
                program,
                account: None,
            };
        }
        // Other users may have no access to the build folder.
        let reachable = world.path("outlive");
        fs::copy(program, &reachable).unwrap();
        let folder = reachable.parent().unwrap();
        std::os::unix::fs::chown(folder, Some(Self::NOBODY), Some(Self::NOBODY)).unwrap();
        Self {
            world,
            program: reachable,
            account: Some(Self::NOBODY),
        }
    }

    fn start(&self, arguments: &[&str]) -> Process {
        let mut command = self.world.on(Command::new(&self.program), arguments);
        if let Some(account) = self.account {
            command.uid(account).gid(account);
        }
        Process::start(command)
    }
}
