//! The groups of comparisons.

use clap::ValueEnum;
use outlive_harness::Row;

use crate::error::Result;
use crate::stage::Stage;
use crate::zones::resync::Selection;
use crate::zones::size::Amounts;
use crate::zones::{self, Zones};
use crate::{etcd, postgres, redis_server};
use outlive_chaos::packages::Wanted;

mod bullmq;
mod commands;
pub(crate) mod failover;
mod files;
mod heap;
mod memory;
mod patroni;
mod pgbench;
mod proxy;
mod python;
mod redis;
mod run;
mod snapshots;
mod state;
mod waits;

/// Measurements that belong together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Group {
    /// `outlive kv` against Redis, driven by redis-benchmark
    Redis,
    /// Scripts, streams, long replies and new connections, directly and by the proxy: against Redis
    Commands,
    /// From the kill of a primary to the first write after it: against Redis Sentinel and etcd
    Failover,
    /// `outlive proxy` before a pair, against HAProxy in TCP mode: rates, memory for idle clients,
    /// and the time from a kill to the reply
    Proxy,
    /// BullMQ on a mirrored pair against Redis and Sentinel: jobs a second, and from a kill to the
    /// next finished job; needs Node.js and npm
    Bullmq,
    /// Unmodified programs under `outlive run`, against the same programs on the local disk
    Run,
    /// Small files under `outlive run`, against the plain directory and plain FUSE; needs root
    Files,
    /// The same for appends, SQLite, tar and git; needs the packages sqlite3 and git
    Tools,
    /// The same for one large file
    Bulk,
    /// The same for a file that the journal takes whole, so that the unit writes it only once
    BulkOnce,
    /// The same for synced appends, where plain FUSE makes one raw persistent commit for each
    Append,
    /// The same for pgbench
    Pgbench,
    /// PostgreSQL on a mirrored region, against a synchronous standby; needs the packages patroni
    /// and python3-etcd
    Patroni,
    /// The same two, from the silence of a host to the next write
    PatroniGap,
    /// Small durable state: `append` against etcd and PostgreSQL
    State,
    /// How long a request waits while a snapshot of a large state is saved: against Redis
    Waits,
    /// The resident memory of small values in `outlive kv`: against Redis
    Memory,
    /// Durable commits of a heap against LMDB; needs the package liblmdb-dev
    Heap,
    /// `outlive save` and `outlive load` against dd and cat
    Snapshots,
    /// The Python package against torch, safetensors and numpy; `python3` needs all four
    Python,
    /// Only with --zones: the time until a returning mirror is in sync, and what the disks read
    Resync,
    /// Only with --zones: waits, memory and disk space while a state grows and switches over
    Size,
    /// Only with --zones: SQLite and NATS behind the output gate, against the same programs when
    /// they sync; needs the package libsqlite3-dev, and nats-server 2.10 or newer
    Gate,
}

impl Group {
    /// The groups that can run in zones, or those that can run on loopback.
    pub(crate) fn all(in_zones: bool) -> Vec<Self> {
        if in_zones {
            return vec![
                Self::Redis,
                Self::Failover,
                Self::Pgbench,
                Self::PatroniGap,
                Self::Resync,
                Self::Size,
                Self::Gate,
            ];
        }
        let all = Self::value_variants().iter().copied();
        all.filter(|group| !matches!(group, Self::Resync | Self::Size | Self::Gate))
            .collect()
    }

    /// The programs of other systems that this group needs.
    pub(crate) fn programs(self, in_zones: bool) -> Vec<Wanted> {
        let of = match self {
            Self::Redis if in_zones => [redis_server::PROGRAMS, etcd::PROGRAMS],
            Self::Redis | Self::Bullmq | Self::Waits | Self::Memory | Self::Size => {
                [redis_server::PROGRAMS, &[]]
            }
            Self::Failover => [redis_server::PROGRAMS, etcd::PROGRAMS],
            Self::Proxy | Self::Commands => [redis_server::PROGRAMS, proxy::PROGRAMS],
            Self::Pgbench => [postgres::PROGRAMS, &[]],
            Self::Heap
            | Self::Snapshots
            | Self::Python
            | Self::Files
            | Self::Tools
            | Self::Bulk
            | Self::BulkOnce
            | Self::Append
            | Self::Gate => {
                return Vec::new();
            }
            Self::Run | Self::Resync => [redis_server::PROGRAMS, postgres::PROGRAMS],
            Self::State | Self::Patroni | Self::PatroniGap => [etcd::PROGRAMS, postgres::PROGRAMS],
        };
        of.concat()
    }

    /// Runs the measurements of this group.
    ///
    /// # Errors
    /// If a server does not start, a client is refused, or Ctrl-C is pressed.
    pub(crate) fn measure(self, stage: &Stage<'_>) -> Result<Vec<Row>> {
        match self {
            Self::Redis => redis::measure(stage),
            Self::Failover => failover::measure(stage),
            Self::Proxy => proxy::measure(stage),
            Self::Bullmq => bullmq::measure(stage),
            Self::Files => files::measure_small(stage),
            Self::Tools => files::measure_tools(stage),
            Self::Bulk => files::measure_bulk(stage),
            Self::BulkOnce => files::measure_bulk_once(stage),
            Self::Append => files::measure_append(stage),
            Self::Pgbench => pgbench::measure(stage),
            Self::Patroni => patroni::measure_speed(stage),
            Self::PatroniGap => patroni::measure_gap(stage),
            Self::Heap => heap::measure(stage),
            Self::Commands => commands::measure(stage),
            Self::Snapshots => snapshots::measure(stage),
            Self::Python => python::measure(stage),
            Self::Run => run::measure(stage),
            Self::State => state::measure(stage),
            Self::Memory => memory::measure(stage),
            Self::Waits => waits::measure(stage),
            Self::Resync | Self::Size | Self::Gate => {
                unreachable!("the command line refuses it without zones")
            }
        }
    }

    /// The same in zones. Trials take long there, so `rows` keeps those before an error.
    pub(crate) fn measure_in(
        self,
        zones: &Zones<'_>,
        resync: &Selection,
        size: &Amounts,
        rows: &mut Vec<Row>,
    ) -> Result<()> {
        match self {
            Self::Redis => zones::measure_commits(zones, rows),
            Self::Failover => zones::measure_gap(zones, rows),
            Self::Pgbench => zones::measure_pgbench(zones, rows),
            Self::PatroniGap => zones::measure_database_gap(zones, rows),
            Self::Resync => zones::resync::measure(zones, resync, rows),
            Self::Size => zones::size::measure(zones, size, rows),
            Self::Gate => zones::measure_gate(zones, rows),
            _ => unreachable!("the command line refuses it in zones"),
        }
    }
}

/// The name of a value on the command line.
pub(crate) fn name(value: &impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map(|value| value.get_name().to_owned())
        .unwrap_or_default()
}
