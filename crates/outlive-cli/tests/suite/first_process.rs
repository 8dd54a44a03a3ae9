//! The command as the first process of a container.

use std::process::Command;

use crate::support::{Process, World};

const OUTLIVE: &str = env!("CARGO_BIN_EXE_outlive");

#[test]
fn as_process_1_a_waiting_member_ends_at_sigterm() {
    let isolated = ["--user", "--map-root-user", "--pid", "--fork", "--kill-child"];
    let tried = Command::new("unshare").args(isolated).arg("true").output();
    if !tried.is_ok_and(|tried| tried.status.success()) {
        return println!("SKIPPED: no namespaces for processes");
    }
    let world = World::new();
    world.serve().stop();
    // The shell becomes the member. Its child signals it once it says that it waits.
    let script = "mkfifo \"$1\"; { grep -q 'waiting for it' \"$1\"; kill -TERM 1; } & \
                  exec \"$0\" kv --pair p --listen 127.0.0.1:0 --retry-for 0s 2> \"$1\"";
    let mut member = world.on(Command::new("unshare"), &isolated);
    member.args(["sh", "-c", script, OUTLIVE]).arg(world.path("said"));
    assert_eq!(Process::start(member).wait(), 143);
}
