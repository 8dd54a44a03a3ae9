//! One unit of three returns with an older copy of its medium.

use std::fs;
use std::io::Write;

use outlive::{Context, OpenOptions, Session};
use rustix::process::Signal;

use crate::support::Process;
use crate::support::site::{Site, eventually};

const FENCED: i32 = 8;
const UNREACHABLE: i32 = 10;

/// A site with the region `orders`, whose units can be stopped.
struct Hosts {
    units: Vec<Option<Process>>,
    _manager: Process,
    site: Site,
    /// The mirror that goes back, and the other one.
    old: usize,
    good: usize,
}

impl Hosts {
    fn start() -> Self {
        let site = Site::new(3);
        let (units, _manager) = site.start();
        let sizes = ["--size=1MiB", "--slots=2", "--max-snapshot=64KiB"];
        site.world
            .ok(&[&["region", "create", "orders", "--copies=2"], &sizes[..]].concat());
        let [old, good] = site.hosts_of("orders", false).try_into().unwrap();
        Self {
            units: units.into_iter().map(Some).collect(),
            _manager,
            site,
            old,
            good,
        }
    }

    fn save(&self, state: &str) {
        self.site
            .world
            .ok_with_input(&["--retry-for", "50s", "save", "orders"], state.as_bytes());
    }

    /// Waits until a live owner has the witness, and this many mirrors in sync.
    fn await_owner_with(&self, mirrors: usize) {
        eventually(|| {
            let region = self.site.world.json(&["region", "show", "orders"]).remove(0);
            let members = region["members"].as_array().unwrap().iter();
            let in_sync =
                members.filter(|member| member["reachable"] == true && member["state"] == "in_sync");
            region["owner_alive"] == true && in_sync.count() == mirrors + 1
        });
    }

    /// On a busy machine, an owner as short as `save` can end before a slow member has joined it.
    fn tell_members(&self, mirrors: usize) {
        let (mut writer, mut input) = self.site.writer();
        writeln!(input, "update").unwrap();
        writer.json_line();
        self.await_owner_with(mirrors);
        drop(input);
        assert_eq!(writer.wait(), 0);
    }

    fn load(&self) -> String {
        String::from_utf8(self.site.world.ok(&["--retry-for", "50s", "load", "orders"])).unwrap()
    }

    /// Reads the medium while its unit stands still, as a snapshot of a running machine does.
    fn copy(&self) -> Vec<u8> {
        let unit = self.units[self.old].as_ref().unwrap();
        unit.stop();
        let copy = fs::read(self.medium()).unwrap();
        unit.signal(Signal::CONT);
        copy
    }

    fn medium(&self) -> std::path::PathBuf {
        self.site.world.path(&format!("{}.media", self.old))
    }

    /// Kills both mirrors, and starts one with the copy.
    fn revert(&mut self, copy: &[u8]) {
        (self.units[self.old], self.units[self.good]) = (None, None);
        fs::write(self.medium(), copy).unwrap();
        self.start_unit(self.old);
    }

    fn start_unit(&mut self, host: usize) {
        self.units[host] = Some(self.site.unit(host));
    }

    fn shows(&self, host: usize, state: &str) -> bool {
        self.site
            .status()
            .contains(&format!("{} {state}", self.site.hosts[host].ip()))
    }

    fn assert_refused(&self, why: &str) {
        eventually(|| self.shows(self.old, "behind"));
        self.site
            .world
            .fails(&["--retry-for", "2s", "load", "orders"], UNREACHABLE, why);
    }

    /// The old mirror never serves, and has everything after the manager's resync.
    fn assert_heals(&mut self, has_newest: impl Fn(&Self) -> bool) {
        self.assert_refused("has returned with an older state");
        self.start_unit(self.good);
        assert!((0..5).all(|_| has_newest(self)));
        eventually(|| self.shows(self.old, "in sync") && self.shows(self.good, "in sync"));
        self.units[self.good] = None;
        assert!(has_newest(self));
    }
}

#[test]
fn a_mirror_from_before_the_last_owner_serves_nothing_and_is_resynced() {
    let mut hosts = Hosts::start();
    hosts.save("old");
    let copy = hosts.copy();
    hosts.save("new");
    hosts.tell_members(2);
    hosts.revert(&copy);
    hosts.assert_heals(|hosts| hosts.load() == "new");
}

#[test]
fn a_mirror_from_within_the_last_view_serves_nothing_and_is_resynced() {
    let mut hosts = Hosts::start();
    let (mut writer, mut input) = hosts.site.writer();
    writeln!(input, "old").unwrap();
    writer.json_line();
    hosts.await_owner_with(2);
    // The owner must not notice the pause, or it would write another view.
    writer.stop();
    let copy = hosts.copy();
    writer.signal(Signal::CONT);
    writeln!(input, "new").unwrap();
    drop(input);
    assert_eq!(writer.wait(), 0);
    hosts.site.await_whole("orders");
    hosts.revert(&copy);
    let load = ["--retry-for", "50s", "load", "orders", "--updates"];
    hosts.assert_heals(|hosts| hosts.site.world.run(&load).text().contains("new"));
}

#[test]
fn a_scrub_names_the_mirror_that_has_gone_back() {
    let mut hosts = Hosts::start();
    hosts.save("old");
    let copy = hosts.copy();
    hosts.save("new");
    hosts.tell_members(2);
    hosts.revert(&copy);
    hosts.start_unit(hosts.good);
    eventually(|| hosts.shows(hosts.old, "behind") && hosts.shows(hosts.good, "in sync"));
    let said = hosts.site.world.run(&["scrub", "orders"]).text();
    let old = hosts.site.hosts[hosts.old].ip().to_string();
    assert!(
        said.lines()
            .any(|line| line.contains(&old) && line.contains("does not have everything")),
        "{said}"
    );
}

#[test]
fn the_only_mirror_in_sync_goes_back_only_with_consent() {
    let mut hosts = Hosts::start();
    hosts.save("old");
    let copy = hosts.copy();
    hosts.units[hosts.good] = None;
    hosts.save("new");
    hosts.tell_members(1);
    hosts.revert(&copy);
    hosts.start_unit(hosts.good);
    hosts.assert_refused("outlive region promote");
    let old = hosts.site.hosts[hosts.old].ip().to_string();
    hosts
        .site
        .world
        .ok(&["region", "promote", "orders", "--from", &old, "--accept-loss"]);
    assert_eq!(hosts.load(), "old");
}

#[test]
fn an_owner_on_the_abandoned_mirror_cannot_write_into_a_promoted_region() {
    let mut hosts = Hosts::start();
    hosts.save("old");
    hosts.units[hosts.old] = None;
    hosts.save("abandoned");
    let (mut writer, mut input) = hosts.site.writer();
    writeln!(input, "update").unwrap();
    writer.json_line();
    writer.stop();
    hosts.units.fill_with(|| None);
    for step in [1, 2] {
        hosts.start_unit((hosts.good + step) % 3);
    }
    let old = hosts.site.hosts[hosts.old].ip().to_string();
    let promote = ["region", "promote", "orders", "--from", &old, "--accept-loss"];
    eventually(|| hosts.site.world.run(&promote).code == 0);
    hosts.start_unit(hosts.good);
    writer.signal(Signal::CONT);
    // The writer may have found the fence by itself, and exited.
    drop(writeln!(input, "late"));
    drop(input);
    assert_eq!(writer.wait(), FENCED);
    assert_eq!(
        hosts
            .site
            .world
            .ok(&["--retry-for", "50s", "load", "orders", "--all"]),
        b"old"
    );
}

/// Each new connection reads the mirror that happens to answer last.
#[test]
fn growth_does_not_read_the_state_again_from_mirrors_that_stayed_in_sync() {
    const STATE_BYTES: usize = 1 << 20;
    let site = Site::new(3);
    let _running = site.start();
    site.world
        .ok(&["region", "create", "orders", "--size", "6MiB", "--copies", "3"]);
    let context = outlive::Context::load(&site.world.path("context.json")).unwrap();
    let session = outlive::Session::connect(&context).unwrap();
    let primary = session.primary("orders", &Default::default()).unwrap();
    primary.save(vec![7; STATE_BYTES]).unwrap().wait().unwrap();
    let bytes_read = || -> u64 {
        let units = session.status().unwrap().units;
        units.iter().map(|unit| unit.bytes_read).sum()
    };
    for _ in 0..12 {
        eventually(|| primary.copies() == 3);
        let before = bytes_read();
        primary.resize(primary.room().size + 4096).unwrap();
        let read = bytes_read() - before;
        assert!(read < STATE_BYTES as u64, "{read}");
    }
}

#[test]
fn a_witness_gives_up_the_mirror_that_an_old_disk_brings_back() {
    goes_back_to_before_a_move(false);
}

#[test]
fn a_mirror_is_made_again_if_an_old_disk_brings_back_a_witness() {
    goes_back_to_before_a_move(true);
}

/// A mirror and the witness change places, and one of them returns with its disk from before.
fn goes_back_to_before_a_move(was_witness: bool) {
    let mut hosts = Hosts::start();
    let context = Context::load(&hosts.site.world.path("context.json")).unwrap();
    let session = Session::connect(&context).unwrap();
    let primary = session.primary("orders", &OpenOptions::default()).unwrap();
    hosts.site.await_whole("orders");
    let (from, to) = (hosts.old, hosts.site.host_of("orders", true));
    hosts.old = if was_witness { to } else { from };
    let units = || session.status().unwrap().units;
    let incarnations = || Vec::from_iter(units().iter().map(|unit| unit.incarnation));
    let free = || units().iter().map(|unit| unit.free_bytes).sum::<u64>();
    let free_before = free();

    let copy = hosts.copy();
    let [from, to] = [from, to].map(|host| hosts.site.address(host));
    let command = ["region", "move", "orders", "--from", &from, "--to", &to];
    hosts.site.world.ok(&command);
    primary.save("moved").unwrap().wait().unwrap();
    let before = incarnations();
    hosts.units[hosts.old] = None;
    fs::write(hosts.medium(), copy).unwrap();
    hosts.start_unit(hosts.old);

    eventually(|| incarnations().iter().any(|it| *it != 0 && !before.contains(it)));
    eventually(|| free() == free_before);
    hosts.site.world.ok(&["status", "--wait", "60s"]);
    // The member counts again in its new role.
    hosts.units[hosts.good] = None;
    primary.append("paid").unwrap().wait().unwrap();
    primary.close().unwrap();
    assert_eq!(hosts.load(), "moved");
    hosts.save("next");
    assert_eq!(hosts.load(), "next");
}
