//! PostgreSQL under `outlive run`, against PostgreSQL with a synchronous standby.

use std::time::{Duration, Instant};

use outlive_harness::{Row, Samples, Unit as Counts};

use super::client::{Request, TABLE};
use super::commits::Throughput;
use super::service::{Kind, Service};
use super::{Zones, phase};
use crate::error::Result;
use crate::patroni::Cluster;
use crate::postgres::{CLIENTS, Database, Postgres, READ_WRITE};
use crate::server::Server;
use crate::stage::{Stage, summary};

pub(super) const STANDBY: &str = "PostgreSQL, synchronous standby";
/// With the reserve that [`Database`] adds, this is PostgreSQL's default.
pub(super) const CONNECTIONS: usize = 90;
/// What each step of pgbench's scale adds to the directory, in tables and in the log.
const MB_PER_SCALE: usize = 28;
/// Large enough that the region does not grow during a measurement.
const REGION_MIB: usize = 1024;
/// The same for a database without pgbench's tables.
const SMALL_REGION_MIB: usize = 256;
/// Patroni's default `loop_wait`, at which the primary renews its lease.
const PATRONI_CYCLE: Duration = Duration::from_secs(10);

/// A primary on the first host, whose commits wait until a standby on the second has flushed them.
pub(super) struct Replicated {
    pub(super) primary: Postgres,
    _standby: Server,
}

impl Replicated {
    pub(super) fn start(zones: &Zones<'_>, used_mb: usize) -> Result<Self> {
        zones.clear()?;
        let (primary, stage) = (Postgres::start(&zones.on(0), CONNECTIONS)?, &zones.on(1));
        let copy = primary.database.copy_as_standby(stage, "standby")?;
        let _standby = stage.start("standby", stage.folder, &copy.command(stage), "started streaming")?;
        let ask = |statement| primary.database.ask(stage, statement);
        ask("ALTER SYSTEM SET synchronous_standby_names = '*'")?;
        ask("SELECT pg_reload_conf()")?;
        fill(stage, &primary.database, used_mb)?;
        zones.wait_for("the standby's replay", || {
            let state =
                ask("SELECT sync_state, replay_lsn = pg_current_wal_flush_lsn() FROM pg_stat_replication")?;
            Ok((state.trim() == "sync|t").then_some(()))
        })?;
        zones.begin()?;
        Ok(Self { primary, _standby })
    }
}

/// Adds about this much in pgbench's tables, and leaves PostgreSQL nothing to write later.
pub(super) fn fill(stage: &Stage<'_>, database: &Database, used_mb: usize) -> Result<()> {
    if used_mb > 0 {
        database.fill_to(stage, used_mb.div_ceil(MB_PER_SCALE))?;
    }
    database.ask(stage, "CHECKPOINT").map(drop)
}

pub(crate) fn measure_speed(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let used_mb = MB_PER_SCALE * if zones.stage.quick { 1 } else { CLIENTS[1] };
    let mut service = Service::start(zones, Kind::Program, REGION_MIB, used_mb)?;
    let [owner, _] = service.await_health()?;
    let ours = pgbench(zones, owner, &service.databases[owner])?;
    drop(service);
    let theirs = pgbench(zones, 0, &Replicated::start(zones, used_mb)?.primary.database)?;
    for (at, clients) in CLIENTS.into_iter().enumerate() {
        let case = format!("{READ_WRITE}, clients: {clients}");
        rows.extend(ours[at].rows("pgbench", &case, STANDBY, theirs[at]));
    }
    Ok(())
}

/// pgbench runs on the database's host. From another zone, the seven round trips of a transaction
/// would hide the cost of its commit.
fn pgbench(zones: &Zones<'_>, host: usize, database: &Database) -> Result<Vec<Throughput>> {
    let measure = |clients| {
        Throughput::measure(zones, || {
            // A round takes one second, so its rate is also its number of transactions.
            let rate = database.transactions(&zones.stage, READ_WRITE, clients)?;
            Ok((rate, rate))
        })
    };
    zones
        .host(host)
        .host()
        .run(|| CLIENTS.into_iter().map(measure).collect())
}

pub(crate) fn measure_gap(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let (stage, trials) = (&zones.stage, zones.stage.rounds_or(3));
    let gap = |system, host, successor: &Database| {
        let gap = Request::Insert.gap(stage, successor.address, || Ok(zones.host(host).set_cut(true)?));
        gap.inspect(|gap| eprintln!("{system}, the primary's host goes silent: {gap:.2?}"))
    };
    let [mut ours, mut theirs] = <[Samples; 2]>::default();
    for trial in 0..trials {
        let mut service = Service::start(zones, Kind::Program, SMALL_REGION_MIB, 0)?;
        let [owner, standby] = service.await_health()?;
        Request::Insert.once(service.address(owner))?;
        ours.took(gap("Outlive", owner, &service.databases[standby])?);
        drop(service);

        zones.clear()?;
        // This returns just after a renewal of the lease.
        let cluster = Cluster::start_on(&zones.on_each(), "patroni")?;
        let due = Instant::now() + phase(PATRONI_CYCLE, trial, trials);
        cluster.databases[0].ask(stage, TABLE)?;
        fill(stage, &cluster.databases[0], 0)?;
        zones.begin()?;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        Request::Insert.once(cluster.databases[0].address)?;
        theirs.took(gap("Patroni", 0, &cluster.databases[1])?);
    }
    rows.push(Row {
        group: "patroni",
        case: "the primary's host goes silent".to_owned(),
        unit: Counts::Microseconds,
        ours: summary(ours, Counts::Microseconds),
        baseline: Some((
            "Patroni, synchronous standby",
            summary(theirs, Counts::Microseconds),
        )),
        target: None,
    });
    Ok(())
}
