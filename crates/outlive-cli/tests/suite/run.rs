//! `outlive run`: an unmodified program survives its host.
//!
//! Two supervisors with a directory each play two hosts. The program is a shell script.

mod address;
mod adoption;
mod damage;
mod data;
mod filling;
mod gate;
mod growth;
mod host_faults;
mod hostname;
mod in_place;
mod life;
mod lockout;
mod mistakes;
mod one_host;
mod other_site;
mod outsiders;
mod private;
mod relay;
mod slowness;
mod supervision;
mod switchover;
mod unused;
mod workdir;

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;

use crate::support::site::eventually;
use crate::support::{Process, Serve, World};

/// Counts in a file of the directory. Tells each number to `acknowledged` only after `sync`.
pub(crate) const COUNTS: &str = r#"
i=0; [ -f "$1/n" ] && i=$(cat "$1/n")
while true; do
    i=$((i+1))
    echo $i > "$1/n.new" && sync "$1/n.new" && mv "$1/n.new" "$1/n" && echo $i > "$2"
done"#;

/// Does nothing, for longer than any test.
const IDLES: &str = "exec sleep 1000";

/// Options for a region that is soon full, with writes that the kernel gathers.
const SMALL_AND_CACHED: [&str; 6] = [
    "--size",
    "16MiB",
    "--max-size",
    "16MiB",
    "--cache",
    "--trust-syncs",
];

/// Whether this machine allows what `outlive run` needs. If not, says so.
pub(crate) fn can_run_programs() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    let namespaces = Command::new("unshare").args(["--mount", "true"]).status();
    let can = is_root && Path::new("/dev/fuse").exists() && namespaces.is_ok_and(|status| status.success());
    if !can {
        eprintln!("SKIPPED: it takes root, /dev/fuse and mount namespaces");
    }
    can
}

/// Runs a test in a network namespace of its own, which has only the loopback interface.
fn in_own_network(test: impl FnOnce(&Hosts) + Send + 'static) {
    let isolated = || {
        if nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_err() || !shell("ip link set lo up") {
            return eprintln!("SKIPPED: it needs `ip` and a network namespace");
        }
        if let Some(hosts) = Hosts::new() {
            test(&hosts);
        }
    };
    thread::spawn(isolated).join().unwrap();
}

/// Whether the script succeeds.
fn shell(script: &str) -> bool {
    Command::new("sh")
        .args(["-c", script])
        .status()
        .is_ok_and(|it| it.success())
}

struct Hosts {
    world: World,
    serve: Serve,
    /// Differs from test to test, since `--enter` knows programs by their names.
    name: String,
}

/// A supervisor, and what it says.
pub(crate) struct Host {
    process: Process,
    log: PathBuf,
    dir: PathBuf,
}

impl Hosts {
    /// `None` where this machine forbids what `outlive run` needs.
    fn new() -> Option<Self> {
        if !can_run_programs() {
            return None;
        }
        let world = World::with_media("160MiB");
        let serve = world.serve();
        let name = format!("counter-{}", serve.process.id());
        Some(Self { world, serve, name })
    }

    /// Starts a supervisor for a directory of its own.
    fn host(&self, name: &str, script: &str) -> Host {
        self.host_with(name, &[], script)
    }

    fn host_with(&self, name: &str, options: &[&str], script: &str) -> Host {
        Host::of(&self.world, name, self.command(name, options, script))
    }

    /// The script gets the directory and the file `acknowledged`, and `$OUT` for files outside.
    fn command(&self, name: &str, options: &[&str], script: &str) -> Command {
        let mut command = self
            .world
            .command(["run", "--json", "--name", &self.name, "--dir"]);
        let (dir, acknowledged) = (self.world.path(name), self.world.path("acknowledged"));
        command
            .arg(&dir)
            .args(options)
            .env("OUT", self.world.path(""))
            .env("HOST", name);
        if dir.exists() && !options.contains(&"--workdir") {
            command.arg("--workdir").arg(&dir);
        }
        if !options.contains(&"--size") {
            command.args(["--size", "64MiB"]);
        }
        command
            .args(["--", "sh", "-c", script, "sh"])
            .args([dir, acknowledged]);
        command
    }

    /// `a` runs the script, and `b` is the standby, as the manager knows.
    fn pair(&self, options: &[&str], script: &str) -> (Host, Host) {
        let first = self.host_with("a", options, script);
        first.await_event("running", 1);
        let second = self.host_with("b", options, script);
        self.await_backups(1);
        (first, second)
    }

    fn await_backups(&self, count: usize) {
        eventually(|| {
            let status = self.world.json(&["status"]).remove(0);
            let members = status["pairs"][0]["members"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            members.iter().filter(|member| member["role"] == "backup").count() == count
        });
    }

    fn status(&self) -> String {
        self.world.run(&["status"]).text()
    }

    /// A file outside the directories; empty if there is none.
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.world.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.world.path(name), text).unwrap();
    }

    /// Hosts report to the manager a moment after they begin. Until then it refuses to move the
    /// program.
    fn switch_over(&self) {
        let deadline = Instant::now() + Duration::from_secs(60);
        let switchover = ["switchover", &self.name];
        while !self.world.command(switchover).status().unwrap().success() {
            assert!(Instant::now() < deadline, "the program cannot be moved");
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Builds a program from C, beside the directories.
    fn compile(&self, name: &str, source: &str) {
        self.write("source.c", source);
        let built = Command::new("cc")
            .args(["-o", name, "source.c"])
            .current_dir(self.world.path(""))
            .status();
        assert!(built.unwrap().success());
    }

    fn acknowledged(&self) -> u64 {
        read_number(&self.world.path("acknowledged"))
    }
}

impl Host {
    /// Starts the script under `outlive run`, with a directory of this name. `command` is given the
    /// arguments of `outlive`. The script gets the directory and the file `acknowledged`.
    pub(crate) fn start(
        world: &World,
        name: &str,
        script: &str,
        acknowledged: &Path,
        command: impl FnOnce(&[&str]) -> Command,
    ) -> Self {
        let dir = world.path(name);
        fs::create_dir_all(&dir).unwrap();
        let text = dir.to_str().unwrap();
        let run = [
            "run", "--json", "--name", "counter", "--size", "64MiB", "--dir", text, "--",
        ];
        let program = ["sh", "-c", script, "sh", text, acknowledged.to_str().unwrap()];
        Self::of(world, name, command(&[&run[..], &program].concat()))
    }

    fn of(world: &World, name: &str, command: Command) -> Self {
        let log = world.path(&format!("{name}.log"));
        Self {
            process: Process::start_logging(command, &log),
            log,
            dir: world.path(name),
        }
    }

    /// The local copy, which has the files while the program does not run here.
    fn files(&self) -> PathBuf {
        self.dir.with_extension("outlive")
    }

    fn said(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn await_words(&self, words: &str) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.said().contains(words) {
            assert!(Instant::now() < deadline, "no {words} in {}", self.said());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Sends SIGTERM, and expects a clean end.
    fn end(mut self) {
        self.process.signal(Signal::TERM);
        assert_eq!(self.process.wait(), 0, "{}", self.said());
    }

    /// Waits until this host has said it so many times.
    pub(crate) fn await_event(&self, event: &str, times: usize) -> Value {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let events = log
                .lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let mut found = events.filter(|value| value["event"] == event);
            if let Some(value) = found.nth(times - 1) {
                return value;
            }
            assert!(Instant::now() < deadline, "no {event} in {log}");
            thread::sleep(Duration::from_millis(5));
        }
    }
}

pub(crate) fn read_number(path: &Path) -> u64 {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.trim().parse().unwrap_or(0)
}

pub(crate) fn await_more(what: impl Fn() -> u64, than: u64) -> u64 {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let now = what();
        if now > than {
            return now;
        }
        assert!(Instant::now() < deadline, "it stays at {now}");
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_mistyped_command_leaves_no_region() {
    let Some(hosts) = Hosts::new() else { return };
    let dir = hosts.world.path("a");
    fs::create_dir(&dir).unwrap();
    for command in ["redis-sever", "./redis-sever"] {
        let arguments = [
            "run",
            "--name",
            "shop",
            "--dir",
            dir.to_str().unwrap(),
            "--",
            command,
        ];
        let refused = hosts.world.command(arguments).output().unwrap();
        let text = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(
            !refused.status.success() && text.contains("was not found"),
            "{text}"
        );
    }
    hosts.world.fails(&["region", "show", "shop"], 3, "shop");
}

#[test]
fn a_directory_that_its_region_cannot_hold_is_refused_until_the_region_grows() {
    let Some(hosts) = Hosts::new() else { return };
    let dir = hosts.world.path("large");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("file"), vec![1; 10 << 20]).unwrap();
    let run = |size: &str, program: [&str; 2]| {
        let arguments = [
            "run",
            "--name",
            "large",
            "--max-size",
            size,
            "--workdir",
            dir.to_str().unwrap(),
            "--dir",
            dir.to_str().unwrap(),
            "--",
        ];
        hosts.world.command(arguments).args(program).output().unwrap()
    };
    let refused = run("16MiB", ["true", ""]);
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && text.contains("larger --max-size"),
        "{text}"
    );
    let finished = run("48MiB", ["test", "file"]);
    assert!(finished.status.success(), "{finished:?}");

    hosts.world.ok(&["copy", "large", "twin"]);
    hosts.world.ok(&["scrub", "twin"]);
    // Its files are not among its sets, so commands that move only these refuse it.
    for refused in [
        &["copy", "large", "copy", "--follow"][..],
        &["load", "large"],
        &["save", "large", "--allow-empty"],
        &["append", "large"],
        &["clear", "large", "--yes"],
        &["region", "resize", "large", "--slots", "3"],
    ] {
        let refused = hosts.world.command(refused).output().unwrap();
        let text = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(
            !refused.status.success() && text.contains("files of a directory"),
            "{text}"
        );
    }
}

#[test]
fn a_killed_host_is_followed_with_everything_that_was_synced() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", COUNTS);
    first.await_event("running", 1);
    let mut second = hosts.host("b", COUNTS);
    second.await_event("standing_by", 1);
    let mut third = first;
    for round in 1..=3 {
        await_more(|| hosts.acknowledged(), 20 * round);
        third.process.kill();
        let acknowledged = hosts.acknowledged();
        second.await_event("taken_over", 1);
        second.await_event("running", 1);
        let found = await_more(|| hosts.acknowledged(), acknowledged);
        assert!(found > acknowledged, "{found} after {acknowledged}");
        // The dead one comes back, as a standby.
        let name = third.dir.file_name().unwrap().to_str().unwrap().to_owned();
        let back = hosts.host(&name, COUNTS);
        back.await_event("standing_by", 1);
        third = std::mem::replace(&mut second, back);
    }
}

#[test]
fn an_operator_moves_the_program_and_looks_into_its_directory() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", COUNTS);
    first.await_event("running", 1);
    let second = hosts.host("b", COUNTS);
    second.await_event("standing_by", 1);
    let before = await_more(|| hosts.acknowledged(), 10);
    hosts.switch_over();
    second.await_event("running", 1);
    first.await_event("standing_by", 1);
    await_more(|| hosts.acknowledged(), before);
    let inside = second.dir.join("n");
    let inside = [
        "run",
        "--name",
        &hosts.name,
        "--enter",
        "--",
        "cat",
        inside.to_str().unwrap(),
    ];
    let seen = String::from_utf8(hosts.world.ok(&inside)).unwrap();
    assert!(seen.trim().parse::<u64>().unwrap() >= before, "{seen}");

    // SIGTERM ends this host, and the other one goes on.
    let before = hosts.acknowledged();
    second.end();
    first.await_event("running", 2);
    await_more(|| hosts.acknowledged(), before);
}

#[test]
fn a_program_that_has_succeeded_ends_on_both_hosts() {
    let Some(hosts) = Hosts::new() else { return };
    let script = "while [ ! -f \"$2\" ]; do sleep 0.01; done; echo done > \"$1/result\"";
    let mut first = hosts.host("a", script);
    first.await_event("running", 1);
    let mut second = hosts.host("b", script);
    second.await_event("standing_by", 1);
    fs::write(hosts.world.path("acknowledged"), "1").unwrap();
    assert_eq!((first.process.wait(), second.process.wait()), (0, 0));
    assert_eq!(
        [hosts.read("a/result"), hosts.read("b.outlive/result")],
        ["done\n"; 2]
    );
    hosts.world.ok(&["status", "--check"]);
}

#[test]
fn the_service_manager_is_told_each_status_once() {
    let Some(hosts) = Hosts::new() else { return };
    let world = &hosts.world;
    let manager = UnixDatagram::bind(world.path("notify")).unwrap();
    let dir = world.path("a");
    fs::create_dir(&dir).unwrap();
    let run = ["run", "--name", "quick", "--size", "64MiB", "--dir"];
    let program = [dir.to_str().unwrap(), "--", "true"];
    let mut command = world.command(run.into_iter().chain(program));
    command.env("NOTIFY_SOCKET", world.path("notify"));
    assert_eq!(Process::start(command).wait(), 0);
    manager.set_nonblocking(true).unwrap();
    let mut told = Vec::new();
    let mut bytes = [0; 4096];
    while let Ok(len) = manager.recv(&mut bytes) {
        let text = String::from_utf8_lossy(&bytes[..len]).into_owned();
        let status = text.lines().find(|line| line.starts_with("STATUS="));
        told.push(status.unwrap().to_owned());
    }
    let count = told.len();
    told.dedup();
    assert!(count > 0 && told.len() == count, "{count} messages: {told:?}");
}

#[test]
fn a_directory_that_holds_something_else_is_left_alone() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", COUNTS);
    first.await_event("running", 1);
    let other = hosts.world.path("b");
    fs::create_dir(&other).unwrap();
    fs::write(other.join("precious"), "mine").unwrap();
    let mut second = hosts.host("b", COUNTS);
    assert_eq!(second.process.wait(), 1);
    assert_eq!(fs::read_to_string(other.join("precious")).unwrap(), "mine");
    let log = fs::read_to_string(&second.log).unwrap();
    assert!(log.contains("--replace"), "{log}");
}

#[test]
fn an_identity_that_owns_the_region_needs_no_other_right() {
    let Some(hosts) = Hosts::new() else { return };
    let context = hosts.world.path("carol.json");
    let (context, dir) = (context.to_str().unwrap(), hosts.world.path("a"));
    fs::create_dir(&dir).unwrap();
    hosts.world.ok(&["access", "issue", "carol", "--output", context]);
    let run = ["run", "--name", "counter", "--dir", dir.to_str().unwrap()];
    let run = [&run[..], &["--context", context, "--", "true"]].concat();
    hosts.world.fails(&run, 9, "carol is not an administrator");
    hosts.world.ok(&[
        "region",
        "create",
        "counter",
        "--directory",
        "--size",
        "64MiB",
        "--owner",
        "carol",
    ]);
    hosts.world.ok(&run);
}

#[test]
fn a_unit_without_room_for_the_region_asks_for_a_smaller_one() {
    let Some(hosts) = Hosts::new() else { return };
    let dir = hosts.world.path("a").display().to_string();
    let run = [
        "run", "--name", "counter", "--dir", &dir, "--size", "1GiB", "--", "true",
    ];
    hosts.world.fails(&run, 6, "--size");
}

#[test]
fn a_directory_that_contains_the_medium_gets_no_region() {
    let Some(hosts) = Hosts::new() else { return };
    let dir = hosts.world.path("").display().to_string();
    let run = [
        "run",
        "--name",
        "all",
        "--dir",
        &dir,
        "--workdir",
        "/",
        "--",
        "true",
    ];
    hosts.world.fails(&run, 1, "open for writing");
    hosts.world.fails(&["region", "show", "all"], 3, "all");
}

#[test]
fn an_idle_standby_reads_little() {
    let Some(hosts) = Hosts::new() else { return };
    let _pair = hosts.pair(&[], IDLES);
    let counts = || {
        let unit = hosts.world.json(&["status"]).remove(0)["units"][0].take();
        ["reads", "bytes_read"].map(|name| unit[name].as_u64().unwrap())
    };
    // The head is read a few times at the start. A busy machine only lowers the rate.
    eventually(|| {
        let ([reads, bytes], began) = (counts(), Instant::now());
        eventually(|| counts()[0] > reads + 60);
        let kb_per_s = u128::from(counts()[1] - bytes) / began.elapsed().as_millis();
        kb_per_s < 10
    });
}
