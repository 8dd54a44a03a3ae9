//! A program's hosts outlast another site that answers at the address of theirs.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::{Hosts, IDLES};
use crate::support::World;
use crate::support::site::eventually;

const SMALL: [&str; 2] = ["--size", "16MiB"];
const WAITS: &str = r#""problem":"no access: the server"#;

#[test]
fn the_program_runs_again_when_its_own_site_returns() {
    let Some(mut hosts) = Hosts::new() else { return };
    let script = format!(r#"echo start >> log; sync log; cp log "$OUT/seen"; {IDLES}"#);
    let (first, second) = hosts.pair(&SMALL, &script);
    eventually(|| hosts.read("seen") == "start\n");
    let other = World::new();
    let intruder = other.serve_again(&hosts.serve.kill());
    first.await_words(WAITS);
    second.await_words(WAITS);

    hosts.serve = hosts.world.serve_again(&intruder.kill());
    eventually(|| hosts.read("seen").starts_with("start\nstart\n"));
    hosts.await_backups(1);
}

#[test]
fn a_host_waits_for_the_restore_and_keeps_its_newer_files() {
    let Some(mut hosts) = Hosts::new() else { return };
    let [place, key] = ["backup", "key"].map(|name| hosts.world.path(name).display().to_string());
    hosts.write("key", "r2mYc0Vw7kq1Zb8Ht5Jx3Ln6Pd9Sf4Ga+Ue/Oi0CyA8=");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(
        hosts.host_with("a", &SMALL, "echo early > orders").process.wait(),
        0
    );
    hosts
        .world
        .ok(&["backup", "--all", "--to", &place, "--key-file", &key]);
    let script = format!("echo late > orders; sync orders; echo synced; {IDLES}");
    let mut host = hosts.host_with("a", &SMALL, &script);
    assert_eq!(host.process.line(), "synced");

    let new = World::new();
    hosts.serve = new.serve_again(&hosts.serve.kill());
    host.await_words(WAITS);
    new.ok(&["restore", &place, "--all", "--key-file", &key]);
    host.await_words("the region was replaced");
    assert_eq!(host.process.wait(), 1);

    fs::remove_file(host.files().join(".outlive-run")).unwrap();
    let mut host = hosts.host_with("a", &["--adopt", "--size", "16MiB"], "grep late orders");
    assert_eq!(host.process.wait(), 0, "{}", host.said());
}

#[test]
fn a_revoked_host_does_not_wait() {
    let Some(hosts) = Hosts::new() else { return };
    let context = hosts.world.path("shop.json").display().to_string();
    hosts
        .world
        .ok(&["access", "issue", "shop", "--administrator", "--output", &context]);
    let mut host = hosts.host_with("a", &["--size", "16MiB", "--context", &context], IDLES);
    host.await_event("running", 1);
    hosts.world.ok(&["access", "revoke", "shop", "--yes"]);
    assert_ne!(host.process.wait(), 0, "{}", host.said());
}

#[test]
fn after_the_loss_of_the_region_no_host_fills_it_until_one_is_chosen() {
    let Some(hosts) = Hosts::new() else { return };
    let script = format!("[ -e balance ] || echo old > balance; sync; cat balance; {IDLES}");
    let (first, second) = hosts.pair(&SMALL, &script);
    eventually(|| hosts.read("b.outlive/balance") == "old\n");
    second.end();
    hosts.write("a/balance", "new\n");
    first.end();
    hosts.world.ok(&["region", "rename", &hosts.name, "lost"]);
    for (name, role) in [("b", "only kept as a backup host"), ("a", "ran the program on")] {
        let mut refused = hosts.host_with(name, &SMALL, &script);
        assert_eq!(refused.process.wait(), 1);
        assert!(refused.said().contains(role), "{}", refused.said());
    }
    let adopted = hosts.host_with("a", &["--adopt", "--size", "16MiB"], &script);
    assert_eq!(adopted.process.line(), "new");
}

#[test]
fn a_directory_fills_a_region_of_another_site_only_if_it_is_adopted() {
    let Some(hosts) = Hosts::new() else { return };
    let mut host = hosts.host_with("a", &SMALL, "echo stale > orders");
    assert_eq!(host.process.wait(), 0);
    let other = World::new();
    let _serve = other.serve();
    let run = ["run", "--name", &hosts.name, "--size", "16MiB", "--dir"];
    let run = [&run[..], &[host.dir.to_str().unwrap()]].concat();
    let with = |options: &[&'static str]| [&run, options, &["--", "grep", "stale", "orders"]].concat();
    other.fails(&with(&[]), 1, "another site");
    other.fails(&["region", "show", &hosts.name], 3, &hosts.name);
    other.ok(&["region", "create", &hosts.name, "--directory", "--size", "16MiB"]);
    let refused = other.run(&with(&["--replace"]));
    assert!(
        refused.code == 1 && refused.stderr.contains("another site"),
        "{}",
        refused.stderr
    );
    other.ok(&with(&["--adopt"]));
    other.ok(&with(&[]));
}
