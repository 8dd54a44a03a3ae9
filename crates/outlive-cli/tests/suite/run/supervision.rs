//! Checks, hooks, orders, and the ends of a program.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use outlive::{Context, OpenOptions, Session};
use rustix::process::Signal;

use super::{Host, Hosts, IDLES, eventually};
use crate::support::Process;
use crate::support::child_process::below;
use crate::support::site::vacant;

#[test]
fn a_program_that_hangs_is_started_again_and_then_moved() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.write("a.answers", "");
    let options = [
        "--check",
        r#"[ -f started -a -f "$OUT/$HOST.answers" ]"#,
        "--ready-within",
        "1s",
    ];
    let script = format!("touch started; {IDLES}");
    let first = hosts.host_with("a", &options, &script);
    first.await_event("ready", 1);
    let second = hosts.host_with("b", &options[..2], &script);
    hosts.await_backups(1);
    std::fs::remove_file(hosts.world.path("a.answers")).unwrap();
    first.await_event("restarting", 3);
    second.await_event("running", 1);
    eventually(|| hosts.status().contains("not ready yet"));
    assert!(!hosts.status().starts_with("ok"));
    hosts.write("b.answers", "");
    eventually(|| !hosts.status().contains("NO PRIMARY"));
    // The program would hang there again.
    eventually(|| hosts.status().contains("failed on this host"));
    first.end();
    let _first = hosts.host_with("a", &options, &script);
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn a_switchover_returns_when_the_program_is_ready() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.write("a.answers", "");
    let (_first, second) = hosts.pair(&["--check", r#"[ -f "$OUT/$HOST.answers" ]"#], IDLES);
    eventually(|| hosts.status().starts_with("ok"));
    let mut switchover = Process::start(
        hosts
            .world
            .command(["switchover", &hosts.name, "--timeout", "60s"]),
    );
    second.await_event("running", 1);
    eventually(|| hosts.status().contains("not ready yet"));
    assert!(!switchover.has_ended());
    hosts.write("b.answers", "");
    assert_eq!(switchover.wait(), 0);
}

#[test]
fn a_switchover_moves_a_program_that_never_becomes_ready() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&["--check", "[ $HOST = b ]"], IDLES);
    let why = "the command of --check has failed (exit status: 1)";
    eventually(|| hosts.status().contains(&format!("not ready yet: {why}")));
    assert_eq!(first.await_event("not_ready", 1)["reason"], why);
    hosts.world.ok(&["switchover", &hosts.name]);
    second.await_event("ready", 1);
}

#[test]
fn the_old_host_releases_before_the_new_one_takes_over() {
    let Some(hosts) = Hosts::new() else { return };
    let hooks = [
        "--on-takeover",
        "printf +$HOST >> $OUT/hooks",
        "--on-release",
        "printf %s -$HOST >> $OUT/hooks",
    ];
    let (first, second) = hosts.pair(&[&hooks[..], &["--suspect-after", "60s"]].concat(), IDLES);
    hosts.switch_over();
    first.end();
    second.end();
    assert_eq!(hosts.read("hooks"), "+a-b-a+b-b");
}

#[test]
fn a_hook_that_hangs_or_fails_leaves_somebody_serving() {
    let Some(hosts) = Hosts::new() else { return };
    let hook = "[ $HOST = a ] && exit 3; exec sleep 1000";
    let (first, second) = hosts.pair(
        &[
            "--on-takeover",
            hook,
            "--on-release",
            "sleep 1000",
            "--stop-within",
            "2s",
        ],
        IDLES,
    );
    first.await_words("--on-takeover failed");
    eventually(|| hosts.status().contains("--on-takeover failed"));
    hosts.world.run(&["switchover", &hosts.name]);
    second.await_words("did not end within");
    // It fails on both, so the first one runs the program all the same.
    first.await_event("running", 2);
    second.await_event("standing_by", 2);
    assert!(!second.said().contains("running"), "{}", second.said());
    hosts.world.ok(&["stop", &hosts.name]);
    assert_eq!(first.said().matches("running").count(), 2, "{}", first.said());
}

#[test]
fn an_operator_chooses_the_host_pauses_failover_and_stops_everything() {
    let Some(hosts) = Hosts::new() else { return };
    let start = |host: &str| hosts.host_with(host, &["--advertise", host], IDLES);
    let mut first = start("a");
    first.await_event("running", 1);
    let (mut second, third) = (start("b"), start("c"));
    hosts.await_backups(2);
    hosts.world.ok(&["switchover", &hosts.name, "--to", "c"]);
    third.await_event("running", 1);
    hosts.await_backups(2);

    hosts.world.ok(&["pause", &hosts.name]);
    third.end();
    // Nobody takes over, and no host that starts does, except the one that ran the program.
    first.end();
    first = start("a");
    first.await_event("standing_by", 1);
    let third = start("c");
    third.await_event("running", 1);
    third.process.kill();
    eventually(|| hosts.status().contains("NO PRIMARY"));
    let runs = || (first.said() + &second.said()).contains("running");
    assert!(!runs());
    hosts.world.ok(&["resume", &hosts.name]);
    eventually(runs);

    hosts.await_backups(1);
    hosts.world.ok(&["stop", &hosts.name]);
    assert_eq!((first.process.wait(), second.process.wait()), (0, 0));
    assert_eq!((first.said() + &second.said()).matches("running").count(), 1);
}

#[test]
fn a_preferred_host_takes_over() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    hosts
        .host_with("b", &["--prefer"], IDLES)
        .await_event("running", 1);
}

#[test]
fn a_preferred_host_that_warns_leaves_the_program_alone() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    let unfit = hosts.host_with("b", &["--prefer", "--on-release", "/not/deployed"], IDLES);
    hosts.await_backups(1);
    // This one asks later than the other would have.
    let fit = hosts.host_with("c", &["--prefer"], IDLES);
    fit.await_event("running", 1);
    assert!(!unfit.said().contains("running"), "{}", unfit.said());
}

#[test]
fn the_program_reads_the_input_and_what_the_stop_command_prints() {
    for options in [&[][..], &["--stop-command", "echo stop"]] {
        let Some(hosts) = Hosts::new() else { return };
        let script = "while read line; do echo got $line; [ $line = stop ] && exit; done";
        let (mut host, mut input) = Process::start_fed(hosts.command("a", options, script));
        writeln!(input, "save").unwrap();
        assert_eq!(host.line(), "got save");
        host.signal(Signal::TERM);
        if !options.is_empty() {
            assert_eq!(host.line(), "got stop");
        }
        assert_eq!(host.wait(), 0);
    }
}

#[test]
fn a_job_never_starts_again_on_the_rest_of_its_input() {
    let Some(hosts) = Hosts::new() else { return };
    let script =
        r#"read line; echo $line >> "$OUT/read"; [ -e failed ] || { touch failed; exit 7; }; rm failed"#;
    hosts.write("input", "begin\ndelete\n");
    let mut from_file = hosts.command("a", &[], script);
    from_file.stdin(std::fs::File::open(hosts.world.path("input")).unwrap());
    assert!(from_file.output().unwrap().status.success());
    assert_eq!(hosts.read("read"), "begin\nbegin\n");
    let (mut host, mut input) = Process::start_fed(hosts.command("a", &[], script));
    input.write_all(b"first\nsecond\n").unwrap();
    assert_eq!(host.wait(), 1);
    assert_eq!(hosts.read("read"), "begin\nbegin\nfirst\n");
}

#[test]
fn a_stop_command_that_fails_is_followed_by_the_signal() {
    let Some(hosts) = Hosts::new() else { return };
    let host = hosts.host_with("a", &["--stop-command", "false", "--stop-within", "10m"], IDLES);
    host.await_event("running", 1);
    host.end();
    assert!(hosts.read("a.log").contains("--stop-command failed"));
}

#[test]
fn a_job_with_a_signal_handler_runs_once() {
    let Some(hosts) = Hosts::new() else { return };
    let script =
        r#"trap 'exit 1' TERM; until [ -f "$OUT/go" ]; do sleep 0.01; done; echo paid >> "$OUT/sent""#;
    let (mut first, mut second) = hosts.pair(&[], script);
    hosts.write("go", "");
    assert_eq!([first.process.wait(), second.process.wait()], [0, 0]);
    assert_eq!(hosts.read("sent"), "paid\n");
}

#[test]
fn a_server_in_the_background_or_behind_a_script_saves_its_state_at_a_switchover() {
    for (end, time) in [("", "10m"), ("wait", "10m"), ("trap '' TERM; wait", "2s")] {
        let Some(hosts) = Hosts::new() else { return };
        let script = format!(
            "(trap 'echo saved > state; exit' TERM; echo up $(cat state); while sleep 0.01; do :; done) & {end}"
        );
        let (first, second) = hosts.pair(&["--stop-within", time], &script);
        assert_eq!(first.process.line(), "up");
        hosts.switch_over();
        assert_eq!(second.process.line(), "up saved");
    }
}

#[test]
fn a_switchover_or_a_stop_that_had_to_kill_the_program_fails() {
    let Some(hosts) = Hosts::new() else { return };
    let script = format!(r#"[ -f "$OUT/obeys" ] || trap '' TERM; echo up; {IDLES}"#);
    let (first, second) = hosts.pair(&["--stop-within", "1s"], &script);
    assert_eq!(first.process.line(), "up");
    hosts.write("obeys", "");
    hosts.world.fails(&["switchover", &hosts.name], 1, "was killed");
    assert_eq!(second.process.line(), "up");
    hosts.await_backups(1);
    hosts.world.ok(&["switchover", &hosts.name]);
    assert_eq!(first.process.line(), "up");
    hosts.await_backups(1);
    std::fs::remove_file(hosts.world.path("obeys")).unwrap();
    hosts.world.ok(&["switchover", &hosts.name]);
    assert_eq!(second.process.line(), "up");
    hosts.world.fails(&["stop", &hosts.name], 1, "was killed");
}

#[test]
fn a_program_is_started_again_after_its_stage_was_killed() {
    let Some(hosts) = Hosts::new() else { return };
    let host = hosts.host("a", IDLES);
    host.await_event("running", 1);
    let all = below(host.process.id()).into_iter().map(|id| id.to_string());
    // Some end with the others before they get the signal.
    Command::new("sh")
        .args(["-c", r#"kill -9 "$@""#, "sh"])
        .args(all)
        .status()
        .unwrap();
    host.await_event("running", 2);
}

#[test]
fn a_manager_and_an_address_that_come_later_are_waited_for() {
    let Some(mut hosts) = Hosts::new() else { return };
    let command = hosts.command(
        "a",
        &[
            "--retry-for",
            "0s",
            "--listen",
            "192.0.2.1:7000",
            "--port",
            "7001",
            "--hide-clients",
        ],
        IDLES,
    );
    let address = hosts.serve.stop();
    let host = Host::of(&hosts.world, "a", command);
    host.await_words("waiting for it");
    hosts.serve = hosts.world.serve_again(&address);
    host.await_event("running", 1);
}

#[test]
fn a_standby_that_could_not_serve_is_not_ok() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host_with("a", &["--advertise", &vacant(1).to_string()], IDLES);
    first.await_event("running", 1);
    let warns = |words: &str| {
        eventually(|| hosts.status().contains(words));
        assert!(!hosts.status().starts_with("ok"));
    };

    let mut command = hosts.command("b", &[], IDLES);
    std::fs::create_dir(hosts.world.path("bin")).unwrap();
    command.env("PATH", hosts.world.path("bin"));
    let second = Host::of(&hosts.world, "b", command);
    warns("this host cannot take over");
    std::os::unix::fs::symlink("/bin/sh", hosts.world.path("bin/sh")).unwrap();
    eventually(|| hosts.status().starts_with("ok"));
    second.end();

    let second = hosts.host_with("b", &["--workdir", "/not/deployed"], IDLES);
    warns("--workdir /not/deployed is missing");
    second.end();

    let listen = vacant(2).to_string();
    let second = hosts.host_with("b", &["--listen", &listen, "--port", "1"], IDLES);
    second.await_event("standing_by", 1);
    let _client = TcpStream::connect(&listen).unwrap();
    warns("was not forwarded");
    second.end();

    let _second = hosts.host_with("b", &["--check", "false"], "exit 7");
    hosts.await_backups(1);
    assert_ne!(hosts.world.run(&["switchover", &hosts.name]).code, 0);
    warns("failed on this host (exit code 7)");
}

#[test]
fn a_standby_notices_another_server_at_the_port_of_its_check() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    let _second = {
        let foreign = TcpListener::bind("127.0.0.1:0").unwrap();
        let check = format!("tcp:{}", foreign.local_addr().unwrap());
        std::thread::spawn(move || foreign.incoming().for_each(drop));
        // Nothing has the relay's --port, which must not hide the check's.
        hosts.host_with(
            "b",
            &["--check", &check, "--listen", "127.0.0.1:0", "--port", "1"],
            IDLES,
        )
    };
    hosts.await_backups(1);
    // The program must not run on this machine, where it could be the one that answers.
    hosts.world.ok(&["pause", &hosts.name]);
    first.end();
    eventually(|| hosts.status().contains("--check passes on this host"));
}

#[test]
fn a_standby_notices_a_silent_process_at_the_port_of_its_program() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    let foreign = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = foreign.local_addr().unwrap().port().to_string();
    let _second = hosts.host_with("b", &["--listen", "127.0.0.1:0", "--port", &port], IDLES);
    hosts.await_backups(1);
    hosts.world.ok(&["pause", &hosts.name]);
    first.end();
    eventually(|| hosts.status().contains("--port is taken on this host"));
}

#[test]
fn a_switchover_that_waits_for_the_programs_end_says_so() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"trap '' TERM; echo up; until [ -f "$OUT/may_end" ]; do sleep 0.01; done"#;
    let (first, second) = hosts.pair(&["--stop-within", "10m"], script);
    assert_eq!(first.process.line(), "up");
    eventually(|| {
        let late = hosts.world.run(&["switchover", &hosts.name, "--timeout", "2s"]);
        late.stderr.contains("it ends the program") || hosts.status().contains("it ends the program")
    });
    hosts.write("may_end", "");
    second.await_event("running", 1);
}

#[test]
fn a_second_start_on_the_serving_host_runs_no_hook() {
    let Some(hosts) = Hosts::new() else { return };
    let options = ["--on-release", "echo released > $OUT/hooks"];
    let first = hosts.host_with("a", &options, IDLES);
    first.await_event("running", 1);
    let mut again = Host::of(&hosts.world, "again", hosts.command("a", &options, IDLES));
    assert_ne!(again.process.wait(), 0);
    assert!(again.said().contains("in use"), "{}", again.said());
    assert_eq!(hosts.read("hooks"), "");
}

#[test]
fn a_host_that_is_started_after_pause_and_stop_runs_the_program_when_the_pause_ends() {
    let Some(hosts) = Hosts::new() else { return };
    let (mut first, mut second) = hosts.pair(&[], IDLES);
    hosts.world.ok(&["pause", &hosts.name]);
    hosts.world.ok(&["stop", &hosts.name]);
    assert_eq!((first.process.wait(), second.process.wait()), (0, 0));
    let second = hosts.host("b", IDLES);
    hosts.await_backups(1);
    hosts.world.ok(&["resume", &hosts.name]);
    second.await_event("running", 1);
}

#[test]
fn a_stop_that_has_not_reached_the_serving_host_fails() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, _second) = hosts.pair(&["--suspect-after", "10m"], IDLES);
    first.process.stop();
    let stop = hosts.world.run(&["stop", &hosts.name]);
    assert!(
        stop.code != 0 && stop.stderr.contains("may go on"),
        "{}",
        stop.stderr
    );
}

#[test]
fn a_closed_terminal_ends_the_host_in_good_order() {
    let Some(hosts) = Hosts::new() else { return };
    let run = hosts.command("a", &["--on-release", "echo released"], IDLES);
    // The tests themselves may run under `nohup`.
    let mut command = hosts.world.on(Command::new("env"), &["--default-signal=HUP"]);
    command.arg(run.get_program()).args(run.get_args());
    let mut host = Host::of(&hosts.world, "a", command);
    host.await_event("running", 1);
    host.process.signal(Signal::HUP);
    assert_eq!(host.process.line(), "released");
    assert_eq!(host.process.wait(), 0);
}

#[test]
fn a_host_whose_log_nobody_reads_takes_over() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    let (_unread, mut log) = UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write(b"full").is_ok() {}
    log.set_nonblocking(false).unwrap();
    let command = hosts.command("b", &["-vv"], &format!("echo up; {IDLES}"));
    let second = Process::start_with(command, OwnedFd::from(log).into());
    hosts.await_backups(1);
    first.process.kill();
    assert_eq!(second.line(), "up");
}

#[test]
fn an_earlier_stop_does_not_end_the_standby_of_a_later_owner() {
    let Some(hosts) = Hosts::new() else { return };
    let (mut first, mut second) = hosts.pair(&[], IDLES);
    hosts.world.ok(&["stop", &hosts.name]);
    assert_eq!((first.process.wait(), second.process.wait()), (0, 0));
    let context = Context::load(&hosts.world.path("context.json")).unwrap();
    let session = Session::connect(&context).unwrap();
    let owner = session
        .declaring(outlive::layers::Declaration::maintenance())
        .primary(&hosts.name, &OpenOptions::default())
        .unwrap();
    let second = hosts.host("b", IDLES);
    hosts.await_backups(1);
    drop(owner);
    second.await_event("running", 1);
}

#[test]
fn a_pause_outlasts_the_manager_and_all_hosts() {
    let Some(mut hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&[], IDLES);
    hosts.world.ok(&["pause", &hosts.name]);
    second.process.kill();
    first.end();
    let address = hosts.serve.stop();
    hosts.serve = hosts.world.serve_again(&address);
    let second = hosts.host("b", IDLES);
    eventually(|| hosts.status().contains("PAUSED"));
    second.await_event("standing_by", 1);
    assert!(!second.said().contains("running"), "{}", second.said());
    hosts.world.ok(&["resume", &hosts.name]);
    second.await_event("running", 1);
}

#[test]
fn a_stop_ends_a_returning_standby_although_the_region_was_opened_since() {
    let Some(hosts) = Hosts::new() else { return };
    let (mut first, mut second) = hosts.pair(&[], IDLES);
    second.process.stop();
    hosts.world.ok(&["stop", &hosts.name]);
    assert_eq!(first.process.wait(), 0);
    // As the manager does, to resync a mirror.
    let context = Context::load(&hosts.world.path("context.json")).unwrap();
    let session = Session::connect(&context).unwrap();
    let owner = session
        .declaring(outlive::layers::Declaration::maintenance())
        .primary(&hosts.name, &OpenOptions::default())
        .unwrap();
    owner.close().unwrap();
    second.process.signal(Signal::CONT);
    assert_eq!(second.process.wait(), 0);
    assert!(!second.said().contains("running"), "{}", second.said());
}

#[test]
fn a_standby_with_other_arguments_takes_over_only_if_no_fitter_one_does() {
    let Some(hosts) = Hosts::new() else { return };
    let patience = |time| ["--suspect-after", time];
    let (first, fit) = hosts.pair(&patience("3s"), IDLES);
    // By its patience alone, it would be the first.
    let unfit = hosts.host_with("c", &patience("2500ms"), "exec sleep 999");
    hosts.await_backups(2);
    first.process.stop();
    fit.await_event("running", 1);
    assert!(!unfit.said().contains("taken_over"), "{}", unfit.said());
    fit.process.kill();
    unfit.await_event("running", 1);
}
