//! What a program gets, and what its supervisor hears of it.

use std::error::Error;

use outlive_run::program::{Program, ProgramOptions};

use crate::support::{As, BOTH, prepared, send, serving, until};

/// Runs the script, and returns its first line, or how it ended.
fn said(user: As, options: &[&str], script: &str) -> Option<String> {
    let mut supervisor = serving(user, options, &["sh", "-c", script])?;
    supervisor.order("run");
    Some(supervisor.hear())
}

#[test]
fn exit_codes_and_signals_pass() {
    for user in BOTH {
        for (script, code) in [("exit 0", "0"), ("exit 3", "3"), ("kill -9 $$", "137")] {
            let Some(ended) = said(user, &[], script) else {
                continue;
            };
            assert_eq!(ended.split(' ').nth(1), Some(code), "{ended}");
        }
    }
}

#[test]
fn signals_reach_the_program_from_the_supervisor_and_from_others() {
    let script = "for name in TERM INT HUP USR1 USR2; do trap \"echo $name\" $name; done; echo ready
                  while :; do sleep 1000 & wait; done";
    for user in BOTH {
        let Some(mut supervisor) = serving(user, &[], &["sh", "-c", script]) else {
            continue;
        };
        supervisor.order("run");
        assert_eq!(supervisor.hear(), "ready");
        for (name, number) in [("TERM", 15), ("INT", 2), ("HUP", 1), ("USR1", 10), ("USR2", 12)] {
            supervisor.order(&format!("signal {number}"));
            assert_eq!(supervisor.hear(), name);
            send(name, &supervisor.init);
            assert_eq!(supervisor.hear(), name);
        }
        supervisor.order("signal 9");
        assert!(supervisor.hear().starts_with("ended 137"));
    }
}

#[test]
fn the_program_is_in_the_served_directory_with_a_low_number() {
    for user in BOTH {
        // `/proc` shows only the init and the program.
        let Some(line) = said(user, &[], "set /proc/[0-9]*; echo $(ls) $$ $(id -u) $#") else {
            continue;
        };
        assert_eq!(line, format!("served 2 {} 2", user.id()));
    }
}

#[test]
fn a_program_starts_with_its_own_session_and_without_blocked_signals() {
    for user in BOTH {
        // Process 1 leads the session. It has no terminal, so that none can stop the program.
        let script = "echo $(cut -d' ' -f6,7 /proc/self/stat) $(grep SigBlk /proc/self/status)";
        let Some(line) = said(user, &[], script) else {
            continue;
        };
        assert_eq!(line, "1 0 SigBlk: 0000000000000000");
    }
}

#[test]
fn a_stale_pid_file_names_nobody() {
    for user in BOTH {
        // Of an earlier life: the program itself had number 2, and its children the next ones.
        let script = "for pid in 3 4 5 50 500; do kill -0 $pid 2>/dev/null && echo $pid lives; done; echo $$";
        let Some(line) = said(user, &[], script) else {
            continue;
        };
        assert_eq!(line, "2");
    }
}

#[test]
fn root_can_run_a_program_as_another_user() {
    let script = "echo $(id -un) $(id -Gn) $USER $HOME $(umask) $(ulimit -Sn)";
    let Some(line) = said(
        As::Root,
        &["--user", "daemon", "--umask", "027", "--open-files", "500"],
        script,
    ) else {
        return;
    };
    let expected = std::process::Command::new("sh")
        .args([
            "-c",
            "echo daemon $(id -Gn daemon) daemon $(getent passwd daemon | cut -d: -f6) 0027 500",
        ])
        .output()
        .unwrap();
    assert_eq!(line, String::from_utf8_lossy(&expected.stdout).trim_end());
}

#[test]
fn an_ordinary_user_hears_what_needs_root() {
    for (options, said) in [
        (["--user", "root"], "only root can run a program as root"),
        (["--shared", "--shared"], "shared_mount"),
    ] {
        let Some(prepared) = prepared(As::Ordinary, &options, &["true"]) else {
            return;
        };
        let error = prepared.err().expect("refused");
        assert!(error.contains(said), "{error}");
    }
}

#[test]
fn a_file_is_no_directory() {
    let program = ProgramOptions {
        command: vec!["true".into()],
        directory: "/etc/passwd".into(),
        ..ProgramOptions::default()
    };
    let error = Program::prepare(&program).err().unwrap();
    assert_eq!(error.to_string(), "cannot use the directory /etc/passwd");
    assert_eq!(error.source().unwrap().to_string(), "not a directory");
}

#[test]
fn an_unknown_user_is_named() {
    let Some(prepared) = prepared(As::Root, &["--user", "nobody-here"], &["true"]) else {
        return;
    };
    assert_eq!(
        prepared.err().unwrap(),
        "error there is no user nobody-here on this host"
    );
}

#[test]
fn a_missing_program_is_named_and_can_be_tried_again() {
    for user in BOTH {
        let Some(mut supervisor) = serving(user, &[], &["no-such-program"]) else {
            continue;
        };
        for _ in 0..2 {
            let error = supervisor.ask("run");
            assert!(error.contains("no-such-program was not found"), "{error}");
        }
    }
}

#[test]
fn a_program_that_failed_is_started_again_without_what_it_left() {
    for user in BOTH {
        let Some(mut supervisor) = serving(user, &[], &["sh", "-c", "sleep 1000 & exit 3"]) else {
            continue;
        };
        for _ in 0..3 {
            supervisor.order("run");
            let ended = supervisor.hear();
            assert!(ended.starts_with("ended 3"), "{ended}");
            until("only the init is left", || supervisor.processes() == 1);
        }
    }
}
