//! The program sees the same name on each host.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Command;

use super::{Host, Hosts, IDLES, eventually};

#[test]
fn the_program_its_check_and_entered_commands_see_the_name_and_the_host_keeps_its_own() {
    let Some(hosts) = Hosts::new() else { return };
    let real = || rustix::system::uname().nodename().to_owned();
    let before = real();
    let script = format!(r#"uname -n >> names; sync names; cp names "$OUT/seen"; {IDLES}"#);
    let options = ["--hostname", "queue", "--check", "test $(uname -n) = queue"];
    let (_first, second) = hosts.pair(&options, &script);
    eventually(|| hosts.read("seen") == "queue\n");
    hosts.switch_over();
    second.await_event("ready", 1);
    eventually(|| hosts.read("seen") == "queue\nqueue\n");
    let entered = ["run", "--name", &hosts.name, "--enter", "--", "uname", "-n"];
    assert_eq!(hosts.world.ok(&entered), b"queue\n");
    assert_eq!(real(), before);

    let _other = hosts.host_with("c", &["--hostname", "other"], &script);
    hosts.await_warning("--hostname (other here, queue there)");
}

#[test]
fn a_restored_folder_keeps_the_hosts_name_and_is_no_more_open_than_before() {
    let Some(hosts) = Hosts::new() else { return };
    let folder = |name: &str, mode| {
        fs::create_dir_all(hosts.world.path(name)).unwrap();
        fs::set_permissions(hosts.world.path(name), PermissionsExt::from_mode(mode)).unwrap();
    };
    for (name, mode) in [("", 0o755), ("home", 0o750), ("home/a", 0o755), ("closed", 0o700)] {
        folder(name, mode);
    }
    let script = format!("touch queue; uname -n; {IDLES}");
    let first = hosts.command("home/a", &["--hostname", "alpha"], &script);
    let first = Host::of(&hosts.world, "a", first);
    assert_eq!(first.process.line(), "alpha");
    first.end();
    let path = |name: &str| hosts.world.path(name).display().to_string();
    hosts.world.ok(&["backup", &hosts.name, "--to", &path("backup")]);
    let is_open = |folder: &std::path::Path| folder.metadata().unwrap().mode() & 1 != 0;
    let is_public = hosts.world.path("home").ancestors().skip(1).all(is_open);
    let unenclosed = if is_public { 0o750 } else { 0o755 };
    for (name, mode) in [("home/new", 0o755), ("new", unenclosed), ("closed", 0o700)] {
        hosts
            .world
            .ok(&["restore", &path("backup"), "--into", &path(name)]);
        assert_eq!(fs::metadata(path(name)).unwrap().mode() & 0o777, mode, "{name}");
    }
    hosts.world.ok(&["region", "rename", &hosts.name, "lost"]);
    let again = hosts.host_with("new", &["--size", "16MiB"], &script);
    assert_eq!(again.process.line(), "alpha");
}

#[test]
fn a_program_keeps_its_first_hosts_name_unless_it_is_to_see_each_hosts_own() {
    let Some(hosts) = Hosts::new() else { return };
    let script =
        format!("touch queue; echo $(uname -n) $(getent hosts alpha > /dev/null && echo resolves); {IDLES}");
    let start = |name: &str, options: &[&str]| {
        let run = hosts.command(name, options, &script);
        let named = r#"echo "$0" > /proc/sys/kernel/hostname && exec "$@""#;
        let mut command = hosts
            .world
            .on(Command::new("unshare"), &["--uts", "sh", "-c", named, name]);
        command.arg(run.get_program()).args(run.get_args());
        Host::of(&hosts.world, name, command)
    };
    let first = start("alpha", &[]);
    assert!(first.process.line().starts_with("alpha"));
    let second = start("beta", &[]);
    eventually(|| hosts.status().starts_with("ok"));
    first.process.kill();
    assert_eq!(second.process.line(), "alpha resolves");
    second.end();

    hosts.world.ok(&["region", "rename", &hosts.name, "lost"]);
    let again = start("beta", &["--adopt", "--size", "16MiB"]);
    assert_eq!(again.process.line(), "alpha resolves");
    again.end();
    assert!(
        start("beta", &["--own-hostname"])
            .process
            .line()
            .starts_with("beta")
    );
}
