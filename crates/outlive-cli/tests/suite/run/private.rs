//! A host's files are in a private folder, and at their path only where the program is.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use super::{Host, Hosts, IDLES, eventually};

const NOBODY: u32 = 65534;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn permissions(path: &Path) -> (u32, u32) {
    let found = path.metadata().unwrap();
    (found.mode() & 0o7777, found.uid())
}

impl Hosts {
    fn nobody_can(&self, script: &str) -> bool {
        set_mode(&self.world.path(""), 0o755);
        let mut command = Command::new("setpriv");
        command.args([
            "--reuid=65534",
            "--regid=65534",
            "--clear-groups",
            "sh",
            "-c",
            script,
        ]);
        let output = command.current_dir(self.world.path("")).output().unwrap();
        output.status.success()
    }
}

#[test]
fn no_other_user_reaches_a_backup_hosts_files_or_writes_at_their_path() {
    let Some(hosts) = Hosts::new() else { return };
    let script = format!("chmod 777 .; echo secret > orders; chmod 4755 orders; sync; {IDLES}");
    let _pair = hosts.pair(&[], &script);
    let file = hosts.world.path("b.outlive/orders");
    eventually(|| file.exists() && permissions(&file) == (0o4755, 0));
    assert!(hosts.nobody_can("cat a/orders && touch a/mine"));
    for denied in [
        "cat a.outlive/orders",
        "cat b.outlive/orders",
        "cat b/orders",
        "touch b/mine",
    ] {
        assert!(!hosts.nobody_can(denied), "{denied}");
    }
}

#[test]
fn the_files_return_to_their_path_only_where_the_program_ends_for_good() {
    let Some(hosts) = Hosts::new() else { return };
    let dir = hosts.world.path("a");
    fs::create_dir(&dir).unwrap();
    hosts.write("a/orders", "paid");
    chown(&dir, Some(NOBODY), None).unwrap();
    let script = format!("chmod 750 .; echo up; {IDLES}");
    let (first, second) = hosts.pair(&[], &script);
    first.end();
    assert_eq!(second.process.line(), "up");
    assert_eq!(
        [hosts.read("a/orders"), hosts.read("a.outlive/orders")],
        ["", "paid"]
    );
    assert!(hosts.read("a.log").contains("files stay in"));
    second.end();
    assert_eq!(hosts.read("b/orders"), "paid");
    assert_eq!(permissions(&hosts.world.path("b")), (0o750, NOBODY));
    assert!(!hosts.world.path("b.outlive").exists());

    let put_back = [
        "run",
        "--name",
        &hosts.name,
        "--put-back",
        "--dir",
        dir.to_str().unwrap(),
    ];
    hosts.world.ok(&put_back);
    assert_eq!(
        (hosts.read("a/orders"), permissions(&dir)),
        ("paid".to_owned(), (0o750, NOBODY))
    );
    // Neither move counts as somebody's change.
    let (first, second) = hosts.pair(&[], &script);
    eventually(|| hosts.status().starts_with("ok"));
    assert!(!(first.said() + &second.said()).contains("another process"));
}

#[test]
fn root_can_put_files_at_a_backup_hosts_path_only_without_run_which_leaves_them_alone() {
    let Some(hosts) = Hosts::new() else { return };
    let (_first, second) = hosts.pair(&[], IDLES);
    fs::write(hosts.world.path("b/mine"), "mine").unwrap_err();
    second.end();
    hosts.write("b/mine", "mine");
    let mut refused = hosts.host("b", IDLES);
    assert_eq!(refused.process.wait(), 1);
    assert!(
        refused.said().contains("b.outlive have files"),
        "{}",
        refused.said()
    );
    assert_eq!(hosts.read("b/mine"), "mine");
}

#[test]
fn a_mount_point_is_private_in_its_place() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", &format!("echo secret > orders; sync; {IDLES}"));
    first.await_event("running", 1);
    let run = hosts.command("b", &[], "stat -c %a .");
    let mounted = r#"mkdir "$0" && mount --bind "$0" "$0" && exec "$@""#;
    let mut command = hosts
        .world
        .on(Command::new("unshare"), &["--mount", "sh", "-c", mounted]);
    command
        .arg(hosts.world.path("b"))
        .arg(run.get_program())
        .args(run.get_args());
    let mut second = Host::of(&hosts.world, "b", command);
    eventually(|| hosts.read("b/orders") == "secret\n");
    assert!(!hosts.nobody_can("cat b/orders"));
    first.end();
    assert_eq!(second.process.line(), "755");
    assert_eq!(second.process.wait(), 0);
    assert!(hosts.nobody_can("cat b/orders"));
}

#[test]
fn a_directory_that_is_private_through_its_parent_is_so_after_a_takeover() {
    let Some(hosts) = Hosts::new() else { return };
    set_mode(&hosts.world.path(""), 0o755);
    fs::create_dir_all(hosts.world.path("home")).unwrap();
    set_mode(&hosts.world.path("home"), 0o700);
    let script = format!("echo secret > orders; echo up; {IDLES}");
    let start = |name, dir| Host::of(&hosts.world, name, hosts.command(dir, &[], &script));
    let first = start("a", "home/data");
    first.await_event("running", 1);
    let mut open = start("open", "open");
    assert_eq!(open.process.wait(), 1);
    assert!(open.said().contains("all users could read"), "{}", open.said());
    let second = start("b", "new/data");
    eventually(|| hosts.status().starts_with("ok"));
    first.process.kill();
    assert_eq!(second.process.line(), "up");
    assert!(!hosts.nobody_can("cat new/data/orders"));
}

#[test]
fn a_backup_host_finds_a_program_that_lies_in_the_directory() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir_all(hosts.world.path("a/bin")).unwrap();
    hosts.write("a/bin/shop", &format!("#!/bin/sh\necho up; {IDLES}"));
    set_mode(&hosts.world.path("a/bin/shop"), 0o755);
    let start = |name: &str| {
        let mut command = hosts
            .world
            .command(["run", "--json", "--name", &hosts.name, "--size", "32MiB"]);
        let bin = format!("{name}/bin");
        command.args(["--dir", name, "--workdir", &bin, "--", &format!("{bin}/shop")]);
        command.current_dir(hosts.world.path(""));
        Host::of(&hosts.world, name, command)
    };
    let first = start("a");
    assert_eq!(first.process.line(), "up");
    first.process.kill();
    let first = start("a");
    assert_eq!(first.process.line(), "up");
    let second = start("b");
    eventually(|| hosts.status().starts_with("ok"));
    first.process.kill();
    assert_eq!(second.process.line(), "up");
}

#[test]
fn reading_the_path_fails_on_a_backup_host_until_it_takes_over_or_ends() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&[], "touch orders; exec sleep 1000");
    let list = |host: &str| {
        fs::read_dir(hosts.world.path(host))
            .map(Iterator::count)
            .map_err(|it| it.raw_os_error())
    };
    let remote = Err(Some(nix::libc::EREMOTE));
    assert_eq!(list("b"), remote);
    hosts.switch_over();
    first.await_event("standing_by", 1);
    assert_eq!([list("a"), list("b")], [remote, Ok(1)]);
    first.process.kill();
    super::eventually(|| list("a") == Ok(0));
    drop(second);
}

#[test]
fn a_backup_host_warns_for_as_long_as_its_path_looks_empty() {
    let Some(hosts) = Hosts::new() else { return };
    let script = "touch orders; exec sleep 1000";
    let first = hosts.host("a", script);
    first.await_event("running", 1);
    let run = hosts.command("b", &[], script);
    let mut command = hosts.world.on(Command::new("unshare"), &["--mount"]);
    command.arg(run.get_program()).args(run.get_args());
    let second = Host::of(&hosts.world, "b", command);
    hosts.await_backups(1);
    hosts.switch_over();
    second.await_event("running", 1);

    // The owner has its device open already.
    let within = |script: &str| {
        super::shell(&format!(
            "nsenter --target {} --mount {script}",
            second.process.id()
        ))
    };
    assert!(within("mount --bind /dev/null /dev/fuse"));
    hosts.switch_over();
    eventually(|| hosts.status().contains("looks empty on this backup host"));
    assert!(within("umount /dev/fuse"));
    eventually(|| hosts.status().starts_with("ok"));
}
