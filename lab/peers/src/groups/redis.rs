//! `outlive kv` against Redis, and against the [least](relay) that its design must do.
//!
//! Level *persistent* is compared with a Redis that flushes before it answers, level *placed* with
//! one that flushes every second. A pair on a mirrored region is compared with a Redis whose
//! replica must acknowledge each write. Both then flush two copies.

mod relay;

use std::net::SocketAddr;

use outlive_harness::{Row, Summary, Target, Unit as Counts};

use self::relay::Relay;
use crate::error::Result;
use crate::redis_server::{Load, RedisServer};
use crate::replicated::Burst;
use crate::stage::Stage;
use crate::unit::{LEASED_READS, Listens, Member, Unit};

/// Room for the pair's region. Each snapshot frees the journal's space for new sets.
const MEDIUM: &str = "600MiB";

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let mut rows = persistent(stage)?;
    rows.extend(leased(stage)?);
    rows.extend(mirrored(stage)?);
    rows.extend(placed(stage)?);
    Ok(rows)
}

fn persistent(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let (_unit, ours) = member(stage, "persistent", &[])?;
    let relay = Relay::start(stage.folder, 1)?;
    let theirs = RedisServer::start(stage, "always", "always", &[])?;
    let mut rows = Vec::new();
    // The first load creates the keys that the others use.
    for (load, target) in [
        (Load::new("SET", 50, 32), None),
        (Load::new("SET", 1, 1), Some(0.9)),
        (Load::new("SET", 50, 1), Some(1.1)),
        (Load::new("GET", 1, 1), Some(0.9)),
        (Load::new("GET", 50, 1), None),
        (Load::new("GET", 50, 32), Some(1.0)),
    ] {
        let sides = compare(stage, load, [ours.listens.clients, relay.address, theirs.address])?;
        let case = format!("{load}, persistent");
        rows.extend(with_relay(&case, sides, "Redis, appendfsync always", target));
    }
    Ok(rows)
}

fn leased(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let (_unit, ours) = member(stage, "persistent", &[LEASED_READS])?;
    let theirs = RedisServer::start(stage, "beside-leases", "always", &[])?;
    let mut rows = Vec::new();
    // The first load creates the keys that the others use.
    for (load, target) in [
        (Load::new("SET", 50, 32), None),
        (Load::new("GET", 1, 1), Some(0.9)),
        (Load::new("GET", 50, 1), None),
        (Load::new("GET", 50, 32), None),
    ] {
        let sides = compare(stage, load, [ours.listens.clients, theirs.address])?;
        rows.push(row(
            format!("{load}, leased"),
            sides,
            "Redis, appendfsync always",
            target,
        ));
    }
    Ok(rows)
}

/// A pair on a mirrored region, and a Redis with a replica. Each flushes two copies.
pub(super) struct Mirrored {
    /// The primary and the backup process. They are dropped before their site.
    pub(super) members: [Member; 2],
    pub(super) site: Unit,
    _replica: RedisServer,
    redis: RedisServer,
}

impl Mirrored {
    pub(super) fn start(stage: &Stage<'_>) -> Result<Self> {
        let site = Unit::start_site(stage, "mirrored-kv", MEDIUM)?;
        let members = site.pair()?;
        site.await_zeroed()?;
        let at_once = ["--repl-diskless-sync-delay", "0"];
        let redis = RedisServer::start(stage, "replicated", "always", &at_once)?;
        let _replica = RedisServer::replica(stage, "replica", &redis)?;
        // A new replica takes up to a second to acknowledge its first write.
        Burst::new(1, true).rate(redis.address, 1, stage.round_time())?;
        Ok(Self {
            members,
            site,
            _replica,
            redis,
        })
    }

    /// The addresses of the pair's primary and of Redis's.
    pub(super) fn addresses(&self) -> [SocketAddr; 2] {
        [self.members[0].listens.clients, self.redis.address]
    }
}

fn mirrored(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let both = Mirrored::start(stage)?;
    let [ours, theirs] = both.addresses();
    let relay = Relay::start(stage.folder, 2)?;
    let mut rows = Vec::new();
    for clients in [1, 50] {
        let systems = [
            (ours, Burst::new(1, false)),
            (relay.address, Burst::new(1, false)),
            (theirs, Burst::new(1, true)),
        ];
        let sides = stage.compare(systems, stage.rounds(), Counts::PerSecond, |(address, burst)| {
            burst.rate(*address, clients, stage.round_time())
        })?;
        let case = format!("{}, mirrored", Load::new("SET", clients, 1));
        rows.extend(with_relay(
            &case,
            sides,
            "Redis, always, a replica and WAIT 1",
            Some(1.5),
        ));
    }
    Ok(rows)
}

fn placed(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let (_unit, ours) = member(stage, "placed", &[])?;
    let theirs = RedisServer::start(stage, "everysec", "everysec", &[])?;
    let mut rows = Vec::new();
    for (load, target) in [(Load::new("SET", 1, 1), 0.5), (Load::new("SET", 50, 1), 0.8)] {
        let sides = compare(stage, load, [ours.listens.clients, theirs.address])?;
        let case = format!("{load}, placed");
        rows.push(row(case, sides, "Redis, appendfsync everysec", Some(target)));
    }
    Ok(rows)
}

/// Measures the servers in turns.
pub(super) fn compare<const N: usize>(
    stage: &Stage<'_>,
    load: Load,
    addresses: [SocketAddr; N],
) -> Result<[Summary; N]> {
    let mut systems = addresses.map(|address| (address, 0));
    for (address, requests) in &mut systems {
        *requests = load.requests_in(stage, *address, stage.round_time())?;
    }
    stage.compare(
        systems,
        stage.rounds(),
        Counts::PerSecond,
        |(address, requests)| load.rate(stage, *address, *requests),
    )
}

fn member(stage: &Stage<'_>, level: &str, options: &'static [&'static str]) -> Result<(Unit, Member)> {
    let unit = Unit::start(stage, &(level.to_owned() + &options.concat()), MEDIUM)?.with_options(options);
    let member = unit.member("member", Listens::somewhere()?, level, "primary")?;
    unit.await_zeroed()?;
    Ok((unit, member))
}

fn with_relay(
    case: &str,
    [ours, relay, theirs]: [Summary; 3],
    baseline: &'static str,
    target: Option<f64>,
) -> [Row; 2] {
    [
        row(case.to_owned(), [ours, theirs], baseline, target),
        row(format!("{case}: relay alone"), [relay, theirs], baseline, None),
    ]
}

fn row(case: String, [ours, theirs]: [Summary; 2], baseline: &'static str, target: Option<f64>) -> Row {
    Row {
        group: "redis",
        case,
        unit: Counts::PerSecond,
        ours,
        baseline: Some((baseline, theirs)),
        target: target.map(Target::times),
    }
}
