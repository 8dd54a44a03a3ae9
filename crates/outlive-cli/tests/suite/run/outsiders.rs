//! Processes that `run` has not started, and cannot stop, write to the directory or below it.

use std::fs;
use std::process::{Command, Stdio};

use super::{Hosts, IDLES, Process, eventually};

const WARNING: &str = "only processes outside the program write";

/// Starts a process that has written to this file, and keeps it open.
fn writer(hosts: &Hosts, file: &str) -> Process {
    let mut command = Command::new("sh");
    command.args([
        "-c",
        r#"exec 3>> "$0"; echo order >&3; echo open; exec sleep 1000"#,
    ]);
    command.arg(hosts.world.path(file));
    command.stdout(Stdio::piped());
    let process = Process::start(command);
    assert_eq!(process.line(), "open");
    process
}

#[test]
fn a_server_outside_the_program_is_warned_of_until_it_ends_or_the_program_writes() {
    let Some(hosts) = Hosts::new() else { return };
    let script = format!(r#"until [ -f "$OUT/go" ]; do sleep 0.05; done; echo own > own; {IDLES}"#);
    let _pair = hosts.pair(&[], &script);
    let server = writer(&hosts, "a/orders");
    let named = format!("such as process {} (sleep)", server.id());
    eventually(|| hosts.status().contains(WARNING) && hosts.status().contains(&named));
    server.kill();
    eventually(|| hosts.status().starts_with("ok"));

    let _server = writer(&hosts, "a/orders");
    eventually(|| hosts.status().contains(WARNING));
    hosts.write("go", "");
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn an_entered_command_writes_for_the_program() {
    let Some(hosts) = Hosts::new() else { return };
    let _pair = hosts.pair(&[], IDLES);
    let _server = writer(&hosts, "a/orders");
    eventually(|| hosts.status().contains(WARNING));
    let entered = ["run", "--name", &hosts.name, "--enter", "--", "touch", "own"];
    hosts.world.ok(&entered);
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn a_host_is_not_ready_while_another_process_writes_below_its_mount() {
    let Some(hosts) = Hosts::new() else { return };
    // The check passes whoever answers it, as one through a balancer does.
    let (first, second) = hosts.pair(&["--check", "true"], &format!("touch orders; {IDLES}"));
    eventually(|| second.files().join("orders").exists());
    let stale = writer(&hosts, "b.outlive/orders");
    second.await_words("set aside");
    hosts.await_backups(1);
    first.end();
    second.await_event("running", 1);
    let why = format!("not ready yet: process {} (sleep) has", stale.id());
    eventually(|| hosts.status().contains(&why));
    assert!(!second.said().contains(r#""ready""#), "{}", second.said());
    stale.kill();
    second.await_event("ready", 1);
}

#[test]
fn a_file_is_kept_by_its_mount_and_not_by_its_path() {
    let Some(hosts) = Hosts::new() else { return };
    for folder in ["data", "cache"] {
        fs::create_dir(hosts.world.path(folder)).unwrap();
    }
    // As a container has its volumes: the directory at another path, and another file system in it.
    let script = r#"exec unshare --mount sh -c '
        mkdir -p uploads; mount --bind "$0" "$OUT/data"; mount -t tmpfs volume "$OUT/cache"
        mount -t tmpfs volume "$0/uploads"
        exec 3> "$OUT/data/0.db" 4> "$OUT/cache/0.db" 5> "$0/uploads/0.db" sleep 1000' "$1""#;
    let cache = hosts.world.path("cache").display().to_string();
    let host = hosts.host_with("a", &["--not-kept", &cache], script);
    host.await_words(&format!(
        "accept that with `--not-kept {}/uploads`",
        host.dir.display()
    ));
    host.end();
    let uploads = hosts.world.path("a/uploads").display().to_string();
    let host = hosts.host_with("a", &["--not-kept", &uploads], script);
    host.await_words(&format!("accept that with `--not-kept {cache}`"));
    let script = script.replace("$OUT/cache/0.db", "$OUT/z.db");
    host.end();
    let host = hosts.host_with("a", &["--not-kept", &uploads], &script);
    host.await_words("z.db, which is outside");
    assert!(!host.said().contains("data/0.db"), "{}", host.said());
}
