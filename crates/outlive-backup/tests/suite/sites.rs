//! One place holds all regions of a site, and belongs to that site.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, Once};
use std::thread;
use std::time::{Duration, Instant};

use outlive::Primary;
use outlive::group::Group;
use outlive::status::RegionView;
use outlive::writing::SaveOptions;
use outlive_backup::{Catalog, Contents, Error, Event, Plan, Restore, Result, Scope, Store, Summary, verify};

use crate::hooked::Hooked;
use crate::support::{NAME, PATIENCE, Site, append, moment, noise, save, site, small};

fn describe(regions: &[RegionView]) -> Result<Vec<u8>> {
    Ok(Vec::from_iter(regions.iter().map(|it| &*it.name))
        .join(" ")
        .into())
}

impl Site {
    fn add(&self, name: &str) -> Primary {
        self.session.create(name, &small()).unwrap();
        self.own(name)
    }

    fn plan_for_all<'a>(&'a self, tell: &'a (dyn Fn(&str, Event) + Sync)) -> Plan<'a> {
        let mut plan = self.plan();
        (plan.scope, plan.tell) = (Scope::Site(&describe), tell);
        plan
    }

    fn back_up_all(&self) -> Result<Summary> {
        self.plan_for_all(&|_, _| ()).once()
    }

    /// The names that have a state, all of which must verify.
    fn names(&self) -> Vec<String> {
        let contents = Contents::read(&self.store).unwrap();
        contents.verify_descriptions().unwrap();
        let name = |catalog: Catalog| {
            assert_eq!(verify(&catalog, &|_| ()).unwrap().damaged, []);
            catalog.name().to_owned()
        };
        contents.catalogs().map(name).collect()
    }

    fn state_of(&self, name: &str, at_ms: Option<u64>) -> Result<Vec<u8>> {
        // A backup that follows leaves a region of this name out.
        const COPY: &str = "copy+resized";
        let restore = Restore::at(&Contents::read(&self.store)?.region(name)?, at_ms)?;
        restore.to_regions(&self.session, COPY, |spec| spec, &|_| ())?;
        let state = self.read(COPY);
        self.session.delete(COPY)?;
        Ok(state)
    }

    /// Appends an update, and waits until the backup has the moment before it, which it returns.
    fn await_backup(&self, name: &str, primary: &Primary) -> u64 {
        let at_ms = moment();
        append(primary, "more");
        self.await_time(name, at_ms);
        at_ms
    }

    fn await_time(&self, name: &str, at_ms: u64) {
        let (began, catalog) = (Instant::now(), || Contents::read(&self.store)?.region(name));
        while !catalog().is_ok_and(|it| it.until_ms() >= at_ms) {
            assert!(began.elapsed() < PATIENCE, "{name} is not backed up");
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Follows the site while `work` runs, which sees the follower's requests.
    fn following(&self, tell: &(dyn Fn(&str, Event) + Sync), work: impl FnOnce(&Hooked)) {
        struct Stop(Arc<AtomicBool>);
        impl Drop for Stop {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let (bucket, stop) = (self.bucket(), Stop(Arc::default()));
        let store = Store::over(Arc::new(bucket.clone()), Duration::ZERO, stop.0.clone()).unwrap();
        let mut plan = self.plan_for_all(tell);
        (plan.store, plan.interval) = (&store, Duration::from_millis(100));
        thread::scope(|scope| {
            let _stop = stop;
            scope.spawn(|| plan.follow(|| None).unwrap());
            work(&bucket);
        });
    }
}

#[test]
fn regions_that_are_empty_new_renamed_or_removed_have_their_times() {
    let (_server, mut site) = site();
    assert_eq!(site.back_up_all().unwrap().regions, 0);
    let [empty, old, gone] = ["empty", "old", "gone"].map(|name| site.add(name));
    let (_, early) = (save(&old, "kept"), save(&gone, "last"));
    assert_eq!(site.back_up_all().unwrap().regions, 3);
    let described = moment();
    assert!(Contents::read(&site.store).unwrap().was_empty("empty", None));

    append(&empty, "filled");
    [old, gone].into_iter().for_each(|it| it.close().unwrap());
    site.session.rename("old", "new").unwrap();
    site.session.delete("gone").unwrap();
    site.back_up_all().unwrap();
    let contents = Contents::read(&site.store).unwrap();
    assert_eq!(contents.description(Some(described)).unwrap(), b"empty gone old");
    assert_eq!(contents.description(None).unwrap(), b"empty new");
    assert!(contents.was_empty("empty", Some(early)) && !contents.was_empty("empty", None));
    for (name, state, is_removed) in [
        ("empty", "filled", false),
        ("new", "kept", false),
        ("old", "kept", true),
        ("gone", "last", true),
    ] {
        assert_eq!(site.state_of(name, None).unwrap(), state.as_bytes());
        assert_eq!(contents.region(name).unwrap().removed_ms().is_some(), is_removed);
    }

    site.keep_for = Some(Duration::from_secs(3600));
    site.back_up_all().unwrap();
    assert_eq!(site.names().len(), 4);
    let before = site.data().len();
    site.keep_for = Some(Duration::ZERO);
    site.back_up_all().unwrap();
    assert_eq!(site.names(), ["empty", "new"]);
    assert!(site.data().len() < before);
}

#[test]
fn ranks_are_stored_once_and_a_region_that_only_looks_like_one_by_itself() {
    let (_server, site) = site();
    let group = Group::new(&site.session, "job");
    let mut coordinator = group.coordinator().unwrap();
    let shard = group.member(0).save(["shard".into()]).unwrap();
    coordinator.commit(vec![shard], [1]).unwrap();
    for name in [
        "llama-3",
        "llama-3.1",
        "run",
        "run+rank1",
        "run+restoring",
        "orphan+rank1",
    ] {
        save(&site.add(name), name);
    }
    assert_eq!(site.back_up_all().unwrap().regions, 7);
    assert_eq!(
        site.names(),
        ["job", "llama-3", "llama-3.1", "orphan+rank1", "run"]
    );
}

#[test]
fn a_region_that_fails_is_named_and_the_others_are_stored() {
    let (_server, site) = site();
    let lacks_a_rank = SaveOptions::default().label("step 1, rank 0 of 2, save 0-ab");
    site.add("broken")
        .save_with(["half".into()], &lacks_a_rank)
        .unwrap()
        .wait()
        .unwrap();
    save(&site.add("well"), "state");
    assert!(matches!(site.back_up_all(), Err(Error::Incomplete(_))));
    assert_eq!(site.names(), ["well"]);
    assert!(
        site.session.status().unwrap().archives[0]
            .failure
            .starts_with("region broken: ")
    );
}

#[test]
fn a_follower_stores_a_new_region_while_the_copy_of_another_hangs() {
    let (_server, site) = site();
    save(&site.add("slow"), "large");
    let gate = Mutex::new(());
    let closed = gate.lock().unwrap();
    let hang = |name: &str, _| drop((name == "slow").then(|| gate.lock()));
    site.following(&hang, |_| {
        site.await_backup("first", &site.add("first"));
        site.await_backup("later", &site.add("later"));
        assert_eq!(site.names(), ["first", "later"]);
        drop(closed);
    });
    assert_eq!(site.state_of("slow", None).unwrap(), b"large");
}

#[test]
fn a_follower_commits_with_one_request_and_its_successor_packs_what_the_commits_carry() {
    let (_server, site) = site();
    let regions = ["a", "b", "c"].map(|name| (name, site.add(name)));
    site.following(&|_, _| (), |bucket| {
        let mut moments = Vec::new();
        for step in 0..10 {
            let [_, at_ms, _] = regions.each_ref().map(|(name, primary)| {
                save(primary, noise(step, 100));
                site.await_backup(name, primary)
            });
            moments.push((at_ms, noise(step, 100)));
        }
        // Those of the claim and of the first sweep.
        let requests = bucket.take_requests();
        assert!(requests.lists + requests.gets < 10, "{requests:?}");
        let killed = site.fork();
        assert_eq!(killed.data().len(), 0);
        for _ in 0..2 {
            for (at_ms, state) in moments.iter().step_by(3) {
                assert_eq!(killed.state_of("b", Some(*at_ms)).unwrap(), *state);
            }
            killed.back_up_all().unwrap();
            assert_eq!((killed.names().len(), killed.data().len()), (3, 7));
        }
    });
}

#[test]
fn a_follower_that_sweeps_all_the_time_removes_nothing_that_a_region_needs() {
    let (_server, mut site) = site();
    site.keep_for = Some(Duration::ZERO);
    let regions = ["a", "b"].map(|name| {
        site.session
            .create(name, &outlive::RegionSpec::checkpoint(4 << 20))
            .unwrap();
        (name, site.own(name))
    });
    let events = Mutex::new(Vec::new());
    site.following(&|_, event| events.lock().unwrap().push(event), |_| {
        for step in 0..24 {
            // Objects of their own, and packs that fill up.
            let (name, primary) = &regions[step % 2];
            save(primary, noise(step as u64, [300_000, 200_000, 200_000][step % 3]));
            site.await_backup(name, primary);
            site.fork().names();
        }
    });
    assert!(
        !events
            .into_inner()
            .unwrap()
            .iter()
            .any(|it| matches!(it, Event::Renewing(_)))
    );
    assert_eq!(site.state_of("a", None).unwrap(), site.read("a"));
    assert!(site.data().iter().map(|it| it.size).sum::<u64>() < 3 << 20);
}

#[test]
fn a_place_holds_one_region_or_one_site() {
    let ((_server, site), (_other_server, other)) = (site(), site());
    save(&site.create(&small()), "state");
    let single = site.fork();
    single.back_up().unwrap();
    site.back_up_all().unwrap();
    let other = Site {
        session: other.session,
        ..site.clone()
    };
    for (refused, text) in [
        (single.back_up_all().err(), "backup of region shop"),
        (site.back_up().err(), "backup of a whole site"),
        (other.back_up_all().err(), "--take-over"),
    ] {
        assert!(refused.unwrap().to_string().contains(text), "{text}");
    }
    let mut plan = other.plan_for_all(&|_, _| ());
    plan.takes_over = true;
    assert!(plan.once().unwrap_err().to_string().contains("lacks region shop"));
    other.add(NAME);
    assert!(plan.once().unwrap_err().to_string().contains("restore it first"));
    let restored = outlive_proto::v1::RegionPurpose {
        restore_mark: 7,
        ..Default::default()
    };
    other.session.restore_purpose(NAME, restored).unwrap();
    plan.once().unwrap();
    other.back_up_all().unwrap();
    assert!(matches!(site.back_up_all(), Err(Error::Refused(_))));
    assert_eq!(other.state_of(NAME, None).unwrap(), b"state");
}

#[test]
fn listings_step_over_few_deleted_commits_however_old_the_backup_is() {
    let (_server, site) = site();
    save(&site.create(&small()), "state");
    for (format, mut site) in [(2, site.fork()), (1, site.in_format_1())] {
        let bucket = Hooked {
            is_aged: true,
            ..site.bucket()
        };
        site.store = Store::over(Arc::new(bucket.clone()), Duration::ZERO, Arc::default()).unwrap();
        (0..50).for_each(|_| drop(site.back_up().unwrap()));
        assert_eq!(Contents::read(&site.store).unwrap().format(), format);
        let (deleted, requests) = (bucket.deleted.lock().unwrap().len(), bucket.take_requests());
        assert!(
            deleted > 180 && requests.most_markers < 80,
            "{deleted} {requests:?}"
        );
    }
}

#[test]
fn the_time_of_a_run_restores_a_region_that_was_read_early_and_one_that_was_read_late() {
    let (_server, site) = site();
    let (early, _empty) = (site.add("early"), site.add("empty"));
    site.session
        .create("late", &outlive::RegionSpec::checkpoint(24 << 20))
        .unwrap();
    let late = site.own("late");
    let printed = ["monday", "tuesday"].map(|day| {
        save(&late, vec![0; 5 << 20]);
        let (began_ms, once) = (save(&early, day), Once::new());
        // The late region overwrites the snapshot that is being copied, after the other is stored.
        let overwrite = |name: &str, event| {
            assert!(!matches!(event, Event::Lacks(..)), "{name}");
            if name == "late" {
                once.call_once(|| {
                    site.await_time("early", began_ms);
                    (0..4).for_each(|_| _ = save(&late, day));
                });
            }
        };
        (day, site.plan_for_all(&overwrite).once().unwrap().until_ms)
    });
    for (day, at_ms) in printed {
        for name in ["early", "late"] {
            assert_eq!(site.state_of(name, Some(at_ms)).unwrap(), day.as_bytes());
        }
        assert!(
            Contents::read(&site.store)
                .unwrap()
                .was_empty("empty", Some(at_ms))
        );
    }
}

#[test]
fn a_run_names_a_region_that_it_cannot_read_up_to_its_time() {
    let (_server, site) = site();
    let early = site.add("early");
    site.session
        .create("late", &outlive::RegionSpec::checkpoint(24 << 20))
        .unwrap();
    let late = site.own("late");
    save(&late, vec![0; 5 << 20]);
    let (began_ms, once, told) = (save(&early, "whole"), Once::new(), Mutex::new(Vec::new()));
    let spoil = |name: &str, event| match event {
        Event::Lacks(at_ms, other_ms) => told.lock().unwrap().push((name.to_owned(), at_ms, other_ms)),
        _ if name == "late" => once.call_once(|| {
            site.await_time("early", began_ms);
            let lacks_a_rank = SaveOptions::default().label("step 1, rank 0 of 2, save 0-ab");
            for _ in 0..4 {
                early
                    .save_with(["half".into()], &lacks_a_rank)
                    .unwrap()
                    .wait()
                    .unwrap();
                save(&late, "newest");
            }
        }),
        _ => {}
    };
    let until_ms = site.plan_for_all(&spoil).once().unwrap().until_ms;
    assert_eq!(site.state_of("late", Some(until_ms)).unwrap(), b"newest");
    let [(name, at_ms, other_ms)] = told.into_inner().unwrap().try_into().unwrap();
    assert_eq!((&*name, at_ms), ("early", until_ms));
    assert_eq!(site.state_of("early", Some(other_ms)).unwrap(), b"whole");
}

#[test]
fn the_first_time_of_a_follower_restores_a_region_that_began_after_the_site_was_described() {
    let (_server, site) = site();
    site.session
        .create("late", &outlive::RegionSpec::checkpoint(24 << 20))
        .unwrap();
    let (late, once, (sender, printed)) = (site.own("late"), Once::new(), channel());
    save(&late, vec![0; 5 << 20]);
    let overwrite = |_: &str, event| match event {
        Event::Read(_) => once.call_once(|| (0..4).for_each(|_| _ = save(&late, "newest"))),
        Event::Following(summary) => sender.send(summary.until_ms).unwrap(),
        _ => {}
    };
    site.following(&overwrite, |_| {
        let at_ms = printed.recv_timeout(PATIENCE).unwrap();
        assert_eq!(site.state_of("late", Some(at_ms)).unwrap(), b"newest");
    });
}
