//! What servers and members log with their default options.

use crate::support::Process;
use crate::support::site::{Site, eventually};

#[test]
fn members_and_the_manager_log_a_lost_mirror_its_return_and_the_cause_of_a_takeover() {
    let site = Site::new(3);
    let world = &site.world;
    let _manager = Process::start_logging(site.manager_command(), &world.path("manager.log"));
    let mut units: Vec<_> = (0..3).map(|host| site.unit(host)).collect();
    let await_line = |log: &str, words: &[&str]| {
        eventually(|| {
            let text = std::fs::read_to_string(world.path(log)).unwrap();
            text.lines()
                .any(|line| words.iter().all(|word| line.contains(word)))
        });
    };
    let member = |log: &str, role: &str| {
        let line = "kv --pair orders --listen 127.0.0.1:0 --size 8MiB --copies 2 --suspect-after 3s";
        let member = Process::start_logging(world.command(line.split(' ')), &world.path(log));
        eventually(|| {
            site.status()
                .lines()
                .any(|line| line.split_whitespace().nth(1) == Some(role))
        });
        member
    };
    eventually(|| site.status().starts_with("ok "));
    let first = member("first.log", "primary");
    let _second = member("second.log", "backup");
    site.await_whole("orders");

    let lost = site.host_of("orders", false);
    let host = site.hosts[lost].ip().to_string();
    units.remove(lost).kill();
    for log in ["first.log", "manager.log"] {
        await_line(log, &["a mirror is out of sync", "orders", &host]);
    }
    units.insert(lost, site.unit(lost));
    for log in ["first.log", "manager.log"] {
        await_line(log, &["a mirror is back in sync", "orders", &host]);
    }
    first.stop();
    for log in ["second.log", "manager.log"] {
        await_line(log, &["taken over", "orders", "heartbeats stopped"]);
    }

    world.create_small("other");
    world.ok_with_input(&["append", "other"], b"one");
    let once = world.run(&["takeover", "other"]);
    assert_eq!((once.code, once.stderr.as_str()), (0, ""));
}
