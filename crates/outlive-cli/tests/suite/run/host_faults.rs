//! Hosts that are stuck, hang or crash, or are set up differently.

use std::fs;
use std::process::Command;
use std::thread;

use rustix::process::Signal;

use super::{COUNTS, Host, Hosts, IDLES, eventually};

/// Another program's directory as a disk. It hangs while that program's supervisor is stopped.
struct Disk {
    host: Host,
    _site: Hosts,
}

impl Disk {
    fn new() -> Option<Self> {
        Self::with(&[])
    }

    fn with(options: &[&str]) -> Option<Self> {
        let site = Hosts::new()?;
        let host = site.host_with("disk", options, IDLES);
        host.await_event("running", 1);
        Some(Self { host, _site: site })
    }

    /// Makes it the place of this host's directory.
    fn lend(&self, hosts: &Hosts, name: &str) {
        let dir = self.host.dir.join(name);
        fs::create_dir(&dir).unwrap();
        std::os::unix::fs::symlink(dir, hosts.world.path(name)).unwrap();
    }

    /// Drop the result before the hosts: a process that waits for a disk cannot be killed.
    fn hang(&self) -> Hanging<'_> {
        self.host.process.stop();
        Hanging(self)
    }
}

struct Hanging<'a>(&'a Disk);

impl Drop for Hanging<'_> {
    fn drop(&mut self) {
        self.0.host.process.signal(Signal::CONT);
    }
}

#[test]
fn a_file_that_the_disk_refuses_after_its_write_is_not_trusted() {
    // With the kernel's cache, this disk is full only when the pages are written back.
    let small = super::SMALL_AND_CACHED;
    let Some((disk, hosts)) = Disk::with(&small).zip(Hosts::new()) else {
        return;
    };
    disk.lend(&hosts, "b");
    let (first, second) = hosts.pair(&[], IDLES);
    fs::write(first.dir.join("large"), crate::support::noise(1, 20 << 20)).unwrap();
    second.await_words("was not written whole");
    eventually(|| !hosts.status().starts_with("ok"));
}

#[test]
fn a_switchover_commits_what_another_process_has_in_the_cache() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&["--cache", "--trust-syncs"], IDLES);
    let mut file = fs::File::create(first.dir.join("open")).unwrap();
    std::io::Write::write_all(&mut file, b"cached").unwrap();
    hosts.switch_over();
    second.await_event("running", 1);
    assert_eq!(fs::read(second.dir.join("open")).unwrap(), b"cached");
}

#[test]
fn a_standby_that_is_stuck_is_not_ready() {
    let Some((disk, hosts)) = Disk::new().zip(Hosts::new()) else {
        return;
    };
    disk.lend(&hosts, "b");
    let _hosts = hosts.pair(&[], COUNTS);
    // A slow machine may miss the time before the later verdict about the disk.
    let was_stuck = (0..5).any(|_| {
        eventually(|| hosts.status().starts_with("ok"));
        let (_hanging, mut status) = (disk.hang(), String::new());
        eventually(|| {
            status = hosts.status();
            status.contains("is stuck") || status.contains("hangs")
        });
        status.contains("NOT READY")
    });
    assert!(was_stuck);
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn a_program_whose_disk_hangs_is_moved_although_none_of_its_changes_waits() {
    let Some((disk, hosts)) = Disk::new().zip(Hosts::new()) else {
        return;
    };
    disk.lend(&hosts, "a");
    let (_first, second) = hosts.pair(&[], IDLES);
    let _hanging = disk.hang();
    second.await_event("running", 1);
}

#[test]
fn a_standby_whose_options_change_what_runs_or_is_lost_is_not_ok() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host_with("a", &["--check", "true"], IDLES);
    first.await_event("running", 1);
    let other = [
        "--user",
        "nobody",
        "--check",
        "false",
        "--level",
        "placed",
        "--names-async",
        "--cache",
        "--trust-syncs",
    ];
    let second = hosts.host_with("b", &other, IDLES);
    let names = other.iter().filter(|word| word.starts_with("--"));
    eventually(|| {
        let status = hosts.status();
        !status.starts_with("ok") && names.clone().all(|name| status.contains(&format!("{name} (")))
    });
    second.end();
    let same = ["--user", "root", "--check", "true"];
    let _second = hosts.host_with("b", &same, IDLES);
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn during_a_pause_a_host_succeeds_its_own_process_that_still_seems_to_live() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&[], IDLES);
    hosts.world.ok(&["pause", &hosts.name]);
    first.end();
    // Like the connection of a crashed host, this owner adds nothing to the directory's history.
    let context = outlive::Context::load(&hosts.world.path("context.json")).unwrap();
    let session = outlive::Session::connect(&context).unwrap();
    let remains = session
        .declaring(outlive::layers::Declaration::maintenance())
        .primary(&hosts.name, &outlive::OpenOptions::default())
        .unwrap();
    let first = hosts.host_with("a", &["--suspect-after", "10m"], IDLES);
    first.await_event("standing_by", 1);
    first.end();
    let first = hosts.host_with("a", &["--suspect-after", "10m"], IDLES);
    first.await_event("standing_by", 1);
    drop(remains);
    first.await_event("running", 1);
    assert!(!second.said().contains("running"), "{}", second.said());
}

#[test]
fn a_hook_for_takeovers_ends_with_the_lease_and_runs_again_with_the_next() {
    let Some(hosts) = Hosts::new() else { return };
    let options = [
        "--on-takeover",
        "printf + >> $OUT/hooks; until [ -f $OUT/go ]; do sleep 0.01; done; printf ! >> $OUT/hooks",
        "--on-release",
        "printf - >> $OUT/hooks",
        "--stop-within",
        "10m",
    ];
    let host = hosts.host_with("a", &options, IDLES);
    eventually(|| hosts.read("hooks").ends_with('+'));
    hosts.serve.process.stop();
    eventually(|| hosts.read("hooks").ends_with('-'));
    hosts.serve.process.signal(Signal::CONT);
    eventually(|| hosts.read("hooks").ends_with("-+"));
    hosts.write("go", "");
    host.await_event("running", 1);
    assert!(hosts.read("hooks").contains("-+!"), "{}", hosts.read("hooks"));
}

#[test]
fn a_mount_over_the_directory_is_warned_of_and_gets_nothing_of_the_program() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"until [ -f "$OUT/go" ]; do sleep 0.01; done; touch "$1/late"; exec sleep 1000"#;
    let run = hosts.command("a", &[], script);
    // The mounts end with this namespace, and pass on to the program's as they do under systemd.
    let shared = r#"mount --make-rshared / && exec "$@""#;
    let mut command = hosts
        .world
        .on(Command::new("unshare"), &["--mount", "sh", "-c", shared, "sh"]);
    command.arg(run.get_program()).args(run.get_args());
    command.env("OUT", hosts.world.path(""));
    let first = Host::of(&hosts.world, "a", command);
    first.await_event("running", 1);
    let second = hosts.host("b", script);
    eventually(|| hosts.status().starts_with("ok"));
    let there = |words: &[&str]| {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &first.process.id().to_string()]);
        assert!(command.args(words).arg(&first.dir).status().unwrap().success());
    };
    there(&["mount", "-t", "tmpfs", "other"]);
    eventually(|| hosts.status().contains("something was mounted at"));
    hosts.write("go", "");
    eventually(|| second.files().join("late").exists());
    there(&["umount"]);
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn a_program_whose_directory_is_moved_away_goes_on_elsewhere() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir(hosts.world.path("above")).unwrap();
    let mut first = Host::of(&hosts.world, "a", hosts.command("above/a", &[], IDLES));
    first.await_event("running", 1);
    let second = hosts.host("b", IDLES);
    hosts.await_backups(1);
    fs::rename(hosts.world.path("above"), hosts.world.path("moved")).unwrap();
    first.await_words("no longer leads to the kept directory");
    assert_eq!(first.process.wait(), 1);
    second.await_event("running", 1);
}

#[test]
fn a_host_ends_when_its_link_leads_elsewhere() {
    let Some(hosts) = Hosts::new() else { return };
    let point = |link: &str, disk: &str| {
        let path = |name| hosts.world.path(name);
        fs::create_dir(path(disk)).unwrap();
        std::os::unix::fs::symlink(path(disk), path("new")).unwrap();
        fs::rename(path("new"), path(link)).unwrap();
    };
    point("a", "disk1");
    point("b", "disk2");
    let (first, second) = hosts.pair(&[], IDLES);
    point("a", "disk3");
    fs::remove_file(hosts.world.path("b")).unwrap();
    for mut host in [second, first] {
        host.await_words("no longer leads to the kept directory");
        assert_eq!(host.process.wait(), 1);
    }
}

#[test]
fn a_warning_stands_while_its_host_changes_roles() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&[], IDLES);
    eventually(|| hosts.status().starts_with("ok"));
    fs::write(second.files().join("by-hand"), "text").unwrap();
    eventually(|| hosts.status().contains("aside"));
    for (host, times) in [(&second, 1), (&first, 2), (&second, 2)] {
        let (world, (moving, moved)) = (&hosts.world, std::sync::mpsc::channel::<()>());
        thread::scope(|scope| {
            scope.spawn(move || {
                while moved.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                    let status = world.run(&["status"]).text();
                    assert!(!status.starts_with("ok"), "{status}");
                }
            });
            hosts.switch_over();
            host.await_event("running", times);
            hosts.await_backups(1);
            drop(moving);
        });
    }
}

#[test]
fn a_host_that_may_only_read_says_so_until_it_may_own() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    let context = hosts.world.path("carol.json");
    let context = context.to_str().unwrap();
    hosts.world.ok(&["access", "issue", "carol", "--output", context]);
    hosts
        .world
        .ok(&["region", "grant", &hosts.name, "--reader", "carol"]);
    let second = hosts.host_with("b", &["--context", context], IDLES);
    second.await_words("cannot take over until its identity may own");
    hosts
        .world
        .ok(&["region", "grant", &hosts.name, "--owner", "carol"]);
    second.await_event("standing_by", 1);
}

#[test]
fn a_host_that_is_to_adopt_says_what_it_waits_for() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    hosts
        .host_with("b", &["--adopt"], IDLES)
        .await_words("--adopt waits");
}

#[test]
fn a_standby_recovers_when_the_file_that_has_filled_its_disk_is_deleted() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir(hosts.world.path("a")).unwrap();
    fs::write(hosts.world.path("a/dump"), vec![7; 2 << 20]).unwrap();
    let script = r#"until [ -f "$OUT/go" ]; do sleep 0.01; done; rm "$1/dump"; exec sleep 1000"#;
    let first = hosts.host("a", script);
    first.await_event("running", 1);
    let run = hosts.command("b", &[], script);
    let small = r#"mkdir -p "$0" && mount -t tmpfs -o size=1m small "$0" && exec "$@""#;
    let mut command = hosts
        .world
        .on(Command::new("unshare"), &["--mount", "sh", "-c", small]);
    command
        .arg(hosts.world.path("b"))
        .arg(run.get_program())
        .args(run.get_args());
    let second = Host::of(&hosts.world, "b", command);
    second.await_words("No space left");
    hosts.write("go", "");
    second.await_event("standing_by", 1);
}

#[test]
fn a_replaced_owner_that_returns_after_a_stop_does_not_start_the_program() {
    let Some(mut hosts) = Hosts::new() else { return };
    let (mut first, mut second) = hosts.pair(&[], IDLES);
    first.process.stop();
    second.await_event("running", 1);
    hosts.world.run(&["stop", &hosts.name]);
    assert_eq!(second.process.wait(), 0);
    // The next manager does not know the order.
    hosts.serve = hosts.world.serve_again(&hosts.serve.kill());
    first.process.signal(Signal::CONT);
    assert_eq!(first.process.wait(), 0, "{}", first.said());
}

#[test]
fn a_stop_fails_if_the_manager_has_never_heard_of_the_silent_owner() {
    let Some(mut hosts) = Hosts::new() else { return };
    let (first, _second) = hosts.pair(&[], IDLES);
    hosts.world.ok(&["pause", &hosts.name]);
    first.process.stop();
    hosts.serve = hosts.world.serve_again(&hosts.serve.kill());
    hosts.await_backups(1);
    hosts.world.fails(&["stop", &hosts.name], 10, "may go on");
}

#[test]
fn an_empty_volume_is_given_to_the_programs_user() {
    let Some(hosts) = Hosts::new() else { return };
    let volume = hosts.world.path("a");
    fs::create_dir(&volume).unwrap();
    let _host = hosts.host_with("a", &["--user", "nobody"], IDLES);
    eventually(|| rustix::fs::stat(&volume).is_ok_and(|found| found.st_uid != 0));
}

#[test]
fn a_host_without_its_unit_waits_only_once_when_it_is_stopped() {
    let Some(hosts) = Hosts::new() else { return };
    let options = ["--suspect-after", "750ms", "--stop-within", "10s"];
    let mut host = hosts.host_with("a", &options, IDLES);
    host.await_event("running", 1);
    hosts.serve.process.stop();
    host.await_words("the program is frozen");
    host.process.signal(Signal::TERM);
    host.await_words("is killed");
    let killed = std::time::Instant::now();
    assert_eq!(host.process.wait(), 1, "{}", host.said());
    assert!(killed.elapsed().as_secs() < 10, "it has waited a second time");
    hosts.serve.process.signal(Signal::CONT);
}
