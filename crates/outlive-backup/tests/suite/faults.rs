//! A writer that dies, loses an answer or is paused at any request leaves a whole backup.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use outlive::{Primary, RegionSpec};
use outlive_backup::{Error, Event, Store};

use crate::hooked::Hooked;
use crate::support::{NAME, PATIENCE, Site, append, moment, noise, save, site, small};

/// Leaves the next run something to add, something to share, and something to remove. Returns the
/// owner, and the state that is backed up.
fn prepare(site: &mut Site) -> (Primary, Vec<u8>) {
    let primary = site.create(&small());
    let state = |seed| [noise(0, 16 << 10), noise(seed, 100)].concat();
    for seed in 1..=2 {
        save(&primary, state(seed));
        append(&primary, "update");
        site.back_up().unwrap();
    }
    let old = site.read(NAME);
    save(&primary, state(3));
    append(&primary, "more");
    site.keep_for = Some(Duration::ZERO);
    (primary, old)
}

#[test]
fn a_kill_at_any_request_leaves_every_listed_time_and_the_next_run_tidies_up() {
    let (_server, site) = site();
    kill_at_each_request(site);
}

pub(crate) fn kill_at_each_request(mut site: Site) {
    let (_primary, old) = prepare(&mut site);
    let (new, undisturbed) = (site.read(NAME), site.fork());
    undisturbed.back_up().unwrap();
    for last in 0.. {
        let killed = site.fork();
        if killed
            .hooked(Duration::ZERO, move |request| request < last)
            .back_up()
            .is_ok()
        {
            return assert!(last > 30, "{last}");
        }
        // Requests that were under way arrive no more.
        let site = killed.fork();
        site.times();
        assert!(
            [&old, &new].contains(&&site.state(None).unwrap()),
            "request {last}"
        );
        site.back_up().unwrap();
        assert_eq!(
            site.times()[0].from_ms,
            undisturbed.times()[0].from_ms,
            "request {last}"
        );
        assert_eq!(site.data().len(), undisturbed.data().len(), "request {last}");
    }
}

#[test]
fn any_request_or_answer_may_be_lost() {
    let (_server, site) = site();
    lose_each_request(site);
}

pub(crate) fn lose_each_request(mut site: Site) {
    let _owner = prepare(&mut site);
    let changed_ms = moment();
    for lost in 0..50 {
        let site = site.fork();
        site.hooked(PATIENCE, move |request| request != lost)
            .back_up()
            .unwrap();
        assert!(site.times()[0].until_ms >= changed_ms, "request {lost}");
    }
}

#[test]
fn a_writer_that_is_paused_at_any_request_does_not_harm_its_successor() {
    let (_server, site) = site();
    pause_at_each_request(site);
}

pub(crate) fn pause_at_each_request(mut site: Site) {
    let primary = Arc::new(prepare(&mut site).0);
    let mut fenced = 0;
    for paused in 0.. {
        let (site, was_paused) = (site.fork(), Arc::new(Mutex::new(false)));
        let (mut other, primary, note) = (site.clone(), primary.clone(), was_paused.clone());
        let aged = Hooked {
            is_aged: true,
            ..site.bucket()
        };
        other.store = Store::over(Arc::new(aged), Duration::ZERO, Arc::default()).unwrap();
        let pause = move |request| {
            if request == paused {
                let mut was_paused = note.lock().unwrap();
                // So many commits that the paused writer's next head is free again.
                for run in 0..3 {
                    save(&primary, [noise(0, 16 << 10), noise(run, paused)].concat());
                    other.back_up().unwrap();
                }
                *was_paused = true;
            }
            true
        };
        match site.hooked(PATIENCE, pause).back_up() {
            Err(Error::Superseded) => fenced += 1,
            done => drop(done.unwrap()),
        }
        // Another request may have told the writer of its successor, which is then still at work.
        let was_paused = *was_paused.lock().unwrap();
        site.times();
        assert_eq!(site.state(None).unwrap(), site.read(NAME), "request {paused}");
        if !was_paused {
            return assert!(fenced > 10, "{fenced}");
        }
    }
}

#[test]
fn the_newest_moment_is_restored_while_a_writer_lets_it_expire() {
    let (_server, site) = site();
    expire_at_each_request(site);
}

pub(crate) fn expire_at_each_request(mut site: Site) {
    let primary = Arc::new(prepare(&mut site).0);
    site.back_up().unwrap();
    let (old, mut overtaken) = (site.state(None).unwrap(), 0);
    for paused in 0.. {
        let (site, has_run) = (site.fork(), Arc::new(Mutex::new(false)));
        let (writer, primary, note) = (site.clone(), primary.clone(), has_run.clone());
        let expire = move |request| {
            if request == paused {
                let mut has_run = note.lock().unwrap();
                for run in 0..3 {
                    save(&primary, noise(run, 16 << 10));
                    writer.back_up().unwrap();
                }
                *has_run = true;
            }
            true
        };
        let restored = site.hooked(Duration::ZERO, expire).state(None).unwrap();
        if !*has_run.lock().unwrap() {
            return assert!(restored == old && overtaken > 2, "{overtaken}");
        }
        assert!([&old, &site.read(NAME)].contains(&&restored), "request {paused}");
        overtaken += usize::from(restored != old);
    }
}

#[test]
fn a_store_without_conditional_writes_is_refused() {
    let (_server, mut site) = site();
    save(&site.create(&small()), "state");
    let careless = Hooked {
        ignores_conditions: true,
        ..site.bucket()
    };
    site.store = Store::over(Arc::new(careless), Duration::ZERO, Arc::default()).unwrap();
    assert!(
        site.back_up()
            .unwrap_err()
            .to_string()
            .contains("ignores conditional writes")
    );
}

#[test]
fn a_follower_that_is_ended_in_the_middle_of_a_copy_has_failed() {
    let (_server, site) = site();
    let primary = site.create(&RegionSpec::checkpoint(40 << 20));
    save(&primary, "old");
    site.back_up().unwrap();
    save(&primary, noise(0, 9 << 20));
    let mut ended = site.clone();
    ended.store = Store::over(site.objects.clone(), Duration::ZERO, Arc::new(true.into())).unwrap();
    // One stripe takes all the time that a follower has for copying after the order to stop.
    let slow = |event| {
        if let Event::Read(_) = event {
            std::thread::sleep(Duration::from_secs(5));
        }
    };
    let result = ended.job(&slow).follow();
    assert!(matches!(result, Err(Error::Interrupted)), "{result:?}");
    assert!(
        site.session.status().unwrap().archives[0]
            .failure
            .contains("last commits")
    );
}

#[test]
fn a_conflict_without_a_rival_fences_nobody() {
    let (_server, mut site) = site();
    save(&site.create(&small()), "state");
    let hooked = Hooked {
        conflict: Arc::new(Some("heads/000000000002".into()).into()),
        ..site.bucket()
    };
    site.store = Store::over(Arc::new(hooked.clone()), Duration::ZERO, Arc::default()).unwrap();
    site.back_up().unwrap();
    assert_eq!(*hooked.conflict.lock().unwrap(), None);
    assert_eq!(site.state(None).unwrap(), b"state");
}
