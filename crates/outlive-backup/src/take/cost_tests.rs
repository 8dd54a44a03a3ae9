//! Counts the requests of hours and days on a clock that the test advances. Ledger, packs, sweeps,
//! standby and reader are the real ones. Only the regions are played.

#[path = "../../tests/suite/hooked.rs"]
mod hooked;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive::status::RegionView;
use outlive_testing::Server;

use self::hooked::{Hooked, Requests};
use super::following::Standby;
use super::ledger::Ledger;
use super::report::Report;
use super::sweep::Drafts;
use super::{Plan, Scope, expiry};
use crate::Contents;
use crate::format::frame::{self, Kind};
use crate::format::{Content, Entry, Head, Part, Set, Span};
use crate::store::log::Occasion;
use crate::store::uploads::Uploads;
use crate::store::{Store, TEST_CLOCK, index};

const SECOND: Duration = Duration::from_secs(1);
/// Packs are stored after an hour, so this is the shortest time with every kind of request.
const COUNTED_S: u64 = 3700;

#[test]
fn an_idle_site_with_a_standby_costs_a_dollar_a_month() {
    assert!(dollars_a_month(1, false) <= 1.0);
}

#[test]
fn twenty_busy_regions_cost_fifteen_dollars_a_month() {
    assert!(dollars_a_month(1, true) <= 15.0);
}

#[test]
fn twenty_busy_regions_cost_two_dollars_a_month_at_an_interval_of_ten_seconds() {
    assert!(dollars_a_month(10, true) <= 2.0);
}

#[test]
fn a_day_of_one_write_a_second_is_restored_with_few_reads() {
    const DAY_S: u64 = 24 * 3600;
    with_ledger(1, |ledger, bucket| {
        let mut region = Played::new(ledger, 0);
        for left in (0..DAY_S).rev() {
            advance(ledger);
            region.write(1);
            ledger.outbox.tend().unwrap();
            // A reader needs no earlier commits, and this many make the longest chain.
            if left < 255 {
                region.publish(ledger);
                ledger.tend().unwrap();
            }
        }
        bucket.take_requests();
        let catalog = Contents::read(ledger.plan.store).unwrap().region("r0").unwrap();
        let segments = index::segments(&catalog.store, &catalog.current.parts[0]).unwrap();
        let mut last = 0;
        let count = |set: Set<'_>| {
            last += 1;
            assert_eq!(set.sequence, last);
            Ok(ControlFlow::Continue(()))
        };
        catalog.store.sets(&segments, count).unwrap();
        let requests = bucket.take_requests();
        println!("{requests:?}");
        assert!(last == DAY_S && requests.gets <= 200 && requests.lists == 1);
    });
}

/// What 20 regions and a standby cost at S3's list prices.
fn dollars_a_month(interval_s: u64, is_busy: bool) -> f64 {
    let requests = with_ledger(interval_s, |ledger, bucket| {
        let mut regions = Vec::from_iter((0..20).map(|number| Played::new(ledger, number)));
        regions.iter_mut().for_each(|region| region.write(1));
        regions.iter_mut().for_each(|region| region.publish(ledger));
        ledger.outbox.drain().unwrap();
        let mut standby = Standby::new(ledger.plan, ledger.report);
        let (mut look_at, mut sweep_at) = (ledger.store.now(), ledger.store.now());
        for second in 0..60 + COUNTED_S {
            // The first minute is no part of the usual month.
            if second == 60 {
                bucket.take_requests();
            }
            let now = advance(ledger);
            for region in regions.iter_mut().filter(|_| second % interval_s == 0) {
                if is_busy {
                    region.write(interval_s);
                }
                region.publish(ledger);
            }
            ledger.tend().unwrap();
            if now >= look_at {
                look_at = now + standby.look().expect("the writer is not silent");
            }
            if now >= sweep_at {
                let swept = expiry::sweep(ledger, &ledger.store, Occasion::Expiry, false).unwrap();
                sweep_at = now + expiry::pause_after(ledger, Duration::ZERO, swept.reads);
                swept.verdict().unwrap();
            }
        }
        bucket.take_requests()
    });
    let Requests {
        puts, lists, gets, ..
    } = requests;
    assert!(
        !is_busy || puts >= COUNTED_S / interval_s,
        "it commits at each interval"
    );
    let dollars = ((puts + lists) as f64 * 5e-6 + gets as f64 * 4e-7) * 30.0 * 86_400.0 / COUNTED_S as f64;
    println!("{requests:?} in {COUNTED_S} s: ${dollars:.2} a month");
    dollars
}

fn with_ledger<T>(interval_s: u64, work: impl FnOnce(&Ledger<'_>, &Hooked) -> T) -> T {
    TEST_CLOCK.set(Some(Instant::now()));
    let (server, bucket) = (Server::in_memory("8MiB"), Hooked::default());
    let store = Store::over(Arc::new(bucket.clone()), Duration::ZERO, Arc::default()).unwrap();
    let (session, describe) = (server.session(), |_: &[RegionView]| Ok(Vec::new()));
    let mut plan = Plan::new(&session, Scope::Site(&describe), &store, &|_, _| ());
    plan.interval = Duration::from_secs(interval_s);
    Report::during(&plan, true, Option::default, |report| {
        Ok(work(&Ledger::claim(&plan, report)?, &bucket))
    })
    .unwrap()
}

fn advance(ledger: &Ledger<'_>) -> Instant {
    TEST_CLOCK.set(Some(ledger.store.now() + SECOND));
    ledger.store.now()
}

/// A pair that takes no snapshot.
struct Played {
    head: Head,
    uploads: Uploads,
}

impl Played {
    fn new(ledger: &Ledger<'_>, number: usize) -> Self {
        let mut head = Head::named(&format!("r{number}"));
        head.current = Some(Span {
            from_ms: 1,
            until_ms: 1,
            content: Content::Pair,
            parts: vec![Part::default()],
        });
        Self {
            head,
            uploads: Uploads::new(&ledger.outbox),
        }
    }

    /// Adds a segment with so many updates of 100 bytes.
    fn write(&mut self, sets: u64) {
        let part = &mut self.head.current.as_mut().unwrap().parts[0];
        let (first, last, mut segment) = (part.reach.sequence + 1, part.reach.sequence + sets, Vec::new());
        for sequence in first..=last {
            let mut update = [0; 100];
            fastrand::fill(&mut update);
            frame::append(
                &mut segment,
                &Set {
                    sequence,
                    time_ms: 1,
                    update: Some(&update),
                },
            );
        }
        let object = self.uploads.add(vec![(Kind::Segment, segment)]).unwrap();
        let entry = Entry {
            object,
            level: 0,
            first,
            last,
            bytes: 0,
        };
        index::push(&mut part.journal, entry, &mut self.uploads).unwrap();
        part.reach.sequence = last;
    }

    fn publish(&mut self, ledger: &Ledger<'_>) {
        ledger
            .publish(&mut self.head, Drafts::default(), &mut self.uploads)
            .unwrap();
    }
}
