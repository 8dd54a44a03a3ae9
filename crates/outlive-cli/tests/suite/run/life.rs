//! A service's ordinary life: outages of what it needs, restarts, and upgrades.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use rustix::process::Signal;

use super::{Host, Hosts, eventually, shell};

const CHECK: [&str; 2] = ["--check", "true"];

impl Hosts {
    /// Replaces a host's command, which says its version and then runs `then`.
    fn install(&self, host: &str, version: u32, then: &str) {
        let (folder, new) = (
            self.world.path(&format!("{host}.opt/bin")),
            self.world.path("new"),
        );
        fs::create_dir_all(&folder).unwrap();
        fs::write(
            &new,
            format!("#!/bin/sh\nls > /dev/null; echo {version}; exec {then}\n"),
        )
        .unwrap();
        fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).unwrap();
        fs::rename(new, folder.join("app")).unwrap();
    }

    fn installed(&self, host: &str, options: &[&str]) -> Command {
        let mut command = self
            .world
            .command(["run", "--json", "--name", &self.name, "--size", "64MiB", "--dir"]);
        command
            .arg(self.world.path(host))
            .args(CHECK)
            .args(options)
            .arg("--");
        command.arg(self.world.path(&format!("{host}.opt/bin/app")));
        command
    }

    fn start_installed(&self, host: &str, options: &[&str]) -> Host {
        Host::of(&self.world, host, self.installed(host, options))
    }

    fn await_ok(&self) {
        eventually(|| self.status().starts_with("ok"));
    }
}

#[test]
fn a_service_that_fails_on_all_hosts_comes_back_by_itself() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"ls > /dev/null; while [ ! -s "$OUT/away" ]; do sleep 0.01; done; exit 7"#;
    let (mut first, mut second) = hosts.pair(&CHECK, script);
    hosts.write("away", "yes");
    second.await_event("restarting", 4);
    hosts.await_warning("the program failed (exit code 7");
    hosts.write("away", "");
    hosts.await_ok();
    assert!(!first.process.has_ended() && !second.process.has_ended());
}

#[test]
fn an_operator_restarts_or_signals_the_program_where_it_runs() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"[ -f "$OUT/broken" ] && exit 3
        trap 'echo reloaded' USR1; trap 'echo saved > state; exit' TERM
        echo up $(cat state); while sleep 0.01; do :; done"#;
    let (first, second) = hosts.pair(&CHECK, script);
    assert_eq!(first.process.line(), "up");
    hosts.await_ok();
    hosts.world.ok(&["restart", &hosts.name, "--signal", "USR1"]);
    assert_eq!(first.process.line(), "reloaded");
    hosts.world.ok(&["restart", &hosts.name]);
    assert_eq!(first.process.line(), "up saved");
    assert!(!second.said().contains("running") && !first.said().contains("restarting"));
    hosts.write("broken", "");
    hosts.world.fails(&["restart", &hosts.name], 1, "exit code 3");
}

#[test]
fn a_backup_host_warns_of_another_version_and_refuses_a_replaced_one() {
    let Some(hosts) = Hosts::new() else { return };
    let install = |host, version| hosts.install(host, version, "sleep 1000");
    install("a", 1);
    install("b", 2);
    let first = hosts.start_installed("a", &[]);
    assert_eq!(first.process.line(), "1");
    let second = hosts.start_installed("b", &[]);
    hosts.await_warning("would run another program");
    hosts.await_backups(1);
    install("b", 1);
    hosts.await_ok();

    install("a", 2);
    hosts.world.ok(&["restart", &hosts.name]);
    assert_eq!(first.process.line(), "2");
    hosts.await_warning("has replaced");
    first.process.kill();
    hosts.await_warning("NO PRIMARY");
    // It also refuses as the only host, which opens the region.
    second.end();
    let second = hosts.start_installed("b", &[]);
    second.await_event("restarting", 1);
    assert!(second.said().contains("has replaced") && !second.said().contains("running"));
    second.end();
    assert_eq!(
        hosts.start_installed("b", &["--accept-changes"]).process.line(),
        "1"
    );
}

#[test]
fn the_executable_behind_a_start_script_is_compared() {
    let Some(hosts) = Hosts::new() else { return };
    let server = |host: &str| hosts.world.path(&format!("{host}.opt/bin/server"));
    for host in ["a", "b"] {
        hosts.install(host, 1, r#""$(dirname "$0")/server" 1000 3> data"#);
        fs::copy("/bin/sleep", server(host)).unwrap();
    }
    let first = hosts.start_installed("a", &[]);
    first.await_event("ready", 1);
    let second = hosts.start_installed("b", &[]);
    hosts.await_backups(1);
    assert!(shell(&format!("echo >> {}", server("b").display())));
    hosts.await_warning("b.opt/bin/server differs");
    second.end();
    let _second = hosts.start_installed("b", &["--may-differ", server("b").to_str().unwrap()]);
    hosts.await_ok();
}

#[test]
fn a_version_that_something_else_has_started_is_recorded_before_its_first_write() {
    let Some(hosts) = Hosts::new() else { return };
    let server = |host: &str| hosts.world.path(&format!("{host}.opt/bin/server"));
    // The first version serves until it is told to end. The next one ends right after its write.
    let upgrade = hosts.world.path("upgrade");
    let serves = format!(
        "exec 3> data; until [ -e {} ]; do sleep 0.01; done",
        upgrade.display()
    );
    let script = format!(
        r#"sh -c '"$0" -c "{serves}"; "$0" -c "echo its first write >> data"; sync; echo written; exec sleep 1000' "$(dirname "$0")/server""#
    );
    for host in ["a", "b"] {
        hosts.install(host, 1, &script.replace("sleep 0.01", "sleep 0.01 3>&-"));
        fs::copy("/bin/sh", server(host)).unwrap();
    }
    let first = hosts.start_installed("a", &[]);
    assert_eq!(first.process.line(), "1");
    let second = hosts.start_installed("b", &[]);
    hosts.await_backups(1);
    // The warning shows that the region knows the server.
    assert!(shell(&format!("echo >> {}", server("b").display())));
    hosts.await_warning("b.opt/bin/server differs");
    fs::copy("/bin/sh", server("b")).unwrap();
    hosts.await_ok();

    let replace = format!(
        "cp {0} {0}.new; echo >> {0}.new; mv {0}.new {0}",
        server("a").display()
    );
    assert!(shell(&replace));
    // The backup host's last report stands, and says that it is ready.
    second.process.stop();
    fs::write(upgrade, "").unwrap();
    assert_eq!(first.process.line(), "written");
    let status = hosts.status();
    assert!(!status.starts_with("ok"), "{status}");
    second.process.signal(Signal::CONT);
    hosts.await_warning("has replaced");

    let context = outlive::Context::load(&hosts.world.path("context.json")).unwrap();
    let region = outlive::Session::connect(&context)
        .unwrap()
        .backup(&hosts.name)
        .unwrap()
        .read_all()
        .unwrap();
    let journal = Vec::from_iter(region.updates.iter().flat_map(|it| it.bytes.iter().copied()));
    let place = |text: &str| {
        journal
            .windows(text.len())
            .position(|it| it == text.as_bytes())
            .unwrap()
    };
    assert!(place(r#""replaced":[""#) < place("its first write"));
}

#[test]
fn a_host_where_the_user_has_other_ids_does_not_take_over() {
    let Some(hosts) = Hosts::new() else { return };
    fs::set_permissions(hosts.world.path(""), fs::Permissions::from_mode(0o755)).unwrap();
    let start = |host: &str, id: u32| {
        let accounts = format!("{host}.passwd");
        hosts.write(
            &accounts,
            &format!("root:x:0:0::/:/bin/sh\nshop:x:{id}:{id}::/:/bin/sh\n"),
        );
        hosts.install(host, 1, "sleep 1000");
        let run = hosts.installed(host, &["--user", "shop"]);
        let script = r#"mount --bind "$0" /etc/passwd && exec "$@""#;
        let mut command = hosts
            .world
            .on(Command::new("unshare"), &["--mount", "sh", "-c", script]);
        command
            .arg(hosts.world.path(&accounts))
            .arg(run.get_program())
            .args(run.get_args());
        Host::of(&hosts.world, host, command)
    };
    let first = start("a", 901);
    first.await_event("ready", 1);
    let mut second = start("b", 902);
    assert_eq!(second.process.wait(), 1);
    assert!(
        second.said().contains("has the ids 902:902 here"),
        "{}",
        second.said()
    );
    // As the only host it opens the region, and leaves the program to one that may run it.
    first.process.kill();
    hosts.await_warning("NO PRIMARY");
    let second = start("b", 902);
    second.await_words("has the ids 902:902 here");
    start("c", 901).await_event("running", 1);
    assert!(!second.said().contains("running"), "{}", second.said());
}
