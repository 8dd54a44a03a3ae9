//! Set-ups that work until the first fault. `status` must not call them `ok`.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use rustix::process::Signal;

use super::{COUNTS, Host, Hosts, IDLES, await_more, can_run_programs, eventually};
use crate::support::site::{Site, vacant};

impl Hosts {
    pub(super) fn await_warning(&self, words: &str) {
        eventually(|| {
            let status = self.status();
            status.contains(words) && !status.starts_with("ok")
        });
    }
}

/// Starts the host `a` in a shell that has run `setting`.
fn start_after(hosts: &Hosts, setting: &str, run: &Command) -> Host {
    let script = format!(r#"{setting} && exec "$@""#);
    let mut command = hosts.world.on(Command::new("sh"), &["-c", &script, "sh"]);
    command.arg(run.get_program()).args(run.get_args());
    Host::of(&hosts.world, "a", command)
}

#[test]
fn a_check_of_the_relays_port_asks_the_program() {
    let Some(hosts) = Hosts::new() else { return };
    let listen = vacant(1).to_string();
    let check = format!("tcp:{listen}");
    let _host = hosts.host_with(
        "a",
        &["--listen", &listen, "--port", "1", "--check", &check],
        IDLES,
    );
    hosts.await_warning("not ready yet: 127.0.0.1:1");
}

#[test]
fn data_outside_the_directory_is_warned_of_until_that_is_accepted() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir(hosts.world.path("elsewhere")).unwrap();
    let script = r#"exec sleep 1000 3> "$OUT/elsewhere/shop.db" 4> "$OUT/access.log" 5> kept.db"#;
    let _hosts = hosts.pair(&[], script);
    hosts.await_warning("shop.db, which is outside");
    hosts.write("elsewhere/.outlive-not-kept", "");
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn a_host_that_lacks_its_address_is_not_ok() {
    let Some(hosts) = Hosts::new() else { return };
    let start = |name, address| {
        hosts.host_with(
            name,
            &["--listen", address, "--port", "7001", "--hide-clients"],
            IDLES,
        )
    };
    let _first = start("a", "192.0.2.21:7000");
    hosts.await_warning("lacks the address 192.0.2.21");
    let _second = start("b", "192.0.2.22:7000");
    hosts.await_warning("cannot take over: this host lacks the address 192.0.2.22");
}

#[test]
fn a_standby_without_the_programs_configuration_is_not_ok() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    let mut command = hosts.command("b", &[], IDLES);
    command.arg(format!("--config={}", hosts.world.path("app.conf").display()));
    let _second = Host::of(&hosts.world, "b", command);
    hosts.await_warning("app.conf is missing");
    hosts.write("app.conf", "");
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn clients_leave_the_directory_its_descriptors() {
    let Some(hosts) = Hosts::new() else { return };
    let listen = vacant(1).to_string();
    let program = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = program.local_addr().unwrap().port().to_string();
    let run = hosts.command("a", &["--listen", &listen, "--port", &port], COUNTS);
    let host = start_after(&hosts, "ulimit -n 200", &run);
    host.await_event("running", 1);
    let _clients: Vec<_> = (0..110).map(|_| TcpStream::connect(&listen).unwrap()).collect();
    hosts.await_warning("--listen is at its limit");
    let before = await_more(|| hosts.acknowledged(), 0);
    await_more(|| hosts.acknowledged(), before + 10);
    assert!(!host.said().contains("Too many open files"), "{}", host.said());
}

#[test]
fn a_standby_without_the_script_of_a_hook_is_not_ok() {
    let Some(hosts) = Hosts::new() else { return };
    let _hosts = hosts.pair(&["--on-release", "/not/deployed now"], IDLES);
    hosts.await_warning("--on-release /not/deployed is missing");
}

#[test]
fn the_programs_user_gets_through_new_folders_whatever_the_umask() {
    let Some(hosts) = Hosts::new() else { return };
    let _host = start_after(
        &hosts,
        "umask 027",
        &hosts.command("new/a", &["--user", "nobody"], IDLES),
    );
    eventually(|| rustix::fs::stat(hosts.world.path("new")).is_ok_and(|it| it.st_mode & 0o777 == 0o751));
}

#[test]
fn a_program_that_is_refused_one_large_file_is_warned_of_and_tried_again() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"until [ -f "$OUT/go" ]; do sleep 0.01; done; fallocate -l 16M file"#;
    let (_first, second) = hosts.pair(&["--size", "8MiB", "--max-size", "8MiB"], script);
    hosts.write("go", "");
    second.await_event("restarting", 1);
    hosts.await_warning("got ENOSPC for 16 MiB");
}

#[test]
fn a_program_that_failed_everywhere_is_missed_by_the_next_manager() {
    let Some(mut hosts) = Hosts::new() else { return };
    let (mut first, mut second) = hosts.pair(&[], r#"until [ -f "$OUT/go" ]; do sleep 0.01; done; exit 7"#);
    hosts.write("go", "");
    for host in [&mut first, &mut second] {
        assert_ne!(host.process.wait(), 0);
        host.await_words("fails on every host");
    }
    hosts.serve.process.kill();
    hosts.serve = hosts.world.serve();
    hosts.await_warning("NO PRIMARY");
    hosts.host("a", IDLES).await_event("running", 1);
}

#[test]
fn a_start_that_ends_with_an_error_is_missed_by_the_next_manager() {
    for (changed, options) in [
        ("a/stray", &[][..]),
        ("elsewhere", &["--workdir", "/not/deployed"]),
    ] {
        let Some(mut hosts) = Hosts::new() else { return };
        assert_eq!(hosts.host("a", "touch kept").process.wait(), 0);
        hosts.write(changed, "");
        assert_eq!(hosts.host_with("a", options, IDLES).process.wait(), 1);
        hosts.serve.process.kill();
        hosts.serve = hosts.world.serve();
        hosts.await_warning("NO PRIMARY");
    }
}

#[test]
fn a_release_that_fails_after_a_crash_of_the_owner_is_not_ok() {
    let Some(hosts) = Hosts::new() else { return };
    let options = ["--on-release", "false"];
    let (first, second) = hosts.pair(&options, IDLES);
    eventually(|| hosts.status().starts_with("ok"));
    first.process.kill();
    second.await_event("running", 1);
    let _first = hosts.host_with("a", &options, IDLES);
    hosts.await_warning("--on-release failed");
}

#[test]
fn nobody_counts_as_serving_during_the_hook_for_releases() {
    let Some(hosts) = Hosts::new() else { return };
    let hook = r#"while [ $HOST = a -a -s "$OUT/slow" ]; do sleep 0.01; done"#;
    let (first, second) = hosts.pair(&["--on-release", hook], IDLES);
    hosts.write("slow", "yes");
    first.process.signal(Signal::TERM);
    hosts.await_warning("gives the region up");
    hosts.write("slow", "");
    second.await_event("running", 1);
}

#[test]
fn a_switchover_to_a_host_where_the_program_fails_does_not_hold_the_third_back() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"[ $HOST = c ] || mkdir "$OUT/once" 2>/dev/null && touch "$OUT/$HOST.up" && exec sleep 1000; rm -f "$OUT/a.up"; exit 7"#;
    let check = ["--check", r#"[ -f "$OUT/$HOST.up" ]"#];
    let (_first, second) = hosts.pair(&check, script);
    let _third = hosts.host_with("c", &check, script);
    hosts.await_backups(2);
    let system = rustix::system::uname();
    let to = format!(
        "{} (process {})",
        system.nodename().to_string_lossy(),
        second.process.id()
    );
    let line = ["switchover", &hosts.name, "--to", &to];
    hosts.world.fails(&line, 1, "the chosen backup did not serve");
}

#[test]
fn a_directory_inside_another_programs_is_refused() {
    let Some(hosts) = Hosts::new() else { return };
    let _pair = hosts.pair(&[], IDLES);
    for inner in ["a/new/inner", "b/new/inner"] {
        let dir = hosts.world.path(inner);
        let run = [
            "run",
            "--name",
            "inner",
            "--dir",
            dir.to_str().unwrap(),
            "--",
            "true",
        ];
        hosts.world.fails(&run, 1, "another program's directory");
        assert!(!dir.exists());
    }
}

#[test]
fn a_host_that_waits_for_a_lost_mirror_shows_no_copy_and_can_be_ended() {
    if !can_run_programs() {
        return;
    }
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let run = |program: &str| {
        let mut command = site
            .world
            .command(["run", "--name", "lost", "--size", "16MiB", "--dir"]);
        command
            .arg(site.world.path("a"))
            .args(["--", "sh", "-c", program]);
        Host::of(&site.world, "a", command)
    };
    assert_eq!(run("touch one").process.wait(), 0);
    site.await_whole("lost");
    let mut mirrors = site.hosts_of("lost", false);
    mirrors.sort_unstable();
    units.remove(mirrors[1]).kill();
    assert_eq!(run("touch two").process.wait(), 0);
    units.remove(mirrors[0]).kill();
    let _stale = site.unit(mirrors[1]);
    eventually(|| site.status().contains("NO COPY "));
    let generation = || {
        site.world.json(&["status"]).remove(0)["regions"][0]["generation"]
            .as_u64()
            .unwrap()
    };
    let (before, waiting) = (generation(), run(IDLES));
    eventually(|| generation() != before);
    assert!(!site.status().contains("ONE COPY"));
    waiting.end();
}

#[test]
fn an_adoption_grows_the_region_while_a_mirror_is_lost() {
    if !can_run_programs() {
        return;
    }
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let run = |more: &[&str]| {
        let mut command = site
            .world
            .command(["run", "--name", "lost", "--size", "16MiB", "--dir"]);
        command
            .arg(site.world.path("a"))
            .args(more)
            .args(["--", "touch", "one"]);
        Host::of(&site.world, "a", command)
    };
    assert_eq!(run(&[]).process.wait(), 0);
    site.await_whole("lost");
    units.remove(site.hosts_of("lost", false)[0]).kill();
    eventually(|| site.status().contains("ONE COPY"));
    std::fs::write(site.world.path("a").join("large"), vec![1; 14 << 20]).unwrap();
    assert_eq!(run(&["--adopt"]).process.wait(), 0);
}

#[test]
fn a_job_under_the_name_of_a_service_does_not_finish_it() {
    let Some(hosts) = Hosts::new() else { return };
    let service = || hosts.host_with("a", &["--check", "true"], IDLES);
    let first = service();
    first.await_event("running", 1);
    let mut job = hosts.host("job", "until [ -f $OUT/go ]; do sleep 0.01; done");
    hosts.await_backups(1);
    first.end();
    job.await_event("running", 1);
    let restarted = service();
    restarted.await_event("standing_by", 1);
    hosts.write("go", "");
    assert_eq!(job.process.wait(), 0);
    restarted.await_event("ready", 1);

    // While its hosts reboot, the service stays missed.
    restarted.end();
    assert_eq!(hosts.host("job", "true").process.wait(), 0);
    hosts.await_warning("NO PRIMARY");
}
