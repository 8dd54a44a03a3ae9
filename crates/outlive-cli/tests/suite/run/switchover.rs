//! A switchover either arrives or comes back, and no passing obstacle ends a service.

use std::net::{TcpListener, TcpStream};

use outlive::{Context, Session};
use rustix::process::Signal;

use super::{Host, Hosts, IDLES, eventually};

/// Expects a switchover to fail with this cause, and both hosts to have their old roles again.
fn comes_back(hosts: &Hosts, first: &Host, cause: &str) {
    let ended = hosts.world.run(&["switchover", &hosts.name]);
    let said = ended.stderr;
    assert_eq!(ended.code, 1, "{said}");
    assert!(
        said.contains("is primary again") && said.contains(cause),
        "{said}"
    );
    first.await_event("running", 2);
    hosts.await_backups(1);
}

#[test]
fn it_comes_back_from_a_failed_hook_also_during_a_pause_and_arrives_after_the_repair() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.write("a.works", "");
    let (first, second) = hosts.pair(&["--on-takeover", "[ -f $OUT/$HOST.works ]"], IDLES);
    comes_back(&hosts, &first, "--on-takeover failed");
    hosts.world.ok(&["pause", &hosts.name]);
    comes_back(&hosts, &first, "--on-takeover failed");
    assert!(!second.said().contains("running"), "{}", second.said());
    hosts.write("b.works", "");
    assert_eq!(hosts.world.run(&["switchover", &hosts.name]).code, 0);
    second.await_event("running", 1);
}

#[test]
fn it_comes_back_from_a_program_that_does_not_start() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    let mut command = hosts.command("b", &[], IDLES);
    command.env("PATH", hosts.world.path("nothing"));
    let _second = Host::of(&hosts.world, "b", command);
    hosts.await_backups(1);
    comes_back(&hosts, &first, "it did not start: sh was not found");
}

#[test]
fn a_host_that_hands_over_outlasts_an_absent_server() {
    let Some(hosts) = Hosts::new() else { return };
    // The server stops between the end of the program and the last commit.
    let stops_server = format!(
        "[ $HOST = b ] || {{ kill -STOP {}; echo stopped; }}",
        hosts.serve.process.id()
    );
    let options = ["--on-release", &stops_server, "--stop-within", "1s"];
    let (first, second) = hosts.pair(&options, IDLES);
    let _switchover = super::Process::start(hosts.world.command(["switchover", &hosts.name]));
    assert_eq!(first.process.line(), "stopped");
    first.await_words("did not answer within --stop-within");
    hosts.serve.process.signal(Signal::CONT);
    first.await_event("standing_by", 1);
    eventually(|| (first.said() + &second.said()).matches("running").count() > 1);
}

#[test]
fn a_port_that_is_taken_on_every_host_is_waited_for() {
    let Some(hosts) = Hosts::new() else { return };
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let check = format!("tcp:{}", holder.local_addr().unwrap());
    let script = format!("[ -f $OUT/free ] || exit 1; echo up > $OUT/up; {IDLES}");
    let (_first, second) = hosts.pair(&["--check", &check], &script);
    second.await_event("handing_over", 1);
    second.await_words("another process has the program's port");
    hosts.write("free", "");
    eventually(|| hosts.read("up") == "up\n");
    drop(holder);
    hosts.await_backups(1);
    eventually(|| !hosts.status().contains("failed on this host"));
}

#[test]
fn the_service_is_started_again_after_a_busy_port() {
    let Some(hosts) = Hosts::new() else { return };
    let service = include_str!("../../../../../packaging/systemd/outlive-run@.service");
    assert!(service.contains("\nRestartPreventExitStatus=1 3\n"));
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = holder.local_addr().unwrap().to_string();
    for options in [&["--listen", &busy, "--port", "1"][..], &["--health", &busy]] {
        let mut host = hosts.host_with("a", options, IDLES);
        assert_eq!(host.process.wait(), 75, "{}", host.said());
    }
}

#[test]
fn a_taken_port_that_no_option_names_is_waited_for() {
    let Some(hosts) = Hosts::new() else { return };
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    // Any server would do as the program.
    let outlive = env!("CARGO_BIN_EXE_outlive");
    let script = format!("exec {outlive} kv --pair inner --size 8MiB --listen {address}");
    let earlier = hosts.host("a", &script);
    let recorded = format!(r#""ports":[{}]"#, address.port());
    let session = Session::connect(&Context::load(&hosts.world.path("context.json")).unwrap()).unwrap();
    earlier.await_event("running", 1);
    let mut region = session.backup(&hosts.name).unwrap();
    eventually(|| {
        let sets = region.read_new().unwrap().sets;
        sets.iter()
            .any(|set| String::from_utf8_lossy(&set.bytes).contains(&recorded))
    });
    earlier.end();

    let holder = TcpListener::bind(address).unwrap();
    let (_first, second) = hosts.pair(&[], &script);
    second.await_words("another process has the program's port");
    second.await_event("handing_over", 1);
    drop(holder);
    eventually(|| TcpStream::connect(address).is_ok());
}
