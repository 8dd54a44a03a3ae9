//! Hosts that have lost their disks do not serve a second site beside the real one.

use std::fs;

use outlive_chaos::lab::{Host as Machine, Lab};

use crate::joined_hosts::{ask, store};
use crate::support::Process;
use crate::support::host::Host;
use crate::support::site::{Site, eventually};

const USAGE: i32 = 2;
const UNREACHABLE: i32 = 10;
const CREATE: [&str; 7] = [
    "region",
    "create",
    "orders",
    "--size",
    "1MiB",
    "--retry-for",
    "1s",
];

/// Runs `test` on the first of these machines. They are network namespaces, because a site on
/// loopback addresses is founded by its start.
fn on_machines(count: usize, test: impl FnOnce(&[Machine]) + Send) {
    match Lab::new(count, 1) {
        Ok(lab) => lab.hosts()[0].run(|| test(lab.hosts())),
        Err(why) => eprintln!("SKIPPED: {why}"),
    }
}

/// A host with an empty disk.
fn install(machine: &Machine) -> Host {
    let mut host = Host::new(1);
    host.name = machine.address();
    host
}

#[test]
fn a_reinstalled_first_host_that_repeats_its_command_gets_no_region_and_can_join() {
    on_machines(3, |machines| {
        let [a, b, c, reinstalled] = [0, 1, 2, 0].map(|at| install(&machines[at]));
        let founding = ["--site", &a.name];
        let (first, _) = a.start(&founding);
        let _others = [(1, &b), (2, &c)].map(|(at, host)| {
            let token = ask(&a.world, &["host", "invite"]);
            machines[at].run(|| host.join(&token))
        });
        store(&a.world);
        first.kill();

        // A service repeats its command line.
        for _ in 0..2 {
            let (second_site, ready) = reinstalled.start(&founding);
            assert_eq!(ready["awaits_second_host"], true);
            reinstalled.world.fails(&CREATE, USAGE, "--join TOKEN");
            second_site.kill();
        }
        fs::remove_dir_all(reinstalled.world.trust()).unwrap();
        fs::remove_file(reinstalled.world.medium()).unwrap();
        let token = ask(&b.world, &["host", "invite"]);
        let _first = reinstalled.start(&["--site", &a.name, "--join", &token, "--new-medium"]);
        assert_eq!(ask(&reinstalled.world, &["load", "orders"]), "paid");
    });
}

#[test]
fn a_site_of_one_host_is_founded_once_by_the_operator() {
    on_machines(1, |machines| {
        let a = install(&machines[0]);
        a.start(&["--site", &a.name]).0.kill();
        a.start(&["--new-site"]).0.kill();
        let (_host, ready) = a.start(&[]);
        assert_eq!(ready["awaits_second_host"], false);
        store(&a.world);
    });
}

#[test]
fn two_separate_units_with_new_media_get_no_region_beside_the_third() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    eventually(|| site.world.run(&CREATE).code == 0);
    manager.kill();
    units.drain(..2).for_each(Process::kill);
    for host in 0..2 {
        fs::remove_file(site.world.path(&format!("{host}.media"))).unwrap();
        let mut unit = site.unit_command(host, &site.trust_of(host));
        unit.arg("--new-medium");
        units.push(Process::start(unit));
        units[host + 1].line();
    }
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");
    site.world.fails(&CREATE, UNREACHABLE, "only 2 of the 3 units");
}
