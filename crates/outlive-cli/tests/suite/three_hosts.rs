//! One manager with three units, each on an address of its own that stands for a host: regions with
//! two copies, the loss of a unit, and units that are added and removed.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use outlive::connecting::{Connecting, SessionOptions, Transport};
use outlive::status::{MemberReport, Role};
use outlive::{BackupOptions, Context, OpenOptions, Session, TakeoverOptions};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::{Endpoint, FabricError, Ticket};
use serde_json::Value;

use crate::purposes::{declare, purpose};
use crate::support::Process;
use crate::support::site::{Site, eventually};

const USAGE: i32 = 2;
const EXISTS: i32 = 4;
const NO_SPACE: i32 = 6;
const UNREACHABLE: i32 = 10;
const NO_SUCH_SET: i32 = 15;

#[test]
fn a_region_with_two_copies_goes_on_without_one_of_them_and_gets_it_back() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    for region in ["orders", "other"] {
        site.world
            .ok(&["region", "create", region, "--size", "8MiB", "--copies", "2"]);
    }
    let (mut writer, mut lines) = site.writer();
    let mut append = |line: &str| {
        writeln!(lines, "{line}").unwrap();
        writer.json_line()
    };
    assert_eq!(append("one")["copies"], 2);
    let lost = site.host_of("orders", false);
    units.remove(lost).kill();
    assert_eq!(append("two")["copies"], Value::Null);
    let both = ["append", "other", "--copies", "2", "--retry-for", "0s"];
    let one = site.world.run_with_input(&both, b"one");
    assert_eq!(one.code, UNREACHABLE, "{}", one.stderr);
    assert!(one.stderr.contains("only on 1 unit"), "{}", one.stderr);
    eventually(|| {
        let status = site.status();
        status.contains("UNIT AWAY ") && status.contains("ONE COPY ")
    });
    units.insert(lost, site.unit(lost));
    site.await_whole("orders");
    let both = ["append", "other", "--copies", "2", "--retry-for", "60s"];
    let on_both = site.world.json_with_input(&both, b"two").remove(0);
    assert_eq!(on_both["copies"], 2);
    eventually(|| site.status().starts_with("ok "));
    assert_eq!(append("three")["copies"], 2);
    drop(lines);
    assert_eq!(writer.wait(), 0);
    // Any one host can go.
    let other = site.members("orders");
    let other = other
        .iter()
        .rposition(|member| member["witness"] == false)
        .unwrap();
    units.remove(other).kill();
    let loaded = site
        .world
        .ok(&["load", "orders", "--updates", "--lines", "--retry-for", "60s"]);
    assert_eq!(loaded, b"one\ntwo\nthree\n");
}

/// An owner tells the manager once in a second, so it may leave before its next report.
#[test]
fn a_copy_that_has_caught_up_is_not_called_behind_when_its_owner_has_left() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    for region in ["orders", "closed"] {
        world.ok(&["region", "create", region, "--size", "8MiB", "--copies", "2"]);
    }
    let mut lose = |region, append: &mut dyn FnMut()| {
        let lost = site.host_of(region, false);
        units.remove(lost).kill();
        append();
        eventually(|| {
            site.members(region)
                .iter()
                .any(|member| member["state"] == "away")
        });
        units.insert(lost, site.unit(lost));
    };

    let context = Context::load(&world.path("context.json")).unwrap();
    let session = Session::connect(&context).unwrap();
    let primary = session.primary("closed", &OpenOptions::default()).unwrap();
    site.await_whole("closed");
    lose("closed", &mut || drop(primary.append(b"one").unwrap().wait()));
    assert!(primary.await_copies(2, Duration::from_secs(60)).unwrap());
    primary.close().unwrap();
    assert!(site.is_whole("closed"), "{}", site.status());

    let (writer, mut lines) = site.writer();
    let mut append = || {
        writeln!(lines, "one").unwrap();
        writer.json_line()["copies"] == 2
    };
    append();
    site.await_whole("orders");
    lose("orders", &mut || assert!(!append()));
    eventually(append);
    writer.kill();
    site.await_whole("orders");
}

/// The owner of each command lives only for a moment. What it knows of the mirrors must last.
#[test]
fn a_copy_that_lacks_something_is_named_and_serves_only_on_the_operators_word() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "2"]);
    world.ok_with_input(&["append", "orders"], b"one");
    let copies = site.members("orders");
    let is_copy = |host: &usize| {
        let ip = site.hosts[*host].ip().to_string();
        let is_there = |member: &Value| member["host"] == ip.as_str() && member["witness"] == false;
        copies.iter().any(is_there)
    };
    let copies: Vec<usize> = (0..3).filter(is_copy).collect();
    let (stale, whole) = (copies[0], copies[1]);
    units.remove(stale).kill();
    world.ok_with_input(&["append", "orders", "--retry-for", "60s"], b"two");
    let declared = declare(world, "orders");
    units.remove(whole - 1).kill();
    let _stale = site.unit(stale);
    eventually(|| site.status().contains("NO COPY "));
    let load = ["load", "orders", "--updates", "--retry-for", "0s"];
    let said = world.fails(&load, UNREACHABLE, "its newest sets are only on unit");
    let ip = site.hosts[stale].ip().to_string();
    assert!(said.contains(&ip), "it names what it asked: {said}");
    let promote = ["region", "promote", "orders", "--from", &site.address(stale)];
    world.fails(&promote, USAGE, "--accept-loss");
    world.ok(&[&promote[..], &["--accept-loss"]].concat());
    assert_eq!(purpose(world, "orders"), declared);
    assert_eq!(world.ok(&["load", "orders", "--updates"]), b"one");
}

#[test]
fn a_manager_that_is_restarted_without_the_first_unit_knows_all_of_them() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    site.world
        .ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "2"]);
    site.world.ok_with_input(&["save", "orders"], b"kept");
    manager.kill();
    units.remove(0).kill();
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");
    assert_eq!(site.world.ok(&["load", "orders", "--retry-for", "60s"]), b"kept");
    let units = site.world.json(&["unit", "ls"]).remove(0);
    let away = |unit: &&Value| unit["away"].is_string();
    let away: Vec<_> = units.as_array().unwrap().iter().filter(away).collect();
    assert_eq!(away.len(), 1);
    assert_eq!(away[0]["address"], site.address(0));
}

/// To say that there is no such region could make a service start empty, although its data exists.
#[test]
fn a_region_that_fits_nowhere_is_not_advised_to_have_one_copy() {
    let site = Site::new(3);
    let _running = site.start();
    let create = ["region", "create", "orders", "--size", "1TiB"];
    site.world.fails(&create, NO_SPACE, "ask for less room (--size)");
}

#[test]
fn a_region_is_not_missing_because_a_new_manager_has_not_reached_its_unit() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "1"]);
    world.ok_with_input(&["save", "orders"], b"kept");
    let free = |unit: &Value| unit["free_bytes"].as_u64().unwrap();
    let all = world.json(&["unit", "ls"]).remove(0);
    let holder = (0..3).min_by_key(|host| free(&all[host])).unwrap();
    manager.kill();
    units.remove(holder).kill();
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");
    let address = site.address(holder);
    let create = ["region", "create", "orders", "--size", "1MiB"];
    for asked in [&["load", "orders"][..], &create] {
        world.fails(&[asked, &["--retry-for", "0s"]].concat(), UNREACHABLE, &address);
    }
    units.insert(holder, site.unit(holder));
    assert_eq!(world.ok(&["load", "orders", "--retry-for", "60s"]), b"kept");
    world.fails(&create, EXISTS, "orders");
    // The unit is lost permanently, and with it the only copy.
    units.remove(holder).kill();
    eventually(|| site.status().contains("UNIT AWAY "));
    world.fails(&["unit", "rm", &address], USAGE, "--accept-loss");
    world.fails(&["unit", "rm", &address, "--yes"], USAGE, "--accept-loss");
    world.ok(&["unit", "rm", &address, "--accept-loss"]);
    world.ok(&create);
    world.fails(&["load", "orders"], NO_SUCH_SET, "no snapshot");
}

#[test]
fn an_offline_check_takes_a_copy_that_is_not_filled_yet_for_no_damage() {
    let site = Site::new(3);
    let (units, manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "1"]);
    world.ok_with_input(&["save", "orders"], b"kept");
    // Only an owner resyncs the second mirror.
    world.ok(&["region", "mirror", "orders"]);
    let copies = site.members("orders");
    manager.kill();
    units.into_iter().for_each(Process::kill);
    let is_copy = |host: &usize| {
        let ip = site.hosts[*host].ip().to_string();
        copies
            .iter()
            .any(|copy| copy["host"] == ip.as_str() && copy["witness"] == false)
    };
    let checked = (0..3).filter(is_copy).map(|host| {
        let medium = world.path(&format!("{host}.media"));
        world.json(&["fsck", medium.to_str().unwrap()]).remove(0)
    });
    let mut sets: Vec<_> = checked.map(|report| report["findings"].to_string()).collect();
    sets.sort_by_key(String::len);
    assert_eq!(sets[0], "[]", "the one that has everything is checked");
    assert!(
        sets[1].contains("this copy does not have everything"),
        "{}",
        sets[1]
    );
}

#[test]
fn a_unit_is_added_takes_the_place_of_another_one_and_lets_it_go() {
    let site = Site::new(4);
    let (_units, _manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "1"]);
    world.ok_with_input(&["save", "orders"], b"kept");
    // Without its folder, the unit makes an authority of its own, and neither side trusts the
    // other.
    let new = site.address(3);
    let stranger = site.unit_trusting(3, &world.path("stranger"));
    let said = world.fails(&["unit", "add", &new, "--retry-for", "0s"], UNREACHABLE, &new);
    let folder = format!("units/{}", site.hosts[3].ip());
    assert!(
        said.contains("cannot be trusted") && said.contains(&folder),
        "{said}"
    );
    stranger.kill();
    let _new = site.unit(3);
    let added = world.json(&["unit", "add", &new]).remove(0);
    assert_eq!(added["address"], new.as_str());

    // A region in use gets a second mirror, and then another host for it.
    let (mut writer, mut lines) = site.writer();
    writeln!(lines, "one").unwrap();
    writer.json_line();
    world.ok(&["region", "mirror", "orders", "--copies=2"]);
    site.await_whole("orders");
    let leaving = site.host_of("orders", false);
    let address = site.address(leaving);
    world.fails(&["unit", "rm", &address], USAGE, "drain");
    world.ok(&["unit", "drain", &address]);
    eventually(|| {
        let removed = world.run(&["unit", "rm", &address]);
        assert!(
            removed.code == 0 || removed.stderr.contains("drain"),
            "{}",
            removed.stderr
        );
        removed.code == 0
    });
    site.await_whole("orders");
    writeln!(lines, "two").unwrap();
    assert_eq!(writer.json_line()["copies"], 2);
    drop(lines);
    assert_eq!(writer.wait(), 0);
    assert_eq!(world.json(&["unit", "ls"])[0].as_array().unwrap().len(), 3);
    assert_eq!(world.ok(&["load", "orders"]), b"kept");
    assert_eq!(
        world.ok(&["load", "orders", "--updates", "--lines"]),
        b"one\ntwo\n"
    );
}

/// Only its owner can resync a region, and a script's commands own one for a moment.
#[test]
fn a_region_that_nobody_uses_gets_its_second_copy_back_and_moves() {
    let site = Site::new(4);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "2"]);
    let lost = site.host_of("orders", false);
    units.remove(lost).kill();
    world.ok_with_input(&["save", "orders", "--retry-for", "60s"], b"kept");
    units.insert(lost, site.unit(lost));
    site.await_whole("orders");
    // It moves to another unit, and is still there when all others are gone.
    let new = site.address(3);
    let folder = format!("units/{}", site.hosts[3].ip());
    // The refusal leaves the folder for the new unit.
    world.fails(&["unit", "add", &new, "--retry-for", "0s"], UNREACHABLE, &folder);
    let _new = site.unit(3);
    world.ok(&["unit", "add", &new]);
    let leaving = site.address(site.host_of("orders", false));
    world.ok(&["unit", "drain", &leaving]);
    eventually(|| world.run(&["unit", "rm", &leaving]).code == 0);
    assert!(site.is_whole("orders"));
    assert_eq!(world.ok(&["load", "orders"]), b"kept");
}

#[test]
fn a_server_with_a_unit_of_its_own_can_have_others() {
    let site = Site::new(2);
    let serve = site.world.serve();
    let trust = site.world.trust().join("units");
    let units: Vec<_> = (0..2)
        .map(|host| {
            let address = site.address(host);
            // The refusal leaves the folder for the new unit.
            let add = ["unit", "add", &address, "--retry-for", "0s"];
            site.world.fails(&add, UNREACHABLE, "units/");
            let unit = site.unit_trusting(host, &trust.join(site.hosts[host].ip().to_string()));
            site.world.ok(&["unit", "add", &address]);
            unit
        })
        .collect();
    site.world
        .ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "2"]);
    site.world.ok_with_input(&["save", "orders"], b"kept");
    let before = serve.kill();
    let _serve = site.world.serve_again(&before);
    assert_eq!(site.world.ok(&["load", "orders", "--retry-for", "60s"]), b"kept");
    assert_eq!(site.members("orders").len(), 3);
    drop(units);
}

#[test]
fn without_a_manager_a_backup_follows_and_takes_over_whichever_mirror_is_lost() {
    for lost in 0..2 {
        let site = Site::new(3);
        let (mut units, manager) = site.start();
        site.world
            .ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "2"]);
        let context = Context::load(&site.world.path("context.json")).unwrap();
        let session = Session::connect(&context).unwrap();
        let primary = session.primary("orders", &OpenOptions::default()).unwrap();
        site.await_whole("orders");
        let takeover = TakeoverOptions::owner("successor");
        let options = BackupOptions {
            stand_by: Some(takeover.open.clone()),
            ..BackupOptions::default()
        };
        let mut backup = session.backup_with("orders", &options).unwrap();
        eventually(|| backup.stands_by());
        // It knows all three units, also one that answered late.
        eventually(|| backup.await_failure(Duration::ZERO).is_ok() && backup.incarnations().count() == 3);
        let known: Vec<_> = backup.incarnations().collect();
        let mirror = site.hosts_of("orders", false)[lost];

        manager.kill();
        units.remove(mirror).kill();
        primary.append(b"read").unwrap().wait().unwrap();
        assert_eq!(backup.read_new().unwrap().sets[0].bytes, b"read");
        primary.append(b"unread").unwrap().wait().unwrap();
        let taken = backup.takeover(&takeover).unwrap();
        assert_eq!(taken.unread[0].bytes, b"unread");
        assert!(known.contains(&taken.primary.incarnation()));
        taken.primary.append(b"goes on").unwrap().wait().unwrap();
    }
}

#[test]
fn without_a_manager_a_backup_takes_over_with_a_member_that_has_changed_its_role() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    let first = Process::start(site.world.member("8MiB"));
    first.await_role("primary");
    let second = Process::start(site.world.member("8MiB"));
    second.await_role("backup");
    eventually(|| site.status().starts_with("ok "));
    let mirror = site.host_of("cache", false);
    site.world.ok(&["region", "mirror", "cache", "--copies", "3"]);
    eventually(|| site.hosts_of("cache", false).len() == 3 && site.status().starts_with("ok "));
    manager.kill();
    units.remove(mirror).kill();
    first.kill();
    second.await_role("primary");
}

#[test]
fn a_backup_that_does_not_reach_a_member_is_not_ready() {
    let site = Site::new(3);
    let (_units, _manager) = site.start();
    let first = Process::start(site.world.member("8MiB"));
    first.await_role("primary");
    let third = site.hosts[site.hosts_of("cache", false)[2]].ip().to_string();
    let context = Context::load(&site.world.path("context.json")).unwrap();
    let transport = Arc::new(Detour {
        sockets: context.transport(),
        avoided: Mutex::new(Some(format!("{third}:"))),
    });
    let session = Session::connect_over(transport.clone(), context.control(), SessionOptions::default());
    let session = session.unwrap();
    let options = BackupOptions {
        stand_by: Some(OpenOptions::default()),
        ..BackupOptions::default()
    };
    let mut backup = session
        .declaring(outlive::layers::Declaration::of(outlive::layers::Content::Pair))
        .backup_with("cache", &options)
        .unwrap();
    let report = MemberReport {
        pair: "cache".to_owned(),
        id: vec![1; 16],
        address: "second".to_owned(),
        role: Role::Backup,
        generation: 1,
        sequence: 1,
        state_bytes: 0,
        max_state_bytes: 0,
        journal_used_bytes: 0,
        journal_capacity_bytes: 0,
        takeover: None,
        leaving: false,
    };
    let mut status = || {
        backup.await_failure(Duration::ZERO).unwrap();
        session.report_member(&report).unwrap();
        site.status()
    };
    let said = format!("its backup second does not reach the unit on {third}\n");
    eventually(|| status().contains(&said));
    *transport.avoided.lock().unwrap() = None;
    eventually(|| status().starts_with("ok "));
}

/// A network without a route to the data addresses that begin with `avoided`.
struct Detour {
    sockets: Arc<dyn Transport>,
    avoided: Mutex<Option<String>>,
}

impl Transport for Detour {
    fn control(&self, timeout: Duration) -> Connecting {
        self.sockets.control(timeout)
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let avoided = self.avoided.lock().unwrap().clone();
        if avoided.is_some_and(|avoided| address.starts_with(&avoided)) {
            return Err(FabricError::TimedOut { ms: 0 });
        }
        self.sockets.data(address, ticket, options)
    }
}

#[test]
fn a_member_joins_after_a_takeover_although_the_disk_of_the_witness_hangs() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    site.world
        .ok(&["region", "create", "cache", "--size", "8MiB", "--copies=2"]);
    let disk = site.slow_down(&mut units, site.host_of("cache", true));
    let first = Process::start(site.world.member("8MiB"));
    first.await_role("primary");
    let second = Process::start(site.world.member("8MiB"));
    second.await_role("backup");
    eventually(|| site.status().starts_with("ok "));
    std::fs::write(&disk, "flush=600s").unwrap();
    first.kill();
    second.await_role("primary");
    Process::start(site.world.member("8MiB")).await_role("backup");
}

#[test]
fn a_unit_whose_disk_hangs_counts_as_unreachable_until_the_disk_is_back() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let disk = site.slow_down(&mut units, 0);
    eventually(|| site.status().starts_with("ok "));
    std::fs::write(&disk, "flush=600s").unwrap();
    let slow = format!("the disk on {} takes", site.hosts[0].ip());
    eventually(|| site.status().contains(&slow));
    site.world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    assert_eq!(site.hosts_of("orders", false)[2], 0);
    let status = site.status();
    assert!(status.contains("its disk has not completed a write"), "{status}");
    let stored = site
        .world
        .json_with_input(&["save", "orders", "--copies", "2"], b"state")
        .remove(0);
    assert_eq!(stored["copies"], 2);
    std::fs::write(&disk, "flush=0ms").unwrap();
    eventually(|| site.status().starts_with("ok "));
}

#[test]
fn a_manager_begins_although_the_disk_of_its_first_unit_hangs() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    let disk = site.slow_down(&mut units, 0);
    eventually(|| site.status().starts_with("ok "));
    manager.kill();
    std::fs::write(&disk, "flush=600s").unwrap();
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");
    site.world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    std::fs::write(&disk, "flush=0ms").unwrap();
    eventually(|| site.status().starts_with("ok "));
}

#[test]
fn of_rival_creators_each_finds_the_region() {
    let site = Site::new(3);
    let _running = site.start();
    let context = outlive::Context::load(&site.world.path("context.json")).unwrap();
    let (session, spec) = (
        outlive::Session::connect(&context).unwrap(),
        outlive::RegionSpec::checkpoint(8 << 20),
    );
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                drop(session.create_and_wait("orders", &spec));
                session.describe("orders").unwrap();
            });
        }
    });
}
