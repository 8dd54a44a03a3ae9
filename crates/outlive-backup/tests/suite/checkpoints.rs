//! Which states of a plain region a backup has, and what they cost.

use std::fs;
use std::time::Duration;

use object_store::memory::InMemory;
use outlive::RegionSpec;
use outlive::writing::SaveOptions;
use outlive_backup::{Catalog, Error, Event};
use outlive_testing::Server;

use crate::support::{NAME, Site, append, moment, noise, save, site, small};

#[test]
fn every_listed_time_has_the_state_of_that_time() {
    let (_server, site) = site();
    let (mut primary, mut random) = (site.create(&small()), fastrand::Rng::with_seed(1));
    let mut states = Vec::new();
    for step in 0..150 {
        match random.u8(..12) {
            _ if step % 20 == 0 => drop(save(&primary, noise(step, 9000))),
            0..=1 => drop(save(&primary, noise(step, random.usize(..9000)))),
            2 => primary = site.own(NAME),
            3 => drop(primary.clear().unwrap().wait()),
            // An abandoned snapshot leaves a gap in the sequences.
            4 => drop(primary.begin_save()),
            _ => drop(append(&primary, noise(step, random.usize(..5000)))),
        }
        states.push((moment(), site.read(NAME)));
        // First so often that nothing may be missing, then seldom.
        if step < 50 || random.u8(..12) == 0 {
            site.back_up().unwrap();
        }
    }
    let times = site.times();
    assert!(
        times.len() > 1 && times[0].from_ms <= states[0].0 && states[49].0 <= times[0].until_ms,
        "{times:?}"
    );
    for (step, (at_ms, state)) in states.into_iter().enumerate().step_by(3) {
        let is_listed = times.iter().any(|it| (it.from_ms..=it.until_ms).contains(&at_ms));
        match site.state(Some(at_ms)) {
            Ok(restored) => assert!(is_listed && restored == state, "step {step}"),
            Err(error) => assert!(!is_listed && matches!(error, Error::NoSuchTime { .. }), "{error}"),
        }
    }
}

#[test]
fn a_snapshot_that_was_missed_is_a_gap_with_the_updates_after_it() {
    let (_server, site) = site();
    let primary = site.create(&small());
    save(&primary, "a");
    site.back_up().unwrap();
    save(&primary, "missed");
    let missed = append(&primary, "1");
    let (kept, _) = (save(&primary, "b"), save(&primary, "c"));
    let [Event::Gap(before, after)] = site.back_up().unwrap()[..] else {
        panic!("no gap is told")
    };
    let Err(Error::NoSuchTime { before_ms, after_ms }) = site.state(Some(missed)) else {
        panic!("no gap is found")
    };
    assert_eq!((before_ms, after_ms), (Some(before), Some(after)));
    assert_eq!(site.state(before_ms).unwrap(), b"a");
    assert_eq!(site.state(Some(kept)).unwrap(), b"b");
}

#[test]
fn kept_snapshots_return_with_labels_pins_and_times() {
    let (_server, site) = site();
    let primary = site.create(&small().slots(3).max_snapshot(4096));
    for step in 0..5 {
        let options = SaveOptions::default()
            .label(format!("step {step}"))
            .pinned(step == 0);
        primary
            .save_with([noise(step, 10).into()], &options)
            .unwrap()
            .wait()
            .unwrap();
    }
    site.back_up().unwrap();
    site.restore(None, "again").unwrap();
    let [original, again] = [NAME, "again"].map(|name| {
        let kept = site.session.backup(name).unwrap().snapshots().unwrap();
        let kept: Vec<_> = kept
            .into_iter()
            .map(|it| (it.label, it.pinned, it.unix_ms))
            .collect();
        (kept, site.session.describe(name).unwrap().size)
    });
    assert_eq!(original, again);
}

#[test]
fn only_changed_blocks_travel_and_they_are_compressed() {
    let (_server, site) = site();
    let primary = site.create(&RegionSpec::checkpoint(20 << 20).max_snapshot(9 << 20));
    let mut state = [noise(1, 4_500_000), vec![7; 4_500_001]].concat();
    save(&primary, &state);
    // A run that outlasts its interval commits midway, which sends its small packs twice.
    let mut plan = site.plan();
    plan.interval = *outlive_backup::Plan::INTERVALS.end();
    plan.once().unwrap();
    let first = site.store.sent_bytes();
    assert!(first < 4_700_000, "{first}");
    state.iter_mut().step_by(100 * 4096).for_each(|byte| *byte ^= 1);
    save(&primary, &state);
    plan.once().unwrap();
    assert!(site.store.sent_bytes() - first < first / 50);
    assert!(site.state(None).unwrap() == state);
}

#[test]
fn expiry_frees_space_and_spares_the_last_state() {
    let (_server, site) = site();
    let_spans_expire(site);
}

pub(crate) fn let_spans_expire(mut site: Site) {
    let primary = site.create(&small());
    // More spans, and then more segments, than an index keeps unfolded.
    let first = save(&primary, "first");
    for step in 0..80 {
        match step {
            ..40 => save(&primary, noise(step, 20_000)),
            _ => append(&primary, "more"),
        };
        site.back_up().unwrap();
    }
    site.keep_for = Some(Duration::from_secs(3600));
    site.back_up().unwrap();
    assert_eq!(site.state(Some(first)).unwrap(), b"first");

    let last = site.read(NAME);
    site.keep_for = Some(Duration::ZERO);
    site.back_up().unwrap();
    assert!(matches!(
        site.state(Some(first)),
        Err(Error::NoSuchTime { before_ms: None, .. })
    ));
    assert!(site.data().iter().map(|object| object.size).sum::<u64>() < 60_000);

    primary.close().unwrap();
    site.session.delete(NAME).unwrap();
    let _empty = site.create(&small());
    assert!(matches!(site.back_up(), Err(Error::Empty(_))));
    assert_eq!((site.times().len(), site.state(None).unwrap()), (1, last));
}

#[test]
fn a_region_that_is_made_anew_continues_the_backup() {
    let (_server, site) = site();
    let old = append(&site.create(&small()), "old");
    site.back_up().unwrap();
    site.own(NAME).close().unwrap();
    site.session.delete(NAME).unwrap();
    let between = moment();
    append(&site.create(&small()), "new");
    assert_eq!(site.back_up().unwrap()[0], Event::Replaced);
    assert_eq!(site.state(Some(old)).unwrap(), b"old");
    assert_eq!(site.state(None).unwrap(), b"new");
    let before = |at_ms| {
        Catalog::read(&site.store)
            .unwrap()
            .before_replacement(at_ms)
            .unwrap()
    };
    assert_eq!(
        (site.state(before(None)).unwrap(), before(Some(old))),
        (b"old".into(), None)
    );
    assert!(matches!(site.state(Some(between)), Err(Error::NoSuchTime { .. })));
}

#[test]
fn a_region_that_takes_the_name_counts_only_from_then_on() {
    let (_server, site) = site();
    let first = site.create(&small());
    site.session.create("other", &small()).unwrap();
    let other = site.own("other");
    save(&other, "other");
    save(&first, "first");
    site.back_up().unwrap();
    let missed = append(&first, "missed");
    [first, other].into_iter().for_each(|it| it.close().unwrap());
    site.session.delete(NAME).unwrap();
    site.session.rename("other", NAME).unwrap();
    assert!(matches!(
        site.back_up().unwrap()[..],
        [Event::Replaced, Event::Gap(..)]
    ));
    assert!(matches!(site.state(Some(missed)), Err(Error::NoSuchTime { .. })));
    assert_eq!(site.state(None).unwrap(), b"other");
}

#[test]
fn an_older_medium_is_noticed_although_it_uses_the_same_sequences_again() {
    let mut server = Server::on_file("8MiB");
    let site = Site::new(server.session(), InMemory::new());
    save(&site.create(&small()), "base ");
    server.stop();
    let older = fs::read(server.medium()).unwrap();
    server.resume();
    let lost = append(&site.own(NAME), "lost");
    site.back_up().unwrap();
    let before_going_back = || Catalog::read(&site.store).unwrap().before_going_back().unwrap();
    assert_eq!(before_going_back(), None);

    server.stop();
    fs::write(server.medium(), older).unwrap();
    server.resume();
    let primary = site.own(NAME);
    append(&primary, "anew");
    append(&primary, "!");
    assert_eq!(site.back_up().unwrap()[0], Event::WentBack);
    assert_eq!(site.state(Some(lost)).unwrap(), b"base lost");
    assert_eq!(site.state(None).unwrap(), b"base anew!");
    assert_eq!(site.state(before_going_back()).unwrap(), b"base lost");
}

#[test]
fn an_older_medium_is_noticed_although_its_journal_was_overwritten_since() {
    let mut server = Server::on_file("8MiB");
    let site = Site::new(server.session(), InMemory::new());
    save(&site.create(&small()), "base ");
    server.stop();
    let older = fs::read(server.medium()).unwrap();
    server.resume();
    append(&site.own(NAME), "lost");
    site.back_up().unwrap();

    server.stop();
    fs::write(server.medium(), older).unwrap();
    server.resume();
    let primary = site.own(NAME);
    for step in 0..10 {
        append(&primary, noise(step, 30_000));
        save(&primary, "anew");
    }
    assert_eq!(site.back_up().unwrap()[0], Event::WentBack);
}

#[test]
fn lost_commits_are_reported_until_they_are_accepted_written_back_or_replaced() {
    for end in ["accepted", "written back", "replaced"] {
        let mut server = Server::on_file("8MiB");
        let site = Site::new(server.session(), InMemory::new());
        let reported = || {
            site.back_up().unwrap();
            site.session.status().unwrap().archives[0].before_loss_unix_ms
        };
        save(&site.create(&small()), "base ");
        server.stop();
        let older = fs::read(server.medium()).unwrap();
        server.resume();
        let primary = site.own(NAME);
        append(&primary, "lost");
        primary.close().unwrap();
        let mut holder = site.session.backup(NAME).unwrap();
        holder.read_new().unwrap();
        assert_eq!(reported(), None);

        server.stop();
        fs::write(server.medium(), older).unwrap();
        server.resume();
        let before_loss = reported();
        assert_eq!(site.state(before_loss).unwrap(), b"base lost");
        server.restart();
        assert_eq!(reported(), before_loss, "a new process tells a new manager");

        match end {
            "accepted" => {
                let mut plan = site.plan();
                plan.accepts_loss = true;
                plan.once().unwrap();
            }
            "written back" => {
                let (region, sequence) = (holder.region(), holder.sequence());
                let place = outlive::status::Place {
                    region: region.id,
                    generation: region.generation,
                    sequence,
                };
                let options = outlive::OpenOptions::default();
                let primary = site
                    .session
                    .primary_holding(NAME, &options, &place, &holder.lineage())
                    .unwrap();
                save(&primary, "base lost");
                primary.close().unwrap();
            }
            _ => {
                site.session.delete(NAME).unwrap();
                site.restore(before_loss, NAME).unwrap();
            }
        }
        assert_eq!(reported(), None, "{end}");
        assert_eq!(site.state(before_loss).unwrap(), b"base lost");
    }
}
