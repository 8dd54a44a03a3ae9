//! Nothing of a program outlives its supervisor.

use std::io::ErrorKind;

use outlive_run::program::remove_dead_mount;

use crate::support::{As, BOTH, send, serving, until};

#[test]
fn a_killed_supervisor_leaves_no_process_and_no_mount() {
    for user in BOTH {
        let Some(mut supervisor) = serving(user, &[], &["sh", "-c", "sleep 1000 & sleep 1000"]) else {
            continue;
        };
        supervisor.order("run");
        until("the program runs", || supervisor.processes() == 4);
        supervisor.kill();
        supervisor.expect_nothing_left();
    }
}

#[test]
fn a_program_that_changes_its_user_ends_with_the_supervisor() {
    let change = ["setpriv", "--reuid", "12345", "--clear-groups", "sleep", "1000"];
    let Some(mut supervisor) = serving(As::Root, &[], &change) else {
        return;
    };
    supervisor.order("run");
    until("the program runs", || supervisor.processes() == 2);
    supervisor.kill();
    supervisor.expect_nothing_left();
}

#[test]
fn a_daemon_ends_with_the_supervisor() {
    // Two forks, a session of its own, and no open files.
    let daemon = "(setsid sh -c 'sleep 1000 <&- >&- 2>&- &' &); echo forked; exec sleep 1000";
    for user in BOTH {
        let Some(mut supervisor) = serving(user, &[], &["sh", "-c", daemon]) else {
            continue;
        };
        supervisor.order("run");
        assert_eq!(supervisor.hear(), "forked");
        until("only the daemon and the program are left", || {
            supervisor.processes() == 3
        });
        supervisor.kill();
        supervisor.expect_nothing_left();
    }
}

#[test]
fn a_program_that_waits_for_an_answer_can_be_killed() {
    for user in BOTH {
        let Some(mut supervisor) = serving(user, &[], &["sh", "-c", "echo waits; cat unanswered"]) else {
            continue;
        };
        supervisor.order("run");
        assert_eq!(supervisor.hear(), "waits");
        until("a request is unanswered", || supervisor.processes() == 3);
        assert_eq!(supervisor.hear(), "asked");
        assert_eq!(supervisor.ask("kill"), "killed");
        supervisor.expect_nothing_left();
    }
}

#[test]
fn the_death_of_any_process_in_between_ends_the_program() {
    for user in BOTH {
        for victim in ["stage", "init"] {
            let Some(mut supervisor) = serving(user, &[], &["sleep", "1000"]) else {
                continue;
            };
            supervisor.order("run");
            match victim {
                "stage" => supervisor.kill_stage(),
                _ => send("KILL", &supervisor.init),
            }
            let said = supervisor.hear();
            assert!(said.contains("were killed"), "{victim}: {said}");
            supervisor.expect_nothing_left();
        }
    }
}

#[test]
fn a_shared_mount_is_seen_by_all_and_ends_with_the_supervisor() {
    let Some(mut supervisor) = serving(As::Root, &["--shared"], &["sleep", "1000"]) else {
        return;
    };
    supervisor.order("run");
    let directory = supervisor.directory();
    assert!(directory.join("served").exists());
    supervisor.kill();
    supervisor.expect_nothing_left();
    assert!(!directory.join("served").exists());
}

#[test]
fn a_shared_mount_ends_with_a_stage_that_is_killed() {
    let Some(mut supervisor) = serving(As::Root, &["--shared"], &["sleep", "1000"]) else {
        return;
    };
    supervisor.kill_stage();
    supervisor.kill();
    supervisor.expect_nothing_left();
}

#[test]
fn a_shared_mount_that_nobody_serves_any_more_can_be_removed() {
    let Some(mut supervisor) = serving(As::Root, &["--shared"], &["sleep", "1000"]) else {
        return;
    };
    let directory = supervisor.directory();
    assert!(!remove_dead_mount(&directory).unwrap());
    supervisor.kill_janitor();
    supervisor.kill_stage();
    supervisor.kill();
    until("the connection ends", || {
        std::fs::read_dir(&directory).is_err_and(|error| error.kind() == ErrorKind::NotConnected)
    });
    assert!(remove_dead_mount(&directory).unwrap());
    supervisor.expect_nothing_left();
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
fn a_program_that_succeeds_runs_until_its_last_process_ends() {
    let daemon = "(trap 'exit 7' USR1; while kill -0 $$ 2> /dev/null; do :; done; echo alone
                  while :; do sleep 0.01; done) &";
    for user in BOTH {
        let Some(mut supervisor) = serving(user, &[], &["sh", "-c", daemon]) else {
            continue;
        };
        for (signal, end) in [("signal 10", "ended 7"), ("signal 15", "ended 0")] {
            supervisor.order("run");
            assert_eq!(supervisor.hear(), "alone");
            supervisor.order(signal);
            assert!(supervisor.hear().starts_with(end));
        }
    }
}
