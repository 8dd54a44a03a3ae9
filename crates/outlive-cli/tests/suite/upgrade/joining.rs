//! The manual's recipe by which separate units and managers become a joined site.

use std::io::Write;

use rustix::process::Signal;

use super::*;
use crate::support::host::{Host, separate_units};

#[test]
fn separate_units_and_a_manager_become_a_joined_site_while_a_client_writes() {
    let hosts = [1, 2, 3].map(Host::new);
    let world = &hosts[0].world;
    let (manager, [first, second, third]) = separate_units(&hosts);
    let unit_ids = || -> Vec<_> {
        let status = await_ok(world);
        status["units"]
            .as_array()
            .unwrap()
            .iter()
            .map(|unit| unit["id"].clone())
            .collect()
    };
    world.create_small("orders");
    let before = unit_ids();
    let append = "append orders --lines --receipts --json --retry-for 50s";
    let (writer, mut input) = Process::start_fed(world.command(append.split(' ')));
    let mut commit = || {
        writeln!(input, "paid").unwrap();
        assert!(writer.json_line()["sequence"].is_u64());
    };
    let stop = |mut process: Process| {
        process.signal(Signal::TERM);
        assert_eq!(process.wait(), 0);
    };
    commit();

    stop(first);
    stop(manager);
    commit();
    let (first, _) = hosts[0].start(&["--site", &hosts[0].name]);
    let _others = [(second, &hosts[1]), (third, &hosts[2])].map(|(unit, host)| {
        await_ok(world);
        let token = world.run(&["host", "invite"]).text();
        stop(unit);
        commit();
        host.world.ok(&["fsck", host.world.medium().to_str().unwrap()]);
        host.start(&["--site", &host.name, "--join", token.trim(), "--new-medium"])
    });
    assert_eq!(unit_ids(), before);

    first.kill();
    commit();
    let loaded = hosts[2]
        .world
        .ok(&["load", "orders", "--updates", "--retry-for", "50s"]);
    assert_eq!(String::from_utf8(loaded).unwrap().matches("paid").count(), 5);
}
