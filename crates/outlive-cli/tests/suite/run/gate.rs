//! A program that never syncs confirms nothing before it is committed.
//!
//! Each test has a network namespace of its own. It stops the unit, so that nothing is committed.

mod calls;
mod exits;
mod mappings;
mod steps;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{Host, Hosts, IDLES, eventually, in_own_network, shell};

/// The longest lease, so that the program is not frozen while the unit is stopped.
const PATIENT: [&str; 2] = ["--suspect-after", "9s"];
/// Within this time, TCP sends a lost packet again.
const RETRANSMITS: Duration = Duration::from_millis(700);
const ARRIVES: Duration = Duration::from_secs(60);
const WAITING: &str = "each write waits for its commit";

/// A connection of any kind to `unsynced.c`.
struct Client(File);

impl Client {
    fn of(socket: impl Into<OwnedFd>) -> Self {
        Self(socket.into().into())
    }

    fn tcp(address: &str) -> Self {
        Self::of(TcpStream::connect(address).unwrap())
    }

    fn udp(own: &str, address: &str) -> Self {
        let socket = UdpSocket::bind(own).unwrap();
        socket.connect(address).unwrap();
        Self::of(socket)
    }

    /// Returns when the program has sent its reply.
    fn ask(&self, host: &Host, letter: &str) {
        (&self.0).write_all(letter.as_bytes()).unwrap();
        assert_eq!(host.process.line(), letter);
    }

    fn hears_within(&self, time: Duration) -> bool {
        let time = Timespec::try_from(time).unwrap();
        poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&time)).unwrap() > 0
    }

    fn reply(&self) -> io::Result<char> {
        assert!(self.hears_within(ARRIVES));
        let mut letter = [0];
        (&self.0).read_exact(&mut letter).map(|()| letter[0].into())
    }
}

impl Hosts {
    fn unsynced(&self, port: u16) -> String {
        self.compile("unsynced", include_str!("unsynced.c"));
        format!(r#"exec "$OUT/unsynced" {port} "$OUT/{port}.sock""#)
    }

    /// Runs `unsynced.c` at port 7000, and returns a client whose first write is confirmed.
    fn service(&self, options: &[&str]) -> (Host, Client) {
        let host = self.host_with("a", &[&PATIENT, options].concat(), &self.unsynced(7000));
        assert_eq!(host.process.line(), "listens");
        let client = Client::tcp("127.0.0.1:7000");
        client.ask(&host, "w");
        assert_eq!(client.reply().unwrap(), 'w');
        (host, client)
    }

    /// The same, with a second write whose reply waits for the stopped unit.
    fn service_with_held_reply(&self) -> (Host, Client) {
        let (host, client) = self.service(&[]);
        self.serve.process.stop();
        client.ask(&host, "w");
        (host, client)
    }

    fn resume_unit(&self) {
        self.serve.process.signal(Signal::CONT);
    }

    fn await_member(&self, holds: impl Fn(&Value) -> bool) {
        eventually(|| holds(&self.world.json(&["status"])[0]["pairs"][0]["members"][0]));
    }
}

impl Host {
    /// The folder of the program's cgroup.
    fn cgroup(&self) -> String {
        let init = &self.await_event("running", 1)["init"];
        let lines = fs::read_to_string(format!("/proc/{init}/cgroup")).unwrap();
        let path = lines.lines().find_map(|line| line.strip_prefix("0::")).unwrap();
        let folders = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(|root| format!("{root}{path}"));
        folders.into_iter().find(|it| fs::exists(it).unwrap()).unwrap()
    }
}

/// Runs the test unless this host has no gate.
fn with_gate(test: impl FnOnce(&Hosts) + Send + 'static) {
    in_own_network(move |hosts| {
        let tried = hosts.command("a", &[], "true").output().unwrap();
        let said = String::from_utf8_lossy(&tried.stderr);
        // A container may hide the cgroups. A kernel without the modules is worth a failure.
        match said.contains("no cgroup can be created") || !Path::new("/sys/kernel/btf/vmlinux").exists() {
            true => eprintln!("SKIPPED: it needs a writable cgroup v2, and a kernel with BTF"),
            false => test(hosts),
        }
    });
}

/// The names of the tables in nftables. `None` without the command.
fn tables() -> Option<String> {
    let listed = Command::new("nft").args(["list", "tables"]).output();
    let listed = listed
        .inspect_err(|_| eprintln!("SKIPPED: it needs `nft`"))
        .ok()?;
    Some(String::from_utf8(listed.stdout).unwrap())
}

/// The kernel's line about the only queue. Columns 5 and 6 count dropped packets, and 7 all.
fn queue_statistics() -> Vec<u64> {
    let line = fs::read_to_string("/proc/thread-self/net/netfilter/nfnetlink_queue").unwrap();
    line.split_whitespace().map(|it| it.parse().unwrap()).collect()
}

/// Makes connections from another host.
fn from_afar<T: Send>(connect: impl FnOnce() -> T + Send) -> T {
    let near = rustix::thread::gettid().as_raw_nonzero();
    let far = || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let set_up = |link, host| {
            format!(
                "ip address add 10.77.9.{host}/24 dev {link} && ip address add fd77::{host}/64 dev {link} nodad && ip link set {link} up"
            )
        };
        assert!(shell(&format!(
            "ip link add far type veth peer name near netns {near} && {} && nsenter --net=/proc/{near}/ns/net sh -c '{}'",
            set_up("far", 2),
            set_up("near", 1)
        )));
        connect()
    };
    thread::scope(|scope| scope.spawn(far).join().unwrap())
}

#[test]
fn replies_and_webhooks_wait_for_the_commit_of_earlier_writes() {
    with_gate(|hosts| {
        let (host, first) = hosts.service(&[]);
        let connect = |v4: &str, v6: &str| {
            let udp = [Client::udp("0.0.0.0:0", v4), Client::udp("[::]:0", v6)];
            Vec::from_iter([v4, v6].map(Client::tcp).into_iter().chain(udp))
        };
        let mut clients = connect("127.0.0.1:7000", "[::1]:7000");
        clients.extend(from_afar(|| connect("10.77.9.1:7000", "[fd77::1]:7000")));
        let webhook = Client::of(TcpListener::bind("[::1]:7001").unwrap());
        hosts.serve.process.stop();
        first.ask(&host, "h");
        // They only read, and so could see that write.
        clients.iter().for_each(|client| client.ask(&host, "r"));
        assert!(!first.hears_within(RETRANSMITS));
        for (index, client) in clients.iter().chain([&webhook]).enumerate() {
            assert!(!client.hears_within(Duration::ZERO), "client {index}");
        }

        hosts.resume_unit();
        assert_eq!(first.reply().unwrap(), 'h');
        clients
            .iter()
            .for_each(|client| assert_eq!(client.reply().unwrap(), 'r'));
        assert!(webhook.hears_within(ARRIVES));
        hosts.await_member(|member| {
            let gate = &member["gate"];
            member["protection"] == "gate"
                && gate["held"].as_u64() >= Some(10)
                && gate["recent_us"].as_u64() > Some(0)
        });
    });
}

#[test]
fn a_reply_needs_no_unit_while_nothing_is_uncommitted() {
    with_gate(|hosts| {
        let (host, client) = hosts.service(&[]);
        // The supervisor itself records the program's ports once, at some moment.
        let is_answered = || {
            hosts.serve.process.stop();
            client.ask(&host, "r");
            let is_answered = client.hears_within(3 * RETRANSMITS);
            hosts.resume_unit();
            client.reply().unwrap() == 'r' && is_answered
        };
        assert!(is_answered() || is_answered());
    });
}

#[test]
fn reads_skip_the_queue_until_the_next_write() {
    with_gate(|hosts| {
        let (host, client) = hosts.service(&[]);
        let read = |times| {
            (0..times).for_each(|_| {
                client.ask(&host, "r");
                assert_eq!(client.reply().unwrap(), 'r');
            })
        };
        read(1000);
        assert!(queue_statistics()[7] < 500, "{:?}", queue_statistics());
        hosts.await_member(|member| member["gate"]["packets"].as_u64() > Some(1000));

        read(2);
        hosts.serve.process.stop();
        client.ask(&host, "w");
        assert!(!client.hears_within(RETRANSMITS));
    });
}

#[test]
fn uploads_and_traffic_within_the_service_do_not_wait() {
    with_gate(|hosts| {
        let (host, client) = hosts.service_with_held_reply();
        // TCP could put the acknowledgement of a request into a held reply, and so delay the next.
        let datagrams = Client::udp("127.0.0.1:0", "127.0.0.1:7000");
        // As behind a web server, each request has a new connection.
        (0..20).for_each(|_| datagrams.ask(&host, "i"));
        let mut upload = TcpStream::connect("127.0.0.1:7000").unwrap();
        upload.set_write_timeout(Some(ARRIVES)).unwrap();
        upload.write_all(&vec![0; 64 << 20]).unwrap();
        assert!(!client.hears_within(Duration::ZERO));
        assert!(!host.said().contains(WAITING), "{}", host.said());
    });
}

#[test]
fn a_full_queue_lets_nothing_pass() {
    with_gate(|hosts| {
        let (host, client) = hosts.service_with_held_reply();
        let flooded = Client::of(UdpSocket::bind("[::1]:7001").unwrap());
        client.ask(&host, "f");
        assert_ne!(queue_statistics()[5..7], [0, 0]);
        assert!(!flooded.hears_within(RETRANSMITS) && !client.hears_within(Duration::ZERO));
        hosts.resume_unit();
        assert_eq!([client.reply().unwrap(), client.reply().unwrap()], ['w', 'f']);
    });
}

#[test]
fn a_killed_supervisor_resets_its_clients_and_leaves_nothing() {
    with_gate(|hosts| {
        let (host, client) = hosts.service_with_held_reply();
        let cgroup = host.cgroup();
        host.process.kill();
        assert_eq!(client.reply().unwrap_err().kind(), ErrorKind::ConnectionReset);
        eventually(|| !fs::exists(&cgroup).unwrap());
        assert_eq!(tables().unwrap_or_default(), "");
    });
}

#[test]
fn a_program_is_killed_before_a_write_fails() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.compile("careless", include_str!("careless.c"));
    let script = r#"exec "$OUT/careless" "$OUT/failed""#;
    let start = || {
        let host = hosts.host_with("a", &["--trust-syncs"], script);
        assert_eq!(host.process.line(), "writes");
        let init = host.await_event("running", 1)["init"].clone();
        (host, move || {
            eventually(|| !fs::exists(format!("/proc/{init}")).unwrap())
        })
    };
    for _ in 0..3 {
        let (host, await_end) = start();
        host.process.kill();
        await_end();
        assert_eq!(hosts.read("failed"), "", "the supervisor was killed");
    }

    let (_host, await_end) = start();
    let context = outlive::Context::load(&hosts.world.path("context.json")).unwrap();
    let session = outlive::Session::connect(&context).unwrap();
    let fence = outlive::OpenOptions {
        take_over: true,
        ..outlive::OpenOptions::default()
    };
    let session = session.declaring(outlive::layers::Declaration::maintenance());
    let _other = session.primary(&hosts.name, &fence).unwrap();
    await_end();
    assert_eq!(hosts.read("failed"), "", "the owner was fenced");
}

#[test]
fn a_held_reply_never_arrives_after_a_crash_of_all_processes() {
    with_gate(|hosts| {
        let (host, client) = hosts.service_with_held_reply();
        let (cgroup, id) = (host.cgroup(), host.process.id());
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
        let is_sweeper =
            |id: &&str| fs::read(format!("/proc/{id}/comm")).is_ok_and(|it| it == b"outlive-sweeper\n");
        let sweeper = children.split(' ').find(is_sweeper).unwrap().parse().unwrap();
        kill_process(Pid::from_raw(sweeper).unwrap(), Signal::KILL).unwrap();
        host.process.kill();
        hosts.resume_unit();
        assert!(!client.hears_within(2 * RETRANSMITS));

        let (host, _) = hosts.service(&[]);
        assert_eq!(client.reply().unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert!(!fs::exists(cgroup).unwrap());
        host.end();
        assert_eq!(tables().unwrap_or_default(), "");
    });
}

#[test]
fn a_saved_ruleset_loads_beside_the_gate_and_after_it_and_holds_nothing() {
    with_gate(|hosts| {
        let Some(_) = tables() else { return };
        let (host, client) = hosts.service(&[]);
        let saved = hosts.world.path("nftables.conf").display().to_string();
        assert!(shell(&format!(
            "nft add table inet own && {{ echo flush ruleset; nft list ruleset; }} > {saved}"
        )));
        let loads = || {
            shell(&format!(
                "nft flush ruleset; nft -f {saved} && nft -f {saved} && nft list table inet own"
            ))
        };
        assert!(loads());
        hosts.serve.process.stop();
        client.ask(&host, "w");
        assert!(!client.hears_within(RETRANSMITS));
        hosts.resume_unit();
        assert_eq!(client.reply().unwrap(), 'w');

        host.end();
        assert!(loads());
        let rules = Command::new("nft")
            .args(["list", "ruleset"])
            .output()
            .unwrap()
            .stdout;
        let rules = String::from_utf8(rules).unwrap();
        assert!(!rules.contains("goto") && !rules.contains("xt "), "{rules}");
    });
}

#[test]
fn a_reload_of_the_firewall_leaves_the_gate_shut() {
    with_gate(|hosts| {
        let Some(_) = tables() else { return };
        let (host, client) = hosts.service(&[]);
        assert!(shell("nft flush ruleset"));
        eventually(|| tables().unwrap().contains("outlive-"));
        hosts.serve.process.stop();
        client.ask(&host, "w");
        assert!(!client.hears_within(RETRANSMITS));
        hosts.resume_unit();
        assert_eq!(client.reply().unwrap(), 'w');
    });
}

#[test]
fn the_last_reply_of_a_finished_program_arrives_whole() {
    with_gate(|hosts| {
        let (mut host, mut client) = hosts.service(&[]);
        let cgroup = host.cgroup();
        client.0.write_all(b"x").unwrap();
        assert_eq!(host.process.wait(), 0, "{}", host.said());
        assert!(!fs::exists(cgroup).unwrap());
        assert_eq!(tables().unwrap_or_default(), "");
        assert_eq!(io::copy(&mut client.0, &mut io::sink()).unwrap(), 1 << 20);
    });
}

#[test]
fn two_services_of_a_host_wait_only_for_their_own_writes() {
    with_gate(|hosts| {
        let others = Hosts::new().unwrap();
        let other = others.host("a", &others.unsynced(8000));
        assert_eq!(other.process.line(), "listens");
        let (_host, client) = hosts.service_with_held_reply();
        let others_client = Client::tcp("127.0.0.1:8000");
        others_client.ask(&other, "w");
        assert_eq!(others_client.reply().unwrap(), 'w');
        other.end();
        assert!(!client.hears_within(RETRANSMITS));
        hosts.resume_unit();
        assert_eq!(client.reply().unwrap(), 'w');
    });
}

#[test]
fn writes_wait_while_another_process_is_connected_to_a_unix_socket() {
    with_gate(|hosts| {
        let (host, by_tcp) = hosts.service(&[]);
        hosts.await_member(|member| member["protection"] == "gate");
        let mut client = Client::of(UnixStream::connect(hosts.world.path("7000.sock")).unwrap());
        hosts.serve.process.stop();
        client.0.write_all(b"w").unwrap();
        assert!(!client.hears_within(RETRANSMITS));
        hosts.resume_unit();
        assert_eq!((client.reply().unwrap(), &*host.process.line()), ('w', "w"));
        host.await_words("7000.sock, whose replies cannot be held");
        hosts.await_member(|member| member["protection"] == "waiting_writes");

        // The program closes its end once it has seen that the client is done.
        rustix::net::shutdown(&client.0, rustix::net::Shutdown::Write).unwrap();
        assert!(client.reply().is_err());
        hosts.serve.process.stop();
        by_tcp.ask(&host, "w");
        hosts.resume_unit();

        let _backup = hosts.host("b", IDLES);
        hosts.await_backups(1);
        hosts.switch_over();
        hosts.await_backups(1);
        let status = hosts.status();
        assert!(!status.contains(WAITING), "{status}");
    });
}

#[test]
fn a_write_of_another_process_waits_but_not_that_of_an_entered_command() {
    with_gate(|hosts| {
        let (host, _) = hosts.service(&[]);
        hosts.serve.process.stop();
        let script = "echo >> entered; echo written";
        let enter = [
            "run",
            "--name",
            &hosts.name,
            "--enter",
            "--dir",
            host.dir.to_str().unwrap(),
        ];
        let mut entered = hosts.world.command(enter);
        entered.args(["--", "sh", "-c", script]);
        // It cannot be killed while it waits for its commit, so it stays until the unit is back.
        let entered = crate::support::Process::start(entered);
        assert_eq!(entered.line(), "written");

        let (ours, theirs) = UnixStream::pair().unwrap();
        let mut other = Command::new("sh");
        other
            .args(["-c", script])
            .current_dir(&host.dir)
            .stdout(OwnedFd::from(theirs));
        let (mut other, output) = (other.spawn().unwrap(), Client::of(ours));
        assert!(!output.hears_within(RETRANSMITS));
        hosts.resume_unit();
        assert!(other.wait().unwrap().success() && output.reply().unwrap() == 'w');
    });
}

#[test]
fn each_change_waits_where_no_gate_can_be_installed() {
    in_own_network(|hosts| {
        // Each has a folder of its own, because a call that waits keeps its folder locked.
        let changes = [
            "echo >> file",
            ": > new",
            "truncate -s 5 file",
            "chmod 600 file",
            "touch file",
            "fallocate -l 9 file",
            "mkdir new",
            "rmdir folder",
            "ln file new",
            "ln -s file new",
            "mkfifo new",
            "mv file new",
            "rm file",
        ];
        let mut script = String::new();
        for (index, change) in changes.iter().enumerate() {
            script += &format!(
                r#"mkdir -p {index}/folder; : > {index}/file; (cd {index}; until [ -e "$OUT/go" ]; do sleep 0.05; done; {change} && echo '{change}' >> "$OUT/done") & "#
            );
        }
        let options = ["--suspect-after", "5s", "--names-async"];
        let run = hosts.command("a", &options, &format!("{script} echo waits; {IDLES}"));
        let mut limited = hosts
            .world
            .on(Command::new("setpriv"), &["--bounding-set", "-net_admin"]);
        limited
            .arg(run.get_program())
            .args(run.get_args())
            .env("OUT", hosts.world.path(""));
        let host = Host::of(&hosts.world, "a", limited);
        assert_eq!(host.process.line(), "waits");
        hosts.await_member(|member| member["protection"] == "waiting_writes");
        let said = host.said();
        let lines = Vec::from_iter(said.lines().filter(|line| line.contains(WAITING)));
        assert!(
            matches!(lines[..], [line] if line.contains("give `run`") && line.contains("--trust-syncs")),
            "{said}"
        );

        hosts.serve.process.stop();
        hosts.write("go", "");
        host.await_words("is frozen");
        assert_eq!(hosts.read("done"), "");
        hosts.resume_unit();
        eventually(|| hosts.read("done").lines().count() == changes.len());
    });
}

#[test]
fn nothing_waits_for_a_program_whose_syncs_are_trusted() {
    in_own_network(|hosts| {
        let (host, client) = hosts.service(&["--trust-syncs"]);
        hosts.await_member(|member| member["protection"] == "trusted_syncs");
        hosts.serve.process.stop();
        client.ask(&host, "w");
        assert_eq!(client.reply().unwrap(), 'w');
    });
}

#[test]
fn the_kernels_cache_needs_trusted_syncs() {
    let Some(hosts) = Hosts::new() else { return };
    let refused = hosts.command("a", &["--cache"], "true").output().unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(
        refused.status.code() == Some(2) && said.contains("add --trust-syncs"),
        "{said}"
    );
}
