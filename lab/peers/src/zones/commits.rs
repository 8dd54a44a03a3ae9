//! Requests a second, and the traffic between the zones: `outlive kv` against Redis and etcd.

use std::net::SocketAddr;
use std::time::Duration;

use outlive_harness::{Row, Samples, Summary, Unit as Counts};

use super::client::{Client, Request, repeat};
use super::service::{Kind, Service};
use super::{PATIENCE, Zones};
use crate::error::Result;
use crate::etcd;
use crate::redis_server::RedisServer;
use crate::stage::summary;

/// The default of `outlive kv`.
pub(super) const REGION_MIB: usize = 256;
pub(super) const CLIENTS: [usize; 2] = [1, 50];

/// The figures of one system under one load.
#[derive(Clone, Copy)]
pub(super) struct Throughput {
    pub(super) rate: Summary,
    /// The bytes between the servers for each request, including their heartbeats.
    traffic: Summary,
}

impl Throughput {
    /// `round` returns a number of requests, and their rate. The first round only warms up.
    pub(super) fn measure(zones: &Zones<'_>, mut round: impl FnMut() -> Result<(f64, f64)>) -> Result<Self> {
        let [mut rates, mut traffic] = <[Samples; 2]>::default();
        round()?;
        for _ in 0..zones.stage.rounds() {
            zones.stage.check()?;
            let before = zones.rig.counters()?.between_servers();
            let (requests, rate) = round()?;
            rates.push(rate);
            traffic.push((zones.rig.counters()?.between_servers() - before) as f64 / requests);
        }
        Ok(Self {
            rate: summary(rates, Counts::PerSecond),
            traffic: summary(traffic, Counts::Bytes),
        })
    }

    pub(super) fn rows(self, group: &'static str, case: &str, peer: &'static str, theirs: Self) -> [Row; 2] {
        let row = |case, unit, ours, theirs| Row {
            group,
            case,
            unit,
            ours,
            baseline: Some((peer, theirs)),
            target: None,
        };
        [
            row(case.to_owned(), Counts::PerSecond, self.rate, theirs.rate),
            row(
                format!("{case}: traffic of each"),
                Counts::Bytes,
                self.traffic,
                theirs.traffic,
            ),
        ]
    }
}

pub(crate) fn measure(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let [writes, reads] = pair(zones, Kind::Pair)?;
    let [leased_writes, leased_reads] = pair(zones, Kind::LeasedPair)?;
    let mut compare = |peer, address, request| -> Result<()> {
        let cases = match request {
            Request::Get => vec![("GET", &reads), ("leased GET", &leased_reads)],
            Request::Set => vec![("SET", &writes), ("SET with leases", &leased_writes)],
            _ => vec![("SET", &writes)],
        };
        for (at, theirs) in loads(zones, address, request)?.into_iter().enumerate() {
            for (name, ours) in &cases {
                let case = format!("{name}, clients: {}", CLIENTS[at]);
                let [rate, mut traffic] = ours[at].rows("redis", &case, peer, theirs);
                // A read of Redis causes no traffic, so there is no ratio.
                traffic.baseline.take_if(|_| request == Request::Get);
                rows.extend([rate, traffic]);
            }
        }
        Ok(())
    };
    let redis = start_redis(zones)?;
    zones.begin()?;
    compare(
        "Redis, always, a replica and WAIT 1",
        redis[0].address,
        Request::SetAndWait,
    )?;
    compare(
        "Redis, always, a replica, no WAIT",
        redis[0].address,
        Request::Set,
    )?;
    compare("Redis", redis[0].address, Request::Get)?;
    drop(redis);
    zones.clear()?;
    let members = etcd::start_on(&zones.on_each(), "etcd", &[])?;
    zones.begin()?;
    let leader = zones.wait_for("an election", || etcd::leader(&members))?;
    compare(
        "etcd, leader of three members",
        members[leader].clients,
        Request::Put,
    )
}

/// The figures of a new pair's writes, and those of its reads.
fn pair(zones: &Zones<'_>, kind: Kind) -> Result<[Vec<Throughput>; 2]> {
    let mut pair = Service::start(zones, kind, REGION_MIB, 0)?;
    let [owner, _] = pair.await_health()?;
    let address = pair.address(owner);
    Ok([
        loads(zones, address, Request::Set)?,
        loads(zones, address, Request::Get)?,
    ])
}

/// Starts a primary and a replica on the first two of the emptied hosts. Both flush each write.
pub(super) fn start_redis(zones: &Zones<'_>) -> Result<[RedisServer; 2]> {
    zones.clear()?;
    let at_once = ["--repl-diskless-sync-delay", "0"];
    let primary = RedisServer::start(&zones.on(0), "redis", "always", &at_once)?;
    let replica = RedisServer::replica(&zones.on(1), "redis", &primary)?;
    // A new replica takes up to a second to acknowledge its first write.
    Request::SetAndWait.once(primary.address)?;
    Ok([primary, replica])
}

fn loads(zones: &Zones<'_>, address: SocketAddr, request: Request) -> Result<Vec<Throughput>> {
    let measure = |clients| load(zones, address, request, clients, zones.stage.round_time());
    CLIENTS.into_iter().map(measure).collect()
}

/// So many clients repeat the request, in rounds of this length.
pub(super) fn load(
    zones: &Zones<'_>,
    address: SocketAddr,
    request: Request,
    clients: usize,
    round_time: Duration,
) -> Result<Throughput> {
    let mut clients = connect(address, request, clients)?;
    Throughput::measure(zones, || repeat(&mut clients, round_time))
}

pub(super) fn connect(address: SocketAddr, request: Request, clients: usize) -> std::io::Result<Vec<Client>> {
    let connect = |number| Client::connect(address, request, number, PATIENCE);
    (0..clients).map(connect).collect()
}
