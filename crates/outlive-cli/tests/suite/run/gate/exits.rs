//! A change returns early only while each socket and device is known to be harmless.

use std::net::TcpListener;
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::process::Command;

use super::steps::{SCRIPT, Steps};
use super::{ARRIVES, Client, Host, PATIENT, RETRANSMITS, WAITING, with_gate};
use crate::support::Process;

#[test]
fn writes_wait_while_a_socket_or_device_of_an_unknown_kind_is_open() {
    with_gate(|hosts| {
        let steps = Steps::start(hosts, "a");
        for (opens, named) in [
            ("1", "family 17"),
            ("2", "family"),
            ("3", "protocol 253"),
            ("4", "family 16"),
            ("5", "the device /dev/fuse"),
        ] {
            steps.await_early_writes();
            steps.take(opens);
            assert_eq!(steps.without_unit("w"), "", "{named}");
            steps.host.await_words(WAITING);
            steps.host.await_words("descriptor 6 of process");
            steps.take("c");
        }
        for named in ["family 17", "the device /dev/fuse"] {
            steps.host.await_words(named);
        }
        hosts.await_member(|member| member["protection"] == "waiting_writes");
        steps.await_early_writes();
    });
}

#[test]
fn a_socket_that_is_opened_after_a_write_sends_only_after_its_commit() {
    with_gate(|hosts| {
        let stream = Client::of(UnixListener::bind(hosts.world.path("stream")).unwrap());
        let datagrams = Client::of(UnixDatagram::bind(hosts.world.path("datagrams")).unwrap());
        let steps = Steps::start(hosts, "a");
        for reports in ["wd", "wu", "wp", "md"] {
            steps.await_early_writes();
            assert_eq!(steps.without_unit(reports), reports[..1]);
        }
        assert!(stream.hears_within(ARRIVES) && datagrams.hears_within(ARRIVES));
    });
}

#[test]
fn writes_wait_while_the_program_has_an_inherited_socket() {
    with_gate(|hosts| {
        let _launcher = TcpListener::bind("127.0.0.1:7001").unwrap();
        let steps = Steps::on(hosts, || {
            let run = hosts.command("a", &PATIENT, SCRIPT);
            let launch = ["-c", r#"exec "$0" "$@" 9<> /dev/tcp/127.0.0.1/7001"#];
            let mut command = hosts.world.on(Command::new("bash"), &launch);
            command.arg(run.get_program()).args(run.get_args());
            command.env("OUT", hosts.world.path(""));
            Host::of(&hosts.world, "a", command)
        });
        assert_eq!(steps.without_unit("w"), "");
        steps.host.await_words("descriptor 9 of process");
        steps.host.await_words("let the service open it itself");
    });
}

#[test]
fn writes_wait_while_a_process_that_has_joined_the_service_has_a_socket() {
    with_gate(|hosts| {
        let steps = Steps::start(hosts, "a");
        // It makes no call that returns this number.
        let script = "exec 99<> /dev/udp/127.0.0.1/7001; echo opened; exec sleep 1000";
        let joined = Process::start(hosts.world.on(Command::new("bash"), &["-c", script]));
        assert_eq!(joined.line(), "opened");
        steps.await_early_writes();
        std::fs::write(
            format!("{}/cgroup.procs", steps.host.cgroup()),
            joined.id().to_string(),
        )
        .unwrap();
        assert_eq!(steps.without_unit("w"), "");
        steps.host.await_words("descriptor 99 of process");
    });
}

#[test]
fn io_uring_makes_writes_wait_only_once_it_opens_a_descriptor() {
    with_gate(|hosts| {
        if std::fs::read("/proc/sys/kernel/io_uring_disabled").map_or(true, |it| it != b"0\n") {
            return eprintln!("SKIPPED: it needs io_uring of Linux 6.6");
        }
        let steps = Steps::start(hosts, "a");
        steps.take("i");
        steps.await_early_writes();
        steps.take("j");
        assert_eq!(steps.without_unit("w"), "");
        steps.host.await_words("io_uring");
    });
}

#[test]
fn a_change_of_names_returns_at_once_and_the_next_reply_waits_for_it() {
    with_gate(|hosts| {
        let steps = Steps::start(hosts, "a");
        hosts.serve.process.stop();
        steps.take("nr");
        assert!(!steps.client.hears_within(RETRANSMITS));
        hosts.resume_unit();
        assert_eq!(steps.client.reply().unwrap(), '0');
    });
}
