//! Counts round trips and traffic between three hosts.
//!
//! Every message takes the same virtual time, and nothing else takes much. So the duration of an
//! operation gives its sequential round trips, including those from the manager to the units. The
//! session is connected already, and a data connection takes one round trip instead of four.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use outlive::reading::Follow;
use outlive::{BackupOptions, OpenOptions, RegionSpec, Result, Session};
use outlive_pair::{Request, Role};
use outlive_server::health::Health;
use serde::{Deserialize, Serialize};

use super::actor::{Actor, UNITS};
use super::hosts::site::Site;
use super::judge::violation;
use super::lists::Ask;
use super::networks::Networks;
use super::pair::connect;
use super::polling::{await_that, ensure};
use super::{HostPlan, LIMIT, block_on};
use crate::campaign::{Bug, Report, Subject};
use crate::machine;

const REGION: &str = "measured";
/// Long enough to hide that timers round up to a millisecond.
const FAR: Duration = Duration::from_millis(40);
const NEAR: Duration = Duration::from_micros(1500);
const WRITE_EVERY: Duration = Duration::from_millis(10);
const WRITES: u32 = 300;
const SITE: HostPlan = HostPlan {
    copies: 2,
    large: false,
    suspect_after_ms: None,
    events: Vec::new(),
};

type Counts = BTreeMap<String, u64>;

/// Runs that only count.
#[derive(Clone, Copy, Debug)]
pub struct Costs;

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// The round trips to open a region, commit a set, and close it.
    Appends,
    /// The traffic of standbys at 100 small writes a second.
    Standbys,
    /// The reads that are answered although their connections are reset.
    Resets(super::Medium),
}

impl Subject for Costs {
    type Plan = Workload;

    fn command(&self) -> &'static str {
        "cargo run -p outlive-simulation --bin costs --"
    }

    fn draw(&self, seed: u64) -> Workload {
        if seed.is_multiple_of(2) {
            Workload::Standbys
        } else {
            Workload::Appends
        }
    }

    fn events(&self, _: &Workload) -> usize {
        0
    }

    fn keep(&self, plan: &Workload, _: &[bool]) -> Workload {
        *plan
    }

    fn bugs(&self) -> &'static [Bug] {
        &[]
    }

    fn run(&self, seed: u64, &workload: &Workload, _: Option<&str>) -> Report {
        let count =
            move || play(seed, workload).unwrap_or_else(|error| violation("call-fails", error.to_string()));
        Report::of(machine::run(machine::Options::new(seed).limit(LIMIT), count))
    }
}

fn play(seed: u64, workload: Workload) -> Result<Counts> {
    if let Workload::Resets(medium) = workload {
        return Ok([("reads answered".into(), super::resets::play(seed, medium, &SITE)?)].into());
    }
    let round_trip = if workload == Workload::Appends { FAR } else { NEAR };
    let mut site = Site::start_on(Networks::of_zones(seed, UNITS, round_trip / 2), &SITE);
    let session = connect(&site.networks, Actor::Clients);
    await_that("never-ok", || {
        let health = Health::of(&session.status().map_err(|error| error.to_string())?);
        ensure(health.is_ok(), || format!("{health:?}"))
    });
    session.finish_upgrade()?;
    session.create(
        REGION,
        &RegionSpec::checkpoint(768 << 10).max_snapshot(32 << 10).copies(2),
    )?;
    match workload {
        Workload::Appends => appends(&session),
        _ => Ok(Counts::from([
            (
                "bytes of a follower of updates".into(),
                follower(&site, &session, Follow::Updates)?,
            ),
            (
                "bytes of a follower of everything".into(),
                follower(&site, &session, Follow::Everything)?,
            ),
            ("bytes of a pair".into(), pair(&mut site)),
        ])),
    }
}

fn appends(session: &Session) -> Result<Counts> {
    let open = || session.primary(REGION, &OpenOptions::default());
    let append = |bytes: &[u8]| -> Result<u64> {
        let began = machine::now();
        let primary = open()?;
        let receipt = primary.append(bytes)?.wait()?;
        primary.close()?;
        assert_eq!(receipt.copies, 2);
        let trips = (machine::now() - began).as_micros() / FAR.as_micros();
        Ok(u64::try_from(trips).expect("a few"))
    };
    let mut counts = Counts::new();
    counts.insert("trips in a new region".into(), append(b"first")?);
    counts.insert("trips after an update".into(), append(b"second")?);
    let primary = open()?;
    primary.save(vec![7; 10_000])?.wait()?;
    primary.close()?;
    counts.insert("trips after a snapshot".into(), append(b"third")?);
    append(&vec![7; 100_000])?;
    counts.insert("trips after a long journal".into(), append(b"fourth")?);
    Ok(counts)
}

/// Follows as the standbys of heaps and of the C library do.
fn follower(site: &Site, session: &Session, follow: Follow) -> Result<u64> {
    let primary = session.primary(REGION, &OpenOptions::default())?;
    let options = BackupOptions {
        follow,
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with(REGION, &options)?;
    backup.read_new()?;
    let following = std::thread::spawn(move || -> Result<()> {
        let mut sets = 0;
        while sets < WRITES as usize {
            sets += backup.read_new()?.sets.len();
            let pause = backup.next_pause(Duration::from_millis(2));
            assert_eq!(backup.await_failure(pause)?, None);
        }
        Ok(())
    });
    let bytes = bytes_a_second(site, || {
        primary
            .append([7; 40])
            .and_then(|it| it.wait())
            .expect("no fault");
    });
    following.join().expect("no panic")?;
    primary.close().map(|()| bytes)
}

fn pair(site: &mut Site) -> u64 {
    for (host, role) in [(0, Role::Primary), (1, Role::Backup)] {
        site.pair.start(host);
        await_that("pair-stops", || {
            let has_role = site.pair.member(host).is_some_and(|it| it.role().role == role);
            ensure(has_role, || site.pair.describe())
        });
    }
    let primary = site.pair.member(0).expect("it runs");
    bytes_a_second(site, || {
        block_on(primary.call(Request::plain(Ask::Add { key: 0, value: 1 }.encode()))).expect("no fault");
    })
}

/// The readers' traffic during steady writes, without the first third of them.
fn bytes_a_second(site: &Site, write: impl Fn()) -> u64 {
    let bytes_during = |writes| {
        let before = site.networks.reader_bytes.load(Ordering::SeqCst);
        for _ in 0..writes {
            let next = machine::now() + WRITE_EVERY;
            write();
            sleep(next.saturating_sub(machine::now()));
        }
        site.networks.reader_bytes.load(Ordering::SeqCst) - before
    };
    let counted = WRITES - WRITES / 3;
    bytes_during(WRITES - counted);
    bytes_during(counted) / (WRITE_EVERY * counted).as_secs()
}
