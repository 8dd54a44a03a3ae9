//! Bytes rot on one mirror: readers get them from another one, and the mirror is repaired.
//!
//! A reader chooses its mirror at random. So the tests damage both mirrors in different places, or
//! run once for each.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use outlive::reading::Follow;
use outlive::{
    BackupOptions, Context, Error, LoadOptions, OpenOptions, Primary, ScrubOptions, Scrubber, Session, Set,
    TakeoverOptions,
};
use outlive_layout::MetadataPage;
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_run::{Follower, Owned, OwnerOptions};
use serde_json::Value;

use crate::health::await_ok;
use crate::support::site::{Site, eventually};
use crate::support::{Process, find, flip, noise};

const FOUND: i32 = 13;

/// Three hosts with the region `orders` on two of them.
struct Mirrored {
    site: Site,
    units: Vec<Process>,
    _manager: Process,
    session: Session,
    /// The hosts of the mirrors.
    hosts: Vec<usize>,
}

impl Mirrored {
    fn new() -> Self {
        Self::of(Site::new(3), &["--size", "4MiB", "--copies", "2"])
    }

    fn of(site: Site, create: &[&str]) -> Self {
        let (units, manager) = site.start();
        site.world.ok(&[&["region", "create", "orders"], create].concat());
        let context = Context::load(&site.world.path("context.json")).unwrap();
        Self {
            session: Session::connect(&context).unwrap(),
            hosts: site.hosts_of("orders", false),
            site,
            units,
            _manager: manager,
        }
    }

    fn open(&self, options: &OpenOptions) -> Primary {
        let primary = self.session.primary("orders", options).unwrap();
        let copies = u32::try_from(self.hosts.len()).unwrap();
        assert!(primary.await_copies(copies, Duration::from_secs(60)).unwrap());
        primary
    }

    /// An owner that has saved a snapshot and appended [`UPDATES`].
    fn filled(&self) -> Primary {
        let primary = self.open(&OpenOptions::default());
        primary.save(SNAPSHOT).unwrap().wait().unwrap();
        for update in UPDATES {
            primary.append(update).unwrap().wait().unwrap();
        }
        primary
    }

    fn medium(&self, mirror: usize) -> PathBuf {
        self.site.world.path(&format!("{}.media", self.hosts[mirror]))
    }

    fn ip(&self, mirror: usize) -> String {
        self.site.hosts[self.hosts[mirror]].ip().to_string()
    }

    /// Flips a bit where a mirror holds these bytes.
    fn rot(&self, mirror: usize, bytes: impl AsRef<[u8]>) -> Rotten {
        let medium = self.medium(mirror);
        let offset = find(&medium, bytes.as_ref());
        let rotten = Rotten {
            right: byte_at(&medium, offset),
            medium,
            offset,
        };
        flip(&rotten.medium, offset);
        rotten
    }

    fn restart(&mut self, mirror: usize) {
        let host = self.hosts[mirror];
        self.units.remove(host).kill();
        eventually(|| !self.site.is_whole("orders"));
        self.units.insert(host, self.site.unit(host));
    }

    /// Waits until the manager knows that this mirror was repaired.
    fn await_repair(&self, mirror: usize) {
        let is_repaired =
            |member: &Value| member["host"] == self.ip(mirror) && member["repairs"].as_u64() > Some(0);
        eventually(|| self.site.members("orders").iter().any(is_repaired));
    }

    fn state(&self) -> Vec<String> {
        let sets = self.session.backup("orders").unwrap().read_all().unwrap();
        texts(sets.snapshot.into_iter().chain(sets.updates))
    }

    /// Runs a scrub that must end with this code, and returns its report.
    fn scrub(&self, code: i32) -> Value {
        let outcome = self
            .site
            .world
            .run(&["scrub", "orders", "--json", "--rate", "1GiB"]);
        assert_eq!(outcome.code, code, "{} {}", outcome.text(), outcome.stderr);
        serde_json::from_str(outcome.text().lines().next().unwrap()).unwrap()
    }
}

/// A byte of a medium that was changed.
struct Rotten {
    medium: PathBuf,
    offset: u64,
    right: u8,
}

impl Rotten {
    fn is_repaired(&self) -> bool {
        byte_at(&self.medium, self.offset) == self.right
    }
}

fn byte_at(medium: &std::path::Path, offset: u64) -> u8 {
    let mut byte = [0];
    let file = std::fs::File::open(medium).unwrap();
    file.read_exact_at(&mut byte, offset).unwrap();
    byte[0]
}

const SNAPSHOT: &str = "a precious state";
const UPDATES: [&str; 3] = ["the first update", "the second update", "the third update"];

fn everything() -> Vec<&'static str> {
    [&[SNAPSHOT][..], &UPDATES].concat()
}

/// Whether a new owner has kept both mirrors. On a loaded machine it may begin without one that is
/// slow. It has both when this returns.
fn began_with_both(owner: &Primary) -> bool {
    let has_both = owner.copies() == 2;
    assert!(owner.await_copies(2, Duration::from_secs(60)).unwrap());
    has_both
}

fn texts(sets: impl IntoIterator<Item = Set>) -> Vec<String> {
    let texts = sets.into_iter().map(|set| String::from_utf8(set.bytes).unwrap());
    texts.collect()
}

/// A mirror that the owner resyncs during a scrub can look damaged until the resync has ended.
#[test]
fn a_scrub_reports_no_damage_that_is_gone_at_its_second_look() {
    let mirrored = Mirrored::new();
    let state = noise(1, 512 << 10);
    let primary = mirrored.open(&OpenOptions::default());
    primary.save(state.clone()).unwrap().wait().unwrap();
    let mut rotten = vec![mirrored.rot(0, &state[..64]), mirrored.rot(1, &state[..64])];
    let mut read = 0;
    let mut mend = |bytes| {
        read += bytes;
        // The first look reads a damaged payload twice.
        if read >= 2 * state.len() as u64 {
            rotten.drain(..).for_each(|it| flip(&it.medium, it.offset));
        }
        ControlFlow::Continue(())
    };
    let mut scrubber = Scrubber::new(&mirrored.session, ScrubOptions { rate: None });
    let report = scrubber.region("orders", &mut mend).unwrap();
    assert_eq!((report.hosts.len(), report.findings), (2, vec![]));
}

#[test]
fn a_returning_mirror_repairs_the_source_of_its_resync() {
    let mut region = Mirrored::new();
    let primary = region.filled();
    region.site.await_whole("orders");
    let rotten = [SNAPSHOT, UPDATES[1]].map(|bytes| region.rot(0, bytes));
    region.restart(1);
    primary.append("after the restart").unwrap().wait().unwrap();
    region.site.await_whole("orders");
    assert!(rotten.iter().all(Rotten::is_repaired));
    region.await_repair(0);
    assert_eq!(region.scrub(0)["findings"], serde_json::json!([]));
}

#[test]
fn a_load_reads_around_damage_and_the_manager_has_an_unused_region_repaired() {
    let region = Mirrored::new();
    region.filled().close().unwrap();
    let rotten = [
        region.rot(0, SNAPSHOT),
        region.rot(1, UPDATES[0]),
        region.rot(0, UPDATES[2]),
    ];
    let loaded = region.site.world.run(&["load", "orders"]);
    assert_eq!((loaded.code, &*loaded.text()), (0, SNAPSHOT), "{}", loaded.stderr);
    assert_eq!(region.state(), everything());
    let status = region.site.status();
    assert!(
        status.contains("DAMAGED") && status.contains(&region.ip(1)),
        "{status}"
    );
    // A mirror that is slow when the manager opens the region is resynced, which does not count as
    // a repair.
    eventually(|| {
        let status = region.site.status();
        status.contains("REPAIRED") && !status.contains("DAMAGED")
    });
    assert!(rotten.iter().all(Rotten::is_repaired));
}

#[test]
fn a_region_that_is_only_watched_is_repaired_and_its_reader_follows_on() {
    let region = Mirrored::new();
    region.filled().close().unwrap();
    let watch = Process::start(region.site.world.command(["watch", "orders", "--payload"]));
    for set in everything() {
        assert!(watch.line().contains(set));
    }
    let rotten = region.rot(0, SNAPSHOT);
    region.scrub(0);
    assert!(rotten.is_repaired());
    region.site.world.ok_with_input(&["append", "orders"], b"goes on");
    assert!(watch.line().contains("goes on"));
}

#[test]
fn a_follower_reads_around_damage_and_the_owner_repairs_it() {
    let region = Mirrored::new();
    let mut backup = region.session.backup("orders").unwrap();
    backup.read_new().unwrap();
    let primary = region.filled();
    let rotten = [region.rot(0, UPDATES[0]), region.rot(1, UPDATES[1])];
    let mut read = Vec::new();
    eventually(|| {
        read.extend(texts(backup.read_new().unwrap().sets));
        read.ends_with(&everything().into_iter().map(str::to_owned).collect::<Vec<_>>())
    });
    eventually(|| rotten.iter().all(Rotten::is_repaired));
    primary.append("goes on").unwrap().wait().unwrap();
    assert_eq!(texts(backup.read_new().unwrap().sets), ["goes on"]);
}

#[test]
fn a_follower_leaves_a_mirror_whose_medium_has_failed_and_takes_over() {
    let region = Mirrored::new();
    let primary = region.filled();
    let follower = |_| {
        let mut backup = region.session.backup("orders").unwrap();
        backup.read_new().unwrap();
        backup
    };
    // Enough of them that some read the first mirror.
    let mut backups: Vec<_> = (0..12).map(follower).collect();
    std::fs::remove_file(region.medium(0)).unwrap();
    primary.append("goes on").unwrap().wait().unwrap();
    eventually(|| region.site.status().contains("FAILED"));
    for backup in &mut backups {
        eventually(|| texts(backup.read_new().unwrap().sets).contains(&"goes on".to_owned()));
    }
    let taken = backups[0].takeover(&TakeoverOptions::default()).unwrap();
    taken.primary.append("taken over").unwrap().wait().unwrap();
}

#[test]
fn a_new_manager_still_calls_a_unit_failed() {
    let site = Site::new(3);
    let (_units, manager) = site.start();
    std::fs::remove_file(site.world.path("2.media")).unwrap();
    eventually(|| site.status().contains("FAILED"));
    manager.kill();
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");
    eventually(|| site.status().contains("FAILED"));
    assert!(!site.status().contains("UNIT AWAY"));
}

#[test]
fn earlier_sets_and_damaged_seals_are_read_from_the_other_mirror() {
    let region = Mirrored::new();
    let primary = region.open(&OpenOptions::default());
    let appended = UPDATES.map(|update| primary.append(update).unwrap().wait().unwrap().sequence);
    let saved = primary.save(SNAPSHOT).unwrap().wait().unwrap().sequence;
    primary.close().unwrap();
    region.rot(0, UPDATES[0]);
    region.rot(1, UPDATES[1]);
    let mut backup = region.session.backup("orders").unwrap();
    let options = LoadOptions {
        sequence: Some(appended[2]),
        ..LoadOptions::default()
    };
    assert_eq!(texts(backup.load(&options).unwrap().updates), [UPDATES[2]]);
    for mirror in 0..2 {
        // The seal is the block before the two slots' payloads, or the one before that.
        let seal = find(&region.medium(mirror), SNAPSHOT.as_bytes()) - 2 * 4096;
        flip(&region.medium(mirror), seal + 41);
        let mut found = vec![0; SNAPSHOT.len()];
        backup.read_range(saved, 0, &mut found).unwrap();
        assert_eq!(found, SNAPSHOT.as_bytes());
        flip(&region.medium(mirror), seal + 41);
    }
}

#[test]
fn opens_and_takeovers_give_up_nothing_that_another_mirror_has_whole() {
    for copies in ["2", "3"] {
        let region = Mirrored::of(Site::new(3), &["--size", "4MiB", "--copies", copies]);
        let mut backup = region.session.backup("orders").unwrap();
        backup.read_new().unwrap();
        region.filled().close().unwrap();
        let rot = || {
            let mirrors = 0..region.hosts.len();
            let updates = mirrors.map(|mirror| region.rot(mirror, UPDATES[mirror]));
            updates.chain([region.rot(1, SNAPSHOT)]).collect::<Vec<_>>()
        };
        for accept_loss in [false, true] {
            let rotten = rot();
            let options = OpenOptions {
                accept_loss,
                ..OpenOptions::default()
            };
            let primary = region.session.primary("orders", &options).unwrap();
            let began_with = primary.copies();
            assert!(
                primary
                    .await_copies(copies.parse().unwrap(), Duration::from_secs(60))
                    .unwrap()
            );
            assert!(
                crate::support::site::in_time(|| rotten.iter().all(Rotten::is_repaired)),
                "the owner began with {began_with} of {copies} copies; repaired: {:?}; members: {:?}",
                Vec::from_iter(rotten.iter().map(Rotten::is_repaired)),
                region.site.members("orders")
            );
            primary.close().unwrap();
        }
        rot();
        let options = TakeoverOptions {
            accept_loss: true,
            ..TakeoverOptions::owner("successor")
        };
        let generation = region.session.describe("orders").unwrap().generation;
        eventually(|| backup.region().generation == generation);
        let taken = backup.takeover(&options).unwrap();
        assert_eq!(taken.certificate.accepted_loss, None);
        assert_eq!(texts(taken.unread), everything());
    }
}

/// Without a heartbeat, no floor record says that the last set was committed.
#[test]
fn a_takeover_keeps_a_last_set_that_looks_torn_on_one_mirror() {
    let region = Mirrored::new();
    let silent = OpenOptions {
        heartbeat: Duration::ZERO,
        take_over: true,
        ..OpenOptions::default()
    };
    let mut owner = region.open(&silent);
    for (mirror, last) in [(0, "only the last one"), (1, "another last one")] {
        owner.append(last).unwrap().wait().unwrap();
        let rotten = region.rot(mirror, last);
        owner = region.open(&silent);
        assert_eq!(region.state().last().unwrap(), last);
        assert!(rotten.is_repaired());
    }
}

#[test]
fn a_scrub_finds_damage_among_the_last_sets_of_a_killed_owner() {
    let region = Mirrored::new();
    let owner = region.open(&OpenOptions {
        heartbeat: Duration::ZERO,
        ..OpenOptions::default()
    });
    // Neither is committed before both are sent, so the second names no floor above the first.
    let units = || region.hosts.iter().map(|host| &region.units[*host]);
    units().for_each(|unit| unit.signal(rustix::process::Signal::STOP));
    let commits = ["the first in flight", "the second in flight"].map(|it| owner.append(it).unwrap());
    units().for_each(|unit| unit.signal(rustix::process::Signal::CONT));
    for commit in commits {
        commit.wait().unwrap();
    }
    drop(owner);
    eventually(|| !region.session.describe("orders").unwrap().owner_alive);
    let rotten = region.rot(0, "the first in flight");
    let said = region.site.world.run(&["scrub", "orders"]);
    assert!(said.text().contains("another mirror has all"), "{}", said.text());
    assert!(rotten.is_repaired());
}

#[test]
fn a_takeover_keeps_a_last_set_that_one_mirror_has_lost_entirely() {
    let region = Mirrored::new();
    let mut options = TakeoverOptions::owner("successor");
    (options.open.heartbeat, options.open.take_over) = (Duration::ZERO, true);
    let mut owner = region.open(&options.open);
    for (mirror, by_backup) in [(0, false), (1, false), (0, true), (1, true)] {
        eventually(|| {
            let mut backup = region.session.backup("orders").unwrap();
            backup.read_new().unwrap();
            let last = format!("the last one of generation {}.", owner.generation());
            owner.append(&last).unwrap().wait().unwrap();
            let medium = std::fs::OpenOptions::new()
                .write(true)
                .open(region.medium(mirror))
                .unwrap();
            let header = find(&region.medium(mirror), last.as_bytes()) - SET_HEADER_BYTES as u64;
            medium.write_all_at(&[0; SET_HEADER_BYTES], header).unwrap();
            owner = match by_backup {
                true => backup.takeover(&options).unwrap().primary,
                false => region.open(&options.open),
            };
            let has_both = began_with_both(&owner);
            assert!(
                !has_both || region.state().last() == Some(&last),
                "{mirror}, {by_backup}"
            );
            has_both
        });
    }
}

/// A takeover leaves a large snapshot to the new owner, which verifies it while it serves.
#[test]
fn an_inherited_snapshot_that_is_damaged_on_one_mirror_is_repaired_and_kept() {
    let region = Mirrored::of(Site::new(3), &["--size", "8MiB", "--slots", "2", "--copies", "2"]);
    let mut owner = region.open(&OpenOptions::default());
    // A save into an empty slot would not wait for the verdict on the other one.
    owner.save("first").unwrap().wait().unwrap();
    // Any other backup reads the snapshot when it takes over, and does not inherit it unverified.
    let options = BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    };
    for mirror in 0..2 {
        eventually(|| {
            let mut backup = region.session.backup_with("orders", &options).unwrap();
            backup.read_new().unwrap();
            let state = noise(owner.generation(), 1_200_000);
            let saved = owner.save(state.clone()).unwrap().wait().unwrap().sequence;
            let rotten = region.rot(mirror, &state[500_000..][..32]);
            owner = backup
                .takeover(&TakeoverOptions::owner("successor"))
                .unwrap()
                .primary;
            if !began_with_both(&owner) {
                return false;
            }
            // The save waits for the verdict. It would overwrite a snapshot that counts as damaged.
            owner.save("small").unwrap().wait().unwrap();
            eventually(|| rotten.is_repaired());
            let mut found = vec![0; state.len()];
            backup.read_range(saved, 0, &mut found).unwrap();
            assert!(found == state);
            true
        });
    }
}

#[test]
fn damage_of_the_same_set_on_all_mirrors_is_named_and_stays() {
    let region = Mirrored::new();
    let _primary = region.filled();
    region.rot(0, UPDATES[1]);
    region.rot(1, UPDATES[1]);
    let read = region.session.backup("orders").unwrap().read_all();
    assert!(matches!(read, Err(Error::Corrupt { .. })), "{read:?}");
    let findings = region.scrub(FOUND)["findings"].clone();
    assert_eq!(
        [0, 1].map(|at| findings[at]["repaired"].as_bool()),
        [Some(false); 2]
    );
    let members = region.site.members("orders");
    assert!(
        members.iter().any(|member| member["damage"] == "beyond_repair"),
        "{members:?}"
    );
}

#[test]
fn a_scrub_verifies_and_repairs_every_mirror() {
    let region = Mirrored::new();
    let _primary = region.filled();
    assert_eq!(region.scrub(0)["hosts"].as_array().unwrap().len(), 2);
    let rotten = [region.rot(0, SNAPSHOT), region.rot(1, UPDATES[0])];
    let report = region.scrub(0);
    let findings = report["findings"].as_array().unwrap();
    for (mirror, kind) in [(0, "snapshot"), (1, "update")] {
        let finding = findings
            .iter()
            .find(|finding| finding["host"] == region.ip(mirror))
            .unwrap();
        assert!(
            finding["repaired"] == true && finding["set"]["kind"] == kind,
            "{report}"
        );
    }
    assert!(rotten.iter().all(Rotten::is_repaired));
}

#[test]
fn a_scrub_has_the_catalog_of_every_unit_repaired() {
    let mut region = Mirrored::new();
    region.site.world.ok(&["scrub"]);
    assert!(!region.site.status().contains("repaired"));
    for mirror in 0..2 {
        // The catalog comes first on a medium.
        region.rot(mirror, "orders");
    }
    region.site.world.ok(&["scrub"]);
    for mirror in 0..2 {
        let repaired = format!("copies on {} had to be repaired", region.ip(mirror));
        eventually(|| region.site.status().contains(&repaired));
        let host = region.hosts[mirror];
        region.units.remove(host).kill();
        region.units.insert(host, region.site.unit(host));
        eventually(|| region.site.status().starts_with("ok "));
    }
}

#[test]
fn a_scrub_has_a_metadata_page_repaired() {
    let region = Mirrored::new();
    let _primary = region.filled();
    let medium = std::fs::read(region.medium(1)).unwrap();
    let is_page = |page: &[u8]| MetadataPage::decode(page).is_ok_and(|page| page.name == "orders");
    let page = medium.chunks(4096).position(is_page).unwrap();
    flip(&region.medium(1), page as u64 * 4096 + 40);
    assert_eq!(region.scrub(0)["findings"][0]["repaired"], true);
}

#[test]
fn a_units_own_scrub_has_its_mirror_repaired() {
    let mut site = Site::new(3);
    site.unit_arguments = vec!["--scrub-every", "200ms"];
    let region = Mirrored::of(site, &["--size", "4MiB", "--copies", "2"]);
    let _primary = region.filled();
    let rotten = region.rot(1, SNAPSHOT);
    region.await_repair(1);
    assert!(rotten.is_repaired());
    // The witness holds no sets, which is not damage.
    eventually(|| {
        let status = region.site.world.run(&["status", "--json"]).text();
        let status: Value = serde_json::from_str(&status).unwrap();
        let mut units = status["units"].as_array().unwrap().iter();
        units.all(|unit| unit["scrub"]["found"] == 0 && unit["scrub"]["rounds"].as_u64() > Some(1))
    });
}

#[test]
fn a_mirror_that_was_damaged_while_its_unit_was_down_is_repaired_before_the_status_is_ok() {
    let mut region = Mirrored::new();
    region.filled().close().unwrap();
    await_ok(&region.site.world);
    let host = region.hosts[1];
    region.units.remove(host).kill();
    let rotten = region.rot(1, SNAPSHOT);
    eventually(|| !region.site.is_whole("orders"));
    region.units.insert(host, region.site.unit(host));
    await_ok(&region.site.world);
    assert!(rotten.is_repaired());
    region.units.remove(region.hosts[0]).kill();
    assert_eq!(region.state(), everything());
}

#[test]
fn damage_beyond_repair_ends_when_the_bytes_verify_again() {
    let region = Mirrored::new();
    let _primary = region.filled();
    let rotten = [0, 1].map(|mirror| region.rot(mirror, UPDATES[1]));
    region.scrub(FOUND);
    region.site.world.fails(&["status", "--check"], FOUND, "");
    for rotten in &rotten {
        let medium = std::fs::File::options().write(true).open(&rotten.medium).unwrap();
        medium.write_all_at(&[rotten.right], rotten.offset).unwrap();
    }
    await_ok(&region.site.world);
}

#[test]
fn the_files_of_a_directory_are_read_around_damage_scrubbed_and_kept_by_a_resync() {
    outlive::register_raw_format(outlive_run::RAW_FORMAT);
    let mut region = Mirrored::of(Site::new(3), &["--size", "24MiB", "--copies", "2", "--directory"]);
    let [here, there] = ["here", "there"].map(|name| region.site.world.path(name));
    let contents = noise(3, 200_000);
    for dir in [&here, &there] {
        std::fs::create_dir(dir).unwrap();
    }
    std::fs::write(here.join("file"), &contents).unwrap();
    let owned = Owned::begin(
        region.open(&OpenOptions::default()),
        &here,
        &OwnerOptions::default(),
    )
    .unwrap();
    region.site.await_whole("orders");
    let chunk = |number: usize| &contents[number * (16 << 10)..][..32];

    let rotten = [region.rot(0, chunk(1)), region.rot(1, chunk(2))];
    let mut backup = region.session.backup("orders").unwrap();
    let mut follower = Follower::open(&there, &mut backup, false).unwrap();
    follower.apply(backup.read_new().unwrap().sets).unwrap();
    assert!(std::fs::read(there.join("file")).unwrap() == contents);
    eventually(|| rotten.iter().all(Rotten::is_repaired));

    let rotten = region.rot(1, chunk(5));
    let report = region.scrub(0);
    assert!(report["raw_bytes"].as_u64() >= Some(200_000), "{report}");
    assert!(
        report["findings"][0]["repaired"] == true && rotten.is_repaired(),
        "{report}"
    );

    let rotten = region.rot(0, chunk(7));
    region.restart(1);
    region.site.await_whole("orders");
    assert!(rotten.is_repaired());
    drop(owned);
}

#[test]
fn the_owner_of_a_directory_saves_again_what_no_mirror_has_whole() {
    outlive::register_raw_format(outlive_run::RAW_FORMAT);
    let region = Mirrored::of(Site::new(3), &["--size", "24MiB", "--copies", "2", "--directory"]);
    let [here, there] = ["here", "there"].map(|name| region.site.world.path(name));
    let contents = noise(3, 200_000);
    for dir in [&here, &there] {
        std::fs::create_dir(dir).unwrap();
    }
    std::fs::write(here.join("file"), &contents).unwrap();
    let primary = region.open(&OpenOptions::default());
    let owned = Owned::begin(primary, &here, &OwnerOptions::default()).unwrap();
    region.site.await_whole("orders");
    let before = owned.status().last_snapshot;
    for mirror in 0..2 {
        region.rot(mirror, &contents[3 * (16 << 10)..][..32]);
    }

    region.site.world.run(&["scrub", "orders", "--rate", "1GiB"]);
    eventually(|| owned.status().last_snapshot != before);
    let saved = owned.status().last_snapshot.unwrap();
    assert!(saved.bytes < 2 * (16 << 10), "only the damaged chunk: {saved:?}");
    let mut backup = region.session.backup("orders").unwrap();
    let mut follower = Follower::open(&there, &mut backup, false).unwrap();
    follower.apply(backup.read_new().unwrap().sets).unwrap();
    assert!(std::fs::read(there.join("file")).unwrap() == contents);
    region.scrub(0);
}

#[test]
fn a_heaps_successor_commits_nothing_behind_damage_of_all_mirrors() {
    const MARK: &[u8] = b"only in the update to be damaged";
    let mirrored = Mirrored::of(Site::new(3), &["--size", "8MiB", "--copies", "2"]);
    let mut options = outlive_heap::Options::new(1 << 20);
    options.suspect_after = Duration::ZERO;
    let open = || outlive_heap::Heap::open(&mirrored.session, "orders", &options).unwrap();
    let commit = |heap: &mut outlive_heap::Heap, bytes: &[u8]| {
        heap.slice("data", 64).unwrap()[..bytes.len()].copy_from_slice(bytes);
        heap.commit().unwrap().wait().unwrap();
    };
    let mut heap = open().own().unwrap();
    mirrored.site.await_whole("orders");
    commit(&mut heap, MARK);
    commit(&mut heap, &[1; 64]);
    let standby = open();
    heap.close().unwrap();
    let _rotten = [0, 1].map(|mirror| mirrored.rot(mirror, MARK));
    assert!(mirrored.session.backup("orders").unwrap().read_all().is_err());
    let is_reported = |member: &Value| !member["damage"].is_null();
    eventually(|| mirrored.site.members("orders").iter().any(is_reported));
    let mut heap = standby.own().unwrap();
    commit(&mut heap, &[2]);
    drop(heap);
    assert_eq!(
        open().own().unwrap().slice::<u8>("data", 64).unwrap()[..2],
        [2, 1]
    );
}

#[test]
fn a_pair_saves_its_state_again_when_no_mirror_has_it_intact() {
    let site = Site::new(3);
    let (_units, _manager) = site.start();
    let member = Process::start(site.world.member("8MiB"));
    let address = member.member_address();
    member.await_role("primary");
    site.await_whole("cache");
    let mut client = TcpStream::connect(address).unwrap();
    for request in ["SET key PRECIOUS-VALUE\r\n", "SET later acknowledged\r\n"] {
        let mut reply = [0; 5];
        client.write_all(request.as_bytes()).unwrap();
        client.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"+OK\r\n");
    }
    for host in site.hosts_of("cache", false) {
        let medium = site.world.path(&format!("{host}.media"));
        flip(&medium, find(&medium, b"PRECIOUS-VALUE"));
    }
    eventually(|| {
        let loaded = site.world.run(&["load", "cache"]);
        loaded.code == 0 && loaded.stdout.windows(14).any(|bytes| bytes == b"PRECIOUS-VALUE")
    });
}

/// No seal names those bytes while the mirror is resynced.
#[test]
fn a_mirror_that_returns_during_a_save_gets_what_was_written_before() {
    let mut region = Mirrored::of(Site::new(3), &["--size", "24MiB", "--copies", "2"]);
    let primary = region.filled();
    let [first, second] = [0, 1].map(|mirror| region.hosts[mirror]);
    region.units.remove(second).kill();
    let state = noise(5, 3 << 20);
    let mut saving = primary.begin_save().unwrap();
    saving.write_all(&state).unwrap();
    // It follows the chunks that were sent so far.
    primary.append("behind the snapshot").unwrap().wait().unwrap();
    region.units.insert(second, region.site.unit(second));
    assert!(primary.await_copies(2, Duration::from_secs(60)).unwrap());
    saving.commit().unwrap().wait().unwrap();
    region.units.remove(first).kill();
    let found = region.session.backup("orders").unwrap().read_all().unwrap();
    assert!(found.snapshot.unwrap().bytes == state);
}

#[test]
fn a_streamed_snapshot_is_whole_although_each_mirror_is_damaged() {
    let create = [
        "--size",
        "20MiB",
        "--slots",
        "2",
        "--max-snapshot",
        "9MiB",
        "--copies",
        "2",
    ];
    let mirrored = Mirrored::of(Site::new(3), &create);
    let marks = ["rots on the first mirror", "rots on the second one"];
    let state = [&" ".repeat(7 << 20), marks[0], &" ".repeat(1 << 20), marks[1]].concat();
    let primary = mirrored.open(&OpenOptions::default());
    // With a label, even a snapshot of this size has sections.
    let options = outlive::writing::SaveOptions::default().label("sectioned");
    primary
        .save_with([state.clone().into()], &options)
        .unwrap()
        .wait()
        .unwrap();
    for (mirror, mark) in marks.into_iter().enumerate() {
        mirrored.rot(mirror, mark);
    }
    let mut backup = mirrored.session.backup("orders").unwrap();
    let snapshot = backup.rewind().unwrap().unwrap();
    let read = backup.stream_snapshot(&snapshot, |bytes| std::io::read_to_string(bytes));
    assert!(read.unwrap().unwrap() == state);
}
