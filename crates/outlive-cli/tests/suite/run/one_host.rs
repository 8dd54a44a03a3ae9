//! At most one host answers clients.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{Host, Hosts, IDLES, eventually};
use crate::support::child_process::children;
use crate::support::site::{in_time, vacant};

/// Needs neither its directory nor the unit.
const ANSWERS: &str = r#"while true; do echo $HOST >> "$OUT/answers"; sleep 0.01; done"#;

#[test]
fn a_silent_hosts_program_is_frozen_before_the_next_one_starts() {
    // Also if the next host is less patient than this one expects.
    for suspect_after in ["3s", "1s"] {
        let Some(hosts) = Hosts::new() else { return };
        let first = hosts.host("a", ANSWERS);
        first.await_event("running", 1);
        let _second = hosts.host_with("b", &["--suspect-after", suspect_after], ANSWERS);
        hosts.await_backups(1);
        first.process.stop();
        eventually(|| hosts.read("answers").matches('b').count() > 20);
        first.process.signal(Signal::CONT);
        first.await_event("standing_by", 1);
        let answers = hosts.read("answers");
        assert!(
            answers.rfind('a').unwrap() < answers.find('b').unwrap(),
            "{answers}"
        );
    }
}

#[test]
fn a_program_is_frozen_although_every_process_around_it_is_stopped() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, _second) = hosts.pair(&[], ANSWERS);
    first.process.stop();
    for stage in children(first.process.id()) {
        for id in [stage].into_iter().chain(children(stage)) {
            kill_process(Pid::from_raw(id.cast_signed()).unwrap(), Signal::STOP).unwrap();
        }
    }
    eventually(|| hosts.read("answers").matches('b').count() > 20);
    let answers = hosts.read("answers");
    assert!(answers.rfind('a') < answers.find('b'), "{answers}");
    first.process.signal(Signal::CONT);
    first.await_event("standing_by", 1);
}

#[test]
fn a_successor_that_ends_while_it_waits_for_the_freeze_passes_the_wait_on() {
    for signal in [Signal::TERM, Signal::KILL] {
        let Some(hosts) = Hosts::new() else { return };
        let first = hosts.host_with("a", &["--suspect-after", "10s"], ANSWERS);
        first.await_event("running", 1);
        let impatient = |name| hosts.host_with(name, &["--suspect-after", "1s"], ANSWERS);
        let mut second = impatient("b");
        hosts.await_backups(1);
        first.process.stop();
        second.await_event("taken_over", 1);
        let third = impatient("c");
        third.await_event("standing_by", 1);
        second.process.signal(signal);
        eventually(|| second.process.has_ended());
        eventually(|| hosts.read("answers").matches('c').count() > 20);
        let answers = hosts.read("answers");
        assert!(answers.rfind('a') < answers.find('c'), "{answers}");
    }
}

#[test]
fn a_program_whose_region_is_taken_by_hand_is_frozen_before_the_next_one_starts() {
    for has_standby in [true, false] {
        let Some(hosts) = Hosts::new() else { return };
        let first = hosts.host("a", ANSWERS);
        first.await_event("running", 1);
        let standby = has_standby.then(|| hosts.host("b", ANSWERS));
        hosts.await_backups(usize::from(has_standby));
        first.process.stop();
        // On a slow machine the standby comes first.
        let _ = hosts.world.command(["takeover", &hosts.name]).status();
        let _second = standby.unwrap_or_else(|| hosts.host("b", ANSWERS));
        eventually(|| hosts.read("answers").matches('b').count() > 20);
        let answers = hosts.read("answers");
        assert!(
            answers.rfind('a').unwrap() < answers.find('b').unwrap(),
            "{answers}"
        );
    }
}

#[test]
fn other_processes_read_nothing_while_the_program_is_frozen_but_the_hooks_do() {
    let Some(hosts) = Hosts::new() else { return };
    if !outlive_run::program::may_mount() {
        return eprintln!("SKIPPED: only root's mount is seen by other processes");
    }
    let (file, seen) = (hosts.world.path("a").join("file"), hosts.world.path("seen"));
    let hook = format!("cat {file:?} > {seen:?}");
    let script = format!(r#"echo old > file; touch "$OUT/written"; {IDLES}"#);
    let host = hosts.host_with("a", &["--on-release", &hook], &script);
    eventually(|| hosts.world.path("written").exists());
    assert_eq!(std::fs::read(&file).unwrap(), b"old\n");

    hosts.serve.process.stop();
    // A slow machine may have frozen the program before.
    eventually(|| {
        let said = host.said();
        said.rfind("is frozen") > said.rfind("resumed")
    });
    assert_eq!(std::fs::read(&file).unwrap_err().kind(), ErrorKind::TimedOut);
    eventually(|| std::fs::read(&seen).is_ok_and(|seen| seen == b"old\n"));
    hosts.serve.process.signal(Signal::CONT);
    host.await_event("resumed", 1);
    assert_eq!(std::fs::read(&file).unwrap(), b"old\n");
}

#[test]
fn a_host_without_its_unit_refuses_clients_and_goes_on_when_the_unit_is_back() {
    let Some(hosts) = Hosts::new() else { return };
    let (listen, program) = (vacant(1).to_string(), TcpListener::bind("127.0.0.1:0").unwrap());
    let port = program.local_addr().unwrap().port().to_string();
    let hooks = [
        "--on-takeover",
        "printf + >> $OUT/hooks",
        "--on-release",
        "printf - >> $OUT/hooks",
    ];
    let host = hosts.host_with(
        "a",
        &[&["--listen", &listen, "--port", &port], &hooks[..]].concat(),
        ANSWERS,
    );
    thread::spawn(move || echo(&program));
    let story = || {
        format!(
            "the hooks were {:?}, and the host said: {}",
            hosts.read("hooks"),
            host.said()
        )
    };
    host.await_event("running", 1);
    hosts.serve.process.stop();
    assert!(in_time(|| hosts.read("hooks").ends_with("+-")), "{}", story());
    let refused = TcpStream::connect(&listen).and_then(|mut client| {
        client.set_read_timeout(Some(Duration::from_secs(20)))?;
        client.read(&mut [0])
    });
    let refused = refused.map_err(|error| error.kind());
    assert_eq!(refused, Err(ErrorKind::ConnectionReset), "{}", story());

    let (answers, hooks) = (hosts.read("answers").len(), hosts.read("hooks").len());
    hosts.serve.process.signal(Signal::CONT);
    assert!(in_time(|| is_echoed(&listen)), "{}", story());
    // The first lease after the outage may be short, so a busy host may have released again.
    assert!(hosts.read("hooks")[hooks..].starts_with('+'), "{}", story());
    assert!(
        in_time(|| hosts.read("answers").len() > answers + 20),
        "{}",
        story()
    );
    assert!(in_time(|| hosts.read("hooks").ends_with("+-+")), "{}", story());
    assert_eq!(host.said().matches("running").count(), 1, "{}", story());
}

/// Stands for the program's port.
fn echo(program: &TcpListener) {
    for client in program.incoming().map_while(Result::ok) {
        thread::spawn(move || io::copy(&mut &client, &mut &client));
    }
}

fn is_echoed(address: &str) -> bool {
    let exchange = |mut client: TcpStream| {
        client.set_read_timeout(Some(Duration::from_secs(20)))?;
        client.write_all(b"?")?;
        client.read_exact(&mut [0])
    };
    TcpStream::connect(address).and_then(exchange).is_ok()
}

#[test]
fn a_standby_finds_an_owner_whose_name_it_learns_later() {
    let Some(hosts) = Hosts::new() else { return };
    let (owner, standby) = (vacant(1), vacant(2).to_string());
    let program = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = program.local_addr().unwrap().port().to_string();
    let name = format!("owner.test:{}", owner.port());
    let first = hosts.host_with(
        "a",
        &[
            "--listen",
            &owner.to_string(),
            "--port",
            &port,
            "--advertise",
            &name,
        ],
        IDLES,
    );
    first.await_event("running", 1);
    hosts.write("names", "127.0.0.1 localhost\n");
    hosts.write("sources", "hosts: files\n");
    let run = hosts.command("b", &["--listen", &standby, "--port", &port], IDLES);
    let own_names =
        r#"mount --bind "$0/names" /etc/hosts && mount --bind "$0/sources" /etc/nsswitch.conf && exec "$@""#;
    let mut command = hosts
        .world
        .on(Command::new("unshare"), &["--mount", "sh", "-c", own_names]);
    command
        .arg(hosts.world.path(""))
        .arg(run.get_program())
        .args(run.get_args());
    let second = Host::of(&hosts.world, "b", command);
    second.await_event("standing_by", 1);
    let _client = TcpStream::connect(&standby).unwrap();
    hosts.write("names", &format!("{} owner.test\n", owner.ip()));
    program.set_nonblocking(true).unwrap();
    eventually(|| program.accept().is_ok());
}
