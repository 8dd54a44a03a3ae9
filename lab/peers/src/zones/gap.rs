//! The time from a failure until the next write: `outlive kv` against etcd and Redis Sentinel.
//!
//! The client writes to a surviving server from the moment of the failure. So no gap includes the
//! time that a client library takes to give up on the old primary, or to find the new one.

use std::thread::sleep;
use std::time::Duration;

use outlive_harness::{Row, Samples, Summary, Unit as Counts};

use super::client::Request;
use super::commits::{REGION_MIB, start_redis};
use super::service::{Kind, Service};
use super::{SERVERS, Zones, phase};
use crate::error::Result;
use crate::etcd;
use crate::groups::failover::{await_watch, start_sentinel};
use crate::stage::summary;

/// A multiple of the heartbeats of the pair and of etcd.
const HEARTBEAT_CYCLE: Duration = Duration::from_millis(100);
/// For this long after a takeover, the manager's status may still date from before it.
const REPORTED_WITHIN: Duration = Duration::from_secs(1);
/// Sentinel also pings at this interval.
const DOWN_AFTER: Duration = Duration::from_secs(1);
const LEASED: &str = "Outlive with leased reads";
/// The heartbeat and the timeout that `outlive kv` has by default.
const ETCD_TUNED: [&str; 2] = ["--heartbeat-interval=20", "--election-timeout=200"];

#[derive(Clone, Copy)]
enum Failure {
    Kill,
    Silence,
}

impl Failure {
    const ALL: [Self; 2] = [Self::Kill, Self::Silence];

    fn name(self) -> &'static str {
        match self {
            Self::Kill => "the primary is killed",
            Self::Silence => "the primary's host goes silent",
        }
    }

    fn cause(self, zones: &Zones<'_>, host: usize, kill: impl FnOnce()) -> Result<()> {
        match self {
            Self::Kill => kill(),
            Self::Silence => zones.host(host).set_cut(true)?,
        }
        Ok(())
    }
}

pub(crate) fn measure(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let ours = pair(zones, "Outlive", Kind::Pair)?;
    let mut compare = |peer, theirs: Vec<Summary>| {
        rows.extend(Failure::ALL.iter().enumerate().map(|(at, failure)| Row {
            group: "failover",
            case: failure.name().to_owned(),
            unit: Counts::Microseconds,
            ours: ours[at],
            baseline: Some((peer, theirs[at])),
            target: None,
        }));
    };
    compare(LEASED, pair(zones, LEASED, Kind::LeasedPair)?);
    compare("etcd, timeout 1 s (default)", etcd(zones, &[])?);
    compare("etcd, timeout 200 ms", etcd(zones, &ETCD_TUNED)?);
    compare("Redis Sentinel, down-after 1 s", sentinel(zones)?);
    Ok(())
}

/// The gaps after each kind of failure. `trial` also gets the time to wait before the failure.
fn trials(
    zones: &Zones<'_>,
    system: &str,
    cycle: Duration,
    mut trial: impl FnMut(Failure, Duration) -> Result<Duration>,
) -> Result<Vec<Summary>> {
    let rounds = zones.stage.rounds();
    let measure = |failure: Failure| {
        let mut gaps = Samples::default();
        for round in 0..rounds {
            let gap = trial(failure, phase(cycle, round, rounds))?;
            eprintln!("{system}, {}: {gap:.2?}", failure.name());
            gaps.took(gap);
        }
        Ok(summary(gaps, Counts::Microseconds))
    };
    Failure::ALL.into_iter().map(measure).collect()
}

fn pair(zones: &Zones<'_>, system: &str, kind: Kind) -> Result<Vec<Summary>> {
    let mut pair = Service::start(zones, kind, REGION_MIB, 0)?;
    trials(zones, system, HEARTBEAT_CYCLE, |failure, wait| {
        let [owner, standby] = pair.await_health()?;
        zones.rig.apply_conditions()?;
        Request::Set.once(pair.address(owner))?;
        sleep(wait);
        let fail = || failure.cause(zones, owner, || pair.kill(owner));
        let gap = Request::Set.gap(&zones.stage, pair.address(standby), fail)?;
        zones.rig.lift_limits()?;
        zones.host(owner).set_cut(false)?;
        pair.remove_member(owner);
        pair.start_members()?;
        sleep(REPORTED_WITHIN);
        Ok(gap)
    })
}

fn etcd(zones: &Zones<'_>, options: &[&str]) -> Result<Vec<Summary>> {
    zones.clear()?;
    let mut members = etcd::start_on(&zones.on_each(), "etcd", options)?;
    zones.begin()?;
    trials(zones, "etcd", HEARTBEAT_CYCLE, |failure, wait| {
        for member in &members {
            Request::Put.gap(&zones.stage, member.clients, || Ok(()))?;
        }
        let leader = zones.wait_for("an election", || etcd::leader(&members))?;
        sleep(wait);
        let fail = || failure.cause(zones, leader, || members[leader].server.kill());
        let gap = Request::Put.gap(&zones.stage, members[(leader + 1) % SERVERS].clients, fail)?;
        zones.host(leader).set_cut(false)?;
        let restarted = members.remove(leader).restart(&zones.on(leader))?;
        members.insert(leader, restarted);
        Ok(gap)
    })
}

/// Each trial has new servers, since a sentinel waits between two failovers.
fn sentinel(zones: &Zones<'_>) -> Result<Vec<Summary>> {
    trials(zones, "Redis Sentinel", DOWN_AFTER, |failure, wait| {
        let [primary, replica] = start_redis(zones)?;
        let start = |stage| start_sentinel(&stage, "sentinel", &primary, DOWN_AFTER);
        let sentinels = zones
            .on_each()
            .into_iter()
            .map(start)
            .collect::<Result<Vec<_>>>()?;
        zones.begin()?;
        for (_, address) in &sentinels {
            await_watch(&zones.stage, *address)?;
        }
        sleep(wait);
        let fail = || failure.cause(zones, 0, || primary.server.kill());
        Request::Set.gap(&zones.stage, replica.address, fail)
    })
}
