//! A region shrinks to its contents, and a restore needs no more room than those.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use outlive::{Primary, RegionSpec, Reshape};
use outlive_backup::{Error, Result, shrink};
use outlive_directory::{Change, Entry, FileId, Kind, Owned, OwnerOptions, Permissions, RunError, Time};
use outlive_testing::Server;
use tempfile::tempdir;

use crate::support::{NAME, Site, append, moment, noise, save, site};

const MIB: u64 = 1 << 20;

/// Returns the lengths of the snapshots that were left out.
fn shrink_to(site: &Site, size: u64) -> Result<Vec<u64>> {
    let mut primary = site.own(NAME);
    let left_out = shrink(&site.session, &mut primary, size, &Reshape::default(), &|| Ok(()))?;
    primary.close()?;
    assert_eq!(site.session.describe(NAME)?.size, size);
    Ok(left_out.iter().map(|it| it.bytes).collect())
}

/// The size that the refusal of a tiny one names.
fn least(site: &Site) -> u64 {
    let refusal = shrink_to(site, 4096).unwrap_err().to_string();
    let (size, _) = refusal.split_once("--size ").unwrap().1.split_once("iB").unwrap();
    let (number, unit) = size.split_at(size.len() - 1);
    number.parse::<u64>().unwrap() << if unit == "M" { 20 } else { 10 }
}

/// A snapshot as a pair saves it, with a state of so many bytes.
fn pair_snapshot(bytes: usize) -> Vec<u8> {
    let head = [moment(), 1, 0, 0, 1, 1, 1, 0, bytes as u64];
    [postcard::to_extend(&head, vec![1]).unwrap(), noise(1, bytes)].concat()
}

fn start(primary: Primary, dir: &Path) -> Arc<Owned> {
    Owned::begin(primary, dir, &OwnerOptions::default()).unwrap()
}

fn files(dir: &Path) -> BTreeMap<String, (Vec<u8>, std::time::SystemTime)> {
    let entries = fs::read_dir(dir).unwrap().map(|it| it.unwrap());
    let named = entries.map(|it| (it.file_name().into_string().unwrap(), it));
    named
        .filter(|(name, it)| !name.starts_with('.') || it.path().is_dir())
        .map(|(name, it)| {
            (
                name,
                (
                    fs::read(it.path()).unwrap(),
                    it.metadata().unwrap().modified().unwrap(),
                ),
            )
        })
        .collect()
}

/// The files that a host with an empty directory gets from a region.
fn assert_holds(site: &Site, name: &str, dir: &Path) {
    let empty = tempdir().unwrap();
    start(site.own(name), empty.path()).close().unwrap();
    assert!(files(empty.path()) == files(dir), "{name}");
}

fn entry(name: &str) -> Entry<'_> {
    Entry {
        folder: FileId::ROOT,
        name: name.as_bytes(),
    }
}

/// Writes, zeroes, cuts and replaces the files `0` to `2`.
fn churn(owned: &Owned, random: &mut fastrand::Rng, steps: u64) {
    for step in 0..steps {
        let (name, time) = (random.u8(..3).to_string(), Time::now());
        let at = entry(&name);
        let file = owned.parts().0.replica.tree().entry(at).unwrap();
        let [offset, length] =
            [90_000, 12_000].map(|most| random.u64(1..most).next_multiple_of([1, 4096][random.usize(..2)]));
        let bytes = &noise(step, length.try_into().unwrap());
        let change = match random.u8(..30) {
            0 => {
                let permissions: Permissions = owned.parts().0.replica.tree().node(file).unwrap().permissions;
                owned.change(&Change::Remove { at, time }).unwrap();
                Change::Create {
                    at,
                    file: owned.new_file(),
                    kind: Kind::File,
                    permissions,
                    time,
                }
            }
            1..6 => Change::Size {
                file,
                size: offset,
                time,
            },
            6..14 => Change::Zero {
                file,
                offset,
                length,
                time,
            },
            _ => Change::Write {
                file,
                offset,
                bytes,
                time,
            },
        };
        owned.change(&change).unwrap();
    }
}

/// A directory whose snapshot has a large file that its journal deletes.
fn emptied(site: &Site, size: u64, dir: &Path) -> Arc<Owned> {
    fs::write(dir.join("-backlog"), noise(9, 6 << 20)).unwrap();
    (0..3).for_each(|it| fs::write(dir.join(it.to_string()), noise(it, 70_001)).unwrap());
    let owned = start(site.create(&outlive_directory::region(size)), dir);
    let (at, time) = (entry("-backlog"), Time::now());
    owned.change(&Change::Remove { at, time }).unwrap();
    owned
}

#[test]
fn the_least_size_takes_every_snapshot_and_update() {
    for (snapshot_bytes, update_bytes, updates) in [
        (0, 0, 0),
        (70_001, 200_000, 1),
        (9, 3, 2000),
        (2 << 20, 1 << 20, 5),
    ] {
        let (_server, site) = site();
        let primary = site.create(&RegionSpec::checkpoint(16 * MIB).reader("alice"));
        save(&primary, noise(1, snapshot_bytes));
        save(&primary, "newest");
        (0..updates).for_each(|it| drop(primary.append(noise(it, update_bytes)).unwrap()));
        primary.close().unwrap();
        let before = site.read(NAME);
        assert!(shrink_to(&site, least(&site)).unwrap().is_empty());
        assert!(site.read(NAME) == before);
        let mut region = site.session.backup(NAME).unwrap();
        assert_eq!(region.snapshots().unwrap()[0].bytes, snapshot_bytes as u64);
        assert_eq!(region.region().may_read, ["alice"]);
    }
}

#[test]
fn an_emptied_pair_is_restored_and_shrunk_without_its_backlog() {
    let server = Server::in_memory("1GiB");
    let site = Site::new(server.session(), Default::default());
    let primary = site.create(&RegionSpec::checkpoint(600 * MIB));
    let backlog = pair_snapshot(6 << 20);
    save(&primary, &backlog);
    site.back_up().unwrap();
    append(&primary, "delete everything");
    save(&primary, pair_snapshot(100));
    append(&primary, "a later request");
    site.back_up().unwrap();
    let state = site.read(NAME);
    // The first one gets the size of a new pair, and leaves no room for another such.
    for (name, sizes) in [("usual", 256 * MIB..257 * MIB), ("least", 0..4 * MIB)] {
        site.restore(None, name).unwrap();
        assert!(
            sizes.contains(&site.session.describe(name).unwrap().size),
            "{name}"
        );
        assert_eq!(site.read(name), state);
    }
    assert_eq!(shrink_to(&site, 2 * MIB).unwrap(), [backlog.len() as u64]);
    site.back_up().unwrap();
    assert_eq!(
        [site.read(NAME), site.state(None).unwrap()],
        [state.clone(), state]
    );
}

#[test]
fn a_pair_that_is_shrunk_to_the_least_size_can_save_what_its_updates_have_added() {
    let (_server, site) = site();
    let primary = site.create(&RegionSpec::checkpoint(32 * MIB));
    save(&primary, pair_snapshot(1 << 20));
    (0..30).for_each(|it| drop(primary.append(noise(it, 100_000)).unwrap()));
    primary.close().unwrap();
    shrink_to(&site, least(&site)).unwrap();
    save(&site.own(NAME), pair_snapshot((1 << 20) + 30 * 100_000));
}

#[test]
fn a_directory_has_the_same_files_after_each_shrink_and_its_host_goes_on() {
    let ((_server, site), dir) = (site(), tempdir().unwrap());
    let (mut owned, mut random) = (emptied(&site, 32 * MIB, dir.path()), fastrand::Rng::with_seed(1));
    for round in 0..16 {
        churn(&owned, &mut random, 1 + 2 * round);
        owned.close_with(b"a note").unwrap();
        drop(owned);
        let size = if round == 15 {
            least(&site)
        } else {
            6 * MIB - round * 4096
        };
        shrink_to(&site, size).unwrap();
        assert!(site.read(NAME).ends_with(b"a note"));
        assert_holds(&site, NAME, dir.path());
        let before = files(dir.path());
        owned = start(site.own(NAME), dir.path());
        assert!(files(dir.path()) == before);
    }
    churn(&owned, &mut random, 400);
    owned.close().unwrap();
    assert_holds(&site, NAME, dir.path());
}

#[test]
fn an_emptied_directory_is_restored_beside_a_region_that_fills_the_unit() {
    let ((_server, site), dir) = (site(), tempdir().unwrap());
    let owned = emptied(&site, 152 * MIB, dir.path());
    churn(&owned, &mut fastrand::Rng::with_seed(2), 20);
    owned.close().unwrap();
    drop(owned);
    site.back_up().unwrap();
    site.restore(None, "restored").unwrap();
    assert_holds(&site, "restored", dir.path());
    // Unlike a resized region, it may lack what the host has.
    let refused = Owned::begin(site.own("restored"), dir.path(), &OwnerOptions::default());
    assert!(matches!(refused, Err(RunError::NotEmpty { .. })));
}

#[test]
fn a_host_keeps_changes_that_its_region_had_lost_before_a_shrink() {
    let ((_server, site), dir) = (site(), tempdir().unwrap());
    let owned = emptied(&site, 32 * MIB, dir.path());
    owned.close().unwrap();
    drop(owned);
    // Play a resize that has found only the snapshot, as on an older medium.
    let mut primary = site.own(NAME);
    let (snapshot, raw_part) = (
        primary.newest_snapshot().unwrap().unwrap(),
        primary.raw_part_bytes(),
    );
    let wanted = Reshape {
        size: Some(32 * MIB),
        ..Reshape::default()
    };
    let rebuilt = primary.rebuild(
        &wanted,
        raw_part,
        || Ok(()),
        |to, _| to.save(snapshot.bytes)?.wait().map(|_| snapshot.sequence),
    );
    rebuilt.unwrap();
    let refused = Owned::begin(primary, dir.path(), &OwnerOptions::default());
    assert!(matches!(refused, Err(RunError::Newer { .. })));
}

#[test]
fn a_shrink_that_is_interrupted_at_any_step_changes_nothing() {
    let ((_server, site), dir) = (site(), tempdir().unwrap());
    emptied(&site, 32 * MIB, dir.path()).close().unwrap();
    let id = site.session.describe(NAME).unwrap().id;
    for steps in 0.. {
        let left = Cell::new(steps);
        let go_on = || {
            (left.replace(left.get() - 1) > 0)
                .then_some(())
                .ok_or(Error::Interrupted)
        };
        let shrunk = shrink(
            &site.session,
            &mut site.own(NAME),
            6 * MIB,
            &Reshape::default(),
            &go_on,
        );
        assert_holds(&site, NAME, dir.path());
        if shrunk.is_ok() {
            assert!(steps >= 2);
            break;
        }
        assert!(matches!(shrunk, Err(Error::Interrupted)));
        assert!(site.session.regions().unwrap().iter().map(|it| it.id).eq([id]));
    }
}
