//! Commands in the namespaces of a running program.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use crate::support::{As, BOTH, Supervisor, send, serving};

/// Starts a command that never ends, and waits until it speaks. Its process is in the namespace
/// earlier than that, while it can still fail to enter the directory.
fn staying_inside(supervisor: &Supervisor, name: &str) -> Child {
    let mut command = supervisor.enter(&[], name, &["sh", "-c", "echo inside; exec sleep 1000"]);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("a process");
    let mut said = BufReader::new(child.stdout.take().expect("piped")).lines();
    assert_eq!(said.next().and_then(Result::ok).as_deref(), Some("inside"));
    child
}

#[test]
fn a_command_sees_what_the_program_sees_and_ends_with_it() {
    for user in BOTH {
        let name = format!("test/{}/sees", std::process::id());
        let Some(mut supervisor) = serving(user, &["--name", &name], &["sleep", "1000"]) else {
            continue;
        };
        supervisor.order("run");
        let seen = supervisor
            .enter(&[], &name, &["sh", "-c", "ls; id -u; exit 7"])
            .output()
            .unwrap();
        let expected = format!("served\n{}\n", user.id());
        assert_eq!(String::from_utf8_lossy(&seen.stdout), expected, "{seen:?}");
        assert_eq!(seen.status.code(), Some(7));
        let mut stays = staying_inside(&supervisor, &name);
        supervisor.kill();
        assert_eq!(stays.wait().unwrap().code(), Some(137));
        supervisor.expect_nothing_left();
        // The file of the killed supervisor is still there.
        let late = supervisor.enter(&[], &name, &["true"]).output().unwrap();
        let said = String::from_utf8_lossy(&late.stdout).into_owned();
        assert!(said.contains("does not run"), "{said}");
    }
}

#[test]
fn a_missing_command_ends_with_127() {
    for user in BOTH {
        let name = format!("test/{}/missing", std::process::id());
        let Some(supervisor) = serving(user, &["--name", &name], &["sleep", "1000"]) else {
            continue;
        };
        let missing = supervisor
            .enter(&[], &name, &["no-such-command"])
            .status()
            .unwrap();
        assert_eq!(missing.code(), Some(127));
    }
}

#[test]
fn root_can_enter_as_another_user() {
    let name = format!("test/{}/user", std::process::id());
    let Some(supervisor) = serving(As::Root, &["--name", &name], &["sleep", "1000"]) else {
        return;
    };
    let script = ["sh", "-c", "echo $(ls) $(id -un) $USER"];
    let seen = supervisor
        .enter(&["--user", "daemon"], &name, &script)
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8_lossy(&seen.stdout),
        "served daemon daemon\n",
        "{seen:?}"
    );
}

#[test]
fn a_stopped_command_does_not_keep_its_program_from_ending() {
    for user in BOTH {
        let name = format!("test/{}/stopped", std::process::id());
        let Some(mut supervisor) = serving(user, &["--name", &name], &["sleep", "1000"]) else {
            continue;
        };
        let mut stopped = staying_inside(&supervisor, &name);
        // The kernel keeps the namespace until the command's parent has noticed the end.
        send("STOP", &stopped.id().to_string());
        assert_eq!(supervisor.ask("kill"), "killed");
        send("CONT", &stopped.id().to_string());
        assert_eq!(stopped.wait().unwrap().code(), Some(137));
        supervisor.expect_nothing_left();
    }
}
