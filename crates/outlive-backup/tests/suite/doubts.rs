//! A backup says which moments it cannot vouch for, and a restore misleads no reader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use object_store::memory::InMemory;
use outlive_backup::{Catalog, Doubt, Error, Event, Store};
use outlive_testing::Server;

use crate::support::{NAME, Site, append, save, site, small};

#[test]
fn only_the_unseen_time_around_a_restart_is_in_doubt() {
    let mut server = Server::on_file("32MiB");
    let site = Site::new(server.session(), InMemory::new());
    let primary = site.create(&small());
    let seen_ms = save(&primary, "a");
    site.back_up().unwrap();
    let unseen_ms = append(&primary, "b");
    server.stop();
    server.resume();
    site.back_up().unwrap();
    let later_ms = append(&primary, "c");
    site.back_up().unwrap();
    let catalog = Catalog::read(&site.store).unwrap();
    let is_in_doubt = |at_ms| catalog.doubts(at_ms).any(|it| it == Doubt::Restart);
    assert_eq!(
        [seen_ms, unseen_ms, later_ms].map(is_in_doubt),
        [false, true, false]
    );
}

#[test]
fn a_restore_uses_no_sequence_that_a_reader_has_passed() {
    let (_server, site) = site();
    let primary = site.create(&small());
    let early_ms = save(&primary, "a");
    (0..9).for_each(|_| _ = append(&primary, "b"));
    site.back_up().unwrap();
    site.restore(Some(early_ms), "restored").unwrap();
    let restored = site.session.backup("restored").unwrap().read_all().unwrap();
    assert!(restored.snapshot.unwrap().sequence > primary.last_sequence());
}

#[test]
fn a_site_that_returns_does_not_bury_its_successors_state() {
    let (_server, site) = site();
    restore_on_another_site(site);
}

pub(crate) fn restore_on_another_site(old: Site) {
    let (_new_server, Site { session, .. }) = site();
    let new = Site {
        session,
        ..old.clone()
    };
    save(&old.create(&small()), "old");
    old.back_up().unwrap();
    new.restore(None, NAME).unwrap();
    save(&new.own(NAME), "new");
    // So far it may be a drill.
    assert!(matches!(new.back_up(), Err(Error::Refused(_))));
    old.back_up().unwrap();
    let mut plan = new.plan();
    plan.takes_over = true;
    plan.once().unwrap();
    let replaced = Catalog::read(&new.store).unwrap().before_replacement(None);
    assert_eq!(replaced.unwrap(), None, "a restored region is no new one");
    new.back_up().unwrap();
    assert!(matches!(old.back_up(), Err(Error::Refused(_))));
    assert_eq!(old.state(None).unwrap(), b"new");
}

#[test]
fn a_follower_sends_the_last_commits_after_another_backup_has_fenced_it() {
    let (_server, site) = site();
    let (primary, stop) = (site.create(&small()), Arc::<AtomicBool>::default());
    save(&primary, "first");
    let follower = Site {
        store: Store::over(site.objects.clone(), Duration::ZERO, stop.clone()).unwrap(),
        ..site.clone()
    };
    let interfere = |event| {
        if matches!(event, Event::Following(_)) {
            site.back_up().unwrap();
            append(&primary, " last");
            stop.store(true, Ordering::Relaxed);
        }
    };
    follower.job(&interfere).follow().unwrap();
    assert_eq!(site.state(None).unwrap(), b"first last");
}
