//! A unit that gets SIGTERM first waits until its mirrored regions are safe without it.

use std::io::Write;

use rustix::process::Signal;

use crate::support::Process;
use crate::support::site::{Site, eventually};

/// The only mirror in sync is asked to end, while the owner is stalled and so cannot resync the
/// other.
#[test]
fn it_says_what_it_waits_for_and_ends_when_that_is_done_or_at_a_second_signal() {
    for is_asked_again in [false, true] {
        let site = Site::new(3);
        let (mut units, _manager) = site.start();
        let world = &site.world;
        world.ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "2"]);
        let copies = site.hosts_of("orders", false);
        let (stale, whole) = (copies[0], copies[1]);
        let log = world.path("unit.log");
        units.remove(whole).kill();
        units.insert(
            whole,
            Process::start_logging(site.unit_command(whole, &site.trust_of(whole)), &log),
        );
        eventually(|| site.status().starts_with("ok "));
        let (writer, mut lines) = site.writer();
        let mut append = |line: &str| {
            writeln!(lines, "{line}").unwrap();
            writer.json_line();
        };
        append("one");
        site.await_whole("orders");
        units.remove(stale).kill();
        append("two");
        writer.stop();
        units.insert(stale, site.unit(stale));
        eventually(|| !site.status().contains("UNIT AWAY "));

        units[whole].signal(Signal::TERM);
        let awaited = format!("region orders: its copy on {}", site.hosts[stale].ip());
        eventually(|| std::fs::read_to_string(&log).unwrap().contains(&awaited));
        assert!(!units[whole].has_ended());
        match is_asked_again {
            true => units[whole].signal(Signal::TERM),
            false => writer.signal(Signal::CONT),
        }
        assert_eq!(units[whole].wait(), 0);
        assert!(!std::fs::read_to_string(&log).unwrap().contains("although"));
        if !is_asked_again {
            append("three");
        }
    }
}
