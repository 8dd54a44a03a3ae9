//! A store that deletes nothing still takes every commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt};
use outlive_backup::{Catalog, Error, Event, Store};

use crate::hooked::{Deleting, Hooked};
use crate::support::{NAME, PATIENCE, Site, append, now, save, site, small};

/// All of its commits are old enough to be deleted.
fn bucket(site: &Site, deleting: Deleting) -> Hooked {
    Hooked {
        deleting,
        is_aged: true,
        ..site.bucket()
    }
}

fn commits(site: &Site) -> usize {
    now(site.objects.list(Some(&"heads".into())).try_collect::<Vec<_>>()).len()
}

#[test]
fn runs_that_may_not_delete_warn_once_and_a_run_that_may_removes_what_they_left() {
    let (_server, site) = site();
    let primary = site.create(&small());
    save(&primary, "state");
    for site in [site.fork(), site.in_format_1()] {
        let denying = bucket(&site, Deleting::Denied);
        for run in 0..40 {
            append(&primary, "update");
            let events = site.through(&denying).back_up().unwrap();
            assert!(
                run < 3 || matches!(events[..], [Event::Undeleted(_)]),
                "{events:?}"
            );
        }
        assert_eq!(site.state(None).unwrap(), site.read(NAME));
        let requests = denying.take_requests();
        assert!(commits(&site) >= 160 && requests.most_listed < 90, "{requests:?}");

        let allowing = bucket(&site, Deleting::Works);
        assert_eq!(site.through(&allowing).back_up().unwrap(), []);
        assert!(commits(&site) < 12, "{}", commits(&site));
        allowing.deleted.lock().unwrap().clear();
        site.through(&allowing).back_up().unwrap();
        assert!(
            allowing.deleted.lock().unwrap().len() < 24,
            "the backlog is deleted once"
        );
        assert_eq!(site.times().len(), 1);
    }
}

#[test]
fn a_retention_that_cannot_delete_is_reported_after_the_commits_are_stored() {
    let (_server, mut site) = site();
    let primary = site.create(&small());
    save(&primary, "first");
    site.back_up().unwrap();
    site.keep_for = Some(Duration::ZERO);
    for run in 0..6 {
        // These replace all snapshots that the run before has stored.
        (0..4).for_each(|_| _ = save(&primary, [run]));
        let failed = site.through(&bucket(&site, Deleting::Denied)).back_up();
        assert!(matches!(failed, Err(Error::Undeleted(_))), "{failed:?}");
        assert_eq!(site.state(None).unwrap(), [run]);
    }
    // The hooked store has another name, so the status has two targets.
    let targets = site.session.status().unwrap().archives;
    assert!(
        targets
            .iter()
            .any(|it| it.failure.contains("--keep-for cannot delete"))
    );
    let before = site.data().len();
    site.back_up().unwrap();
    assert!(site.data().len() < before);
}

#[test]
fn a_store_that_overwrites_nothing_takes_the_packs_of_a_killed_writer() {
    let (_server, site) = site();
    let primary = site.create(&small());
    let at_ms = save(&primary, "state");
    let killed = following(&site, &site.bucket(), || {
        await_time(&site, at_ms);
        site.fork()
    });
    // The writer has stored its packs, but no commit says so.
    assert_eq!(killed.data().len(), 0);
    for object in site.data() {
        let bytes = now(now(site.objects.get(&object.location)).bytes());
        now(killed.objects.put(&object.location, bytes.into()));
    }
    append(&primary, " and more");
    killed
        .through(&bucket(&killed, Deleting::WriteOnce))
        .back_up()
        .unwrap();
    assert_eq!(killed.state(None).unwrap(), b"state and more");
}

#[test]
fn a_follower_commits_while_a_deletion_hangs() {
    let (_server, site) = site();
    // This format prunes after every commit.
    let site = site.in_format_1();
    let primary = site.create(&small());
    save(&primary, "state");
    following(&site, &bucket(&site, Deleting::Hangs), || {
        while commits(&site) < 20 {
            let at_ms = append(&primary, "update");
            append(&primary, "later");
            await_time(&site, at_ms);
        }
    });
    assert_eq!(site.state(None).unwrap(), site.read(NAME));
}

fn following<T: Send>(site: &Site, bucket: &Hooked, work: impl FnOnce() -> T + Send) -> T {
    let stop = Arc::new(AtomicBool::new(false));
    let store = Store::over(Arc::new(bucket.clone()), Duration::ZERO, stop.clone()).unwrap();
    let mut plan = site.plan();
    (plan.store, plan.interval) = (&store, Duration::from_millis(100));
    thread::scope(|scope| {
        scope.spawn(|| plan.follow(|| None).unwrap());
        let done = scope.spawn(work).join();
        stop.store(true, Ordering::Relaxed);
        done.unwrap()
    })
}

fn await_time(site: &Site, at_ms: u64) {
    let began = Instant::now();
    while !Catalog::read(&site.store).is_ok_and(|it| it.until_ms() >= at_ms) {
        assert!(began.elapsed() < PATIENCE, "the follower commits no more");
        thread::sleep(Duration::from_millis(20));
    }
}
