//! `outlive restore --in-place`: a program gets the files of an earlier moment, and a way back.

use std::fs;
use std::os::unix::fs::MetadataExt;

use serde_json::Value;

use super::{Host, Hosts, eventually};
use crate::support::{Process, noise};

/// Says what the directory holds at each start, in a file outside it.
const TELLS: &str =
    r#"echo $(ls) $(cat order) > "$OUT/seen.new"; mv "$OUT/seen.new" "$OUT/seen"; exec sleep 1000"#;

impl Hosts {
    /// Returns the two hosts, and the time at which the stored backup has an order that is paid.
    fn backed_up(&self) -> ([Host; 2], String) {
        fs::create_dir(self.world.path("a")).unwrap();
        fs::write(self.world.path("a/large"), noise(1, 8 << 20)).unwrap();
        self.write("a/order", "paid");
        let hosts = self.pair(&[], TELLS).into();
        let stored = self
            .world
            .json(&["backup", &self.name, "--to", &self.store()])
            .pop()
            .unwrap();
        (hosts, moment(&stored["until_unix_ms"]))
    }

    fn store(&self) -> String {
        self.world.path("stored").to_str().unwrap().to_owned()
    }

    fn enter(&self, script: &str) {
        self.world
            .ok(&["run", "--name", &self.name, "--enter", "--", "sh", "-c", script]);
    }

    fn follow(&self) -> Process {
        let follower = Process::start(self.world.command([
            "backup",
            &self.name,
            "--to",
            &self.store(),
            "--follow",
            "--json",
        ]));
        while follower.json_line()["event"] != "following" {}
        follower
    }

    fn generation(&self) -> Value {
        self.world.json(&["region", "show", &self.name])[0]["generation"].clone()
    }

    /// Returns the way back.
    fn restore(&self, at: &str, seen: &str) -> String {
        self.write("seen", "");
        let restored = self
            .world
            .json(&["restore", &self.store(), "--in-place", "--at", at])
            .remove(0);
        eventually(|| self.read("seen").trim_end() == seen);
        eventually(|| self.status().starts_with("ok"));
        moment(&restored["replaced_unix_ms"])
    }
}

fn moment(unix_ms: &Value) -> String {
    let ms = unix_ms.as_i64().unwrap();
    jiff::Timestamp::from_millisecond(ms).unwrap().to_string()
}

#[test]
fn a_running_program_is_restored_without_copying_what_is_the_same_and_can_go_back() {
    let Some(hosts) = Hosts::new() else { return };
    let (_hosts, paid) = hosts.backed_up();
    hosts.enter("echo lost > order; touch new; echo x | dd of=large seek=9 conv=notrunc status=none");
    let inodes = || {
        ["a", "b"].map(|it| {
            hosts
                .world
                .path(&format!("{it}.outlive/large"))
                .metadata()
                .unwrap()
                .ino()
        })
    };
    let written = || {
        hosts.world.json(&["status"])[0]["units"][0]["bytes_written"]
            .as_u64()
            .unwrap()
    };
    let before = (inodes(), written());

    let back = hosts.restore(&paid, "large order paid");
    assert_eq!(inodes(), before.0);
    assert!(written() - before.1 < 1 << 20, "{}", written() - before.1);
    for host in ["a", "b"] {
        assert!(fs::read(hosts.world.path(&format!("{host}.outlive/large"))).unwrap() == noise(1, 8 << 20));
        assert!(!hosts.world.path(&format!("{host}.aside")).exists());
    }
    hosts.world.ok(&["scrub", &hosts.name]);
    hosts.restore(&back, "large new order lost");
    hosts.world.ok(&["backup", "verify", &hosts.store()]);
}

#[test]
fn a_backup_that_follows_goes_on_and_has_the_files_before_and_after() {
    let Some(hosts) = Hosts::new() else { return };
    let (_hosts, paid) = hosts.backed_up();
    let _follower = hosts.follow();
    hosts.enter("echo lost > order");
    let back = hosts.restore(&paid, "large order paid");
    hosts.enter("touch later");
    let again = hosts.restore(&back, "large order lost");
    hosts.restore(&again, "large later order paid");
}

#[test]
fn a_restore_keeps_the_size_that_the_hosts_allow() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir(hosts.world.path("a")).unwrap();
    fs::write(hosts.world.path("a/large"), noise(1, 30 << 20)).unwrap();
    let _hosts = hosts.pair(&["--max-size", "64MiB"], TELLS);
    let store = hosts.store();
    let stored = hosts.world.json(&["backup", &hosts.name, "--to", &store]).pop();
    let at = moment(&stored.unwrap()["until_unix_ms"]);
    hosts.enter(
        "mv large old; for part in $(seq 30); do truncate -s -1M old; head -c 1M /dev/urandom >> new; done",
    );
    let refused = hosts.world.run(&["restore", &store, "--in-place", "--at", &at]);
    assert!(refused.stderr.contains("--max-size"), "{}", refused.stderr);
    assert_eq!(
        hosts.world.json(&["region", "show", &hosts.name])[0]["size"],
        64 << 20
    );
}

#[test]
fn a_damaged_backup_is_refused_before_the_program_is_ended() {
    let Some(hosts) = Hosts::new() else { return };
    let (_hosts, paid) = hosts.backed_up();
    let store = hosts.store();
    assert!(
        hosts
            .world
            .run(&["restore", &store, "--in-place"])
            .stderr
            .contains("needs --at")
    );
    assert!(super::shell(&format!(
        "find {store} -type f -size +1M -exec truncate -s 9 {{}} +"
    )));
    let failed = hosts.world.run(&["restore", &store, "--in-place", "--at", &paid]);
    assert!(
        failed.code != 0 && failed.stderr.contains("damaged"),
        "{}",
        failed.stderr
    );
    assert_eq!(hosts.generation(), 1);
}

#[test]
fn a_restore_that_is_interrupted_leaves_the_program_its_files() {
    let Some(hosts) = Hosts::new() else { return };
    let (_hosts, paid) = hosts.backed_up();
    // The restore ends the program, and then waits for this process to store the last commit.
    let follower = hosts.follow();
    follower.stop();
    hosts.enter("echo lost > order");
    hosts.write("seen", "");
    let restore =
        Process::start(
            hosts
                .world
                .command(["restore", &hosts.store(), "--in-place", "--at", &paid]),
        );
    eventually(|| hosts.generation() == 2);
    restore.kill();
    eventually(|| hosts.read("seen") == "large order lost\n");
    hosts.await_backups(1);
}
