//! The longest wait of a request while a snapshot of a large state is saved.
//!
//! The Outlive member saves a snapshot whenever its journal is half full. Redis is told to save
//! one. On both sides, a second client writes without a pause.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use outlive_harness::{Row, Unit as Counts};
use redis::{Connection, cmd};

use crate::error::{PeerError, Result};
use crate::redis_server::RedisServer;
use crate::stage::Stage;
use crate::unit::{Listens, Unit};

/// The value of every key.
const VALUE: [u8; 100] = [b'x'; 100];
/// Writes that are sent together: to fill a server, and by the second client.
const FILL_BURST: usize = 1000;
const LOAD_BURST: usize = 20;
/// Number of requests between two checks of whether the snapshot is saved.
const ASK_EVERY: usize = 100;
/// Longest wait for a snapshot.
const PATIENCE: Duration = Duration::from_secs(120);

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let keys = if stage.quick { 20_000 } else { 2_000_000 };
    let (medium, region) = if stage.quick {
        ("80MiB", "16MiB")
    } else {
        ("1200MiB", "1GiB")
    };
    let unit = Unit::start(stage, "saving", medium)?.with_pairs_of(region);
    let member = unit.member("member", Listens::somewhere()?, "placed", "primary")?;
    // Redis refuses `BGSAVE` while it rewrites its log.
    let no_rewrites = ["--auto-aof-rewrite-percentage", "0"];
    let redis = RedisServer::start(stage, "saving-redis", "everysec", &no_rewrites)?;
    let sides = [Side::Ours(member.listens.clients), Side::Redis(redis.address)];
    for side in &sides {
        fill(stage, side.address(), keys)?;
    }
    let [ours, theirs] = stage.compare(sides, stage.rounds(), Counts::Microseconds, |side| {
        side.longest_wait(stage, keys)
    })?;
    Ok(vec![Row {
        group: "waits",
        case: format!("longest wait of a SET during a snapshot, {keys} keys"),
        unit: Counts::Microseconds,
        ours,
        baseline: Some(("Redis, BGSAVE", theirs)),
        target: None,
    }])
}

/// The server of one side.
#[derive(Clone, Copy, Debug)]
enum Side {
    Ours(SocketAddr),
    Redis(SocketAddr),
}

impl Side {
    fn address(self) -> SocketAddr {
        match self {
            Self::Ours(address) | Self::Redis(address) => address,
        }
    }

    /// The longest wait of a request from now until a snapshot is saved, in microseconds.
    fn longest_wait(self, stage: &Stage<'_>, keys: usize) -> Result<f64> {
        let mut client = RedisServer::connect(self.address())?;
        let mut beside = RedisServer::connect(self.address())?;
        let before = self.begin(&mut client)?;
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let load = scope.spawn(|| {
                let mut first = 0;
                while !is_over.load(Ordering::Relaxed) {
                    write(&mut beside, first..first + LOAD_BURST)?;
                    first = (first + LOAD_BURST) % (keys - LOAD_BURST);
                }
                Ok(())
            });
            let longest = self.wait_on(stage, &mut client, before);
            is_over.store(true, Ordering::Relaxed);
            let load = load.join().map_err(|_| PeerError::Stuck("the load"))?;
            load.and(longest)
        })
    }

    fn wait_on(self, stage: &Stage<'_>, client: &mut Connection, before: u64) -> Result<f64> {
        let (began, mut longest) = (Instant::now(), Duration::ZERO);
        while began.elapsed() < PATIENCE {
            stage.check()?;
            for _ in 0..ASK_EVERY {
                let sent = Instant::now();
                cmd("SET").arg("measured").arg(&VALUE).exec(client)?;
                longest = longest.max(sent.elapsed());
            }
            if self.is_saved(client, before)? {
                return Ok(longest.as_secs_f64() * 1e6);
            }
        }
        Err(PeerError::Stuck("a snapshot"))
    }

    /// Makes sure that a snapshot will be saved. Returns the number of snapshots saved so far.
    fn begin(self, client: &mut Connection) -> Result<u64> {
        match self {
            Self::Ours(_) => counter(client, "snapshots"),
            Self::Redis(_) => {
                cmd("BGSAVE").exec(client)?;
                Ok(0)
            }
        }
    }

    fn is_saved(self, client: &mut Connection, before: u64) -> Result<bool> {
        match self {
            Self::Ours(_) => Ok(counter(client, "snapshots")? > before),
            Self::Redis(_) => Ok(counter(client, "rdb_bgsave_in_progress")? == 0),
        }
    }
}

/// A number from the output of `INFO`.
fn counter(client: &mut Connection, name: &str) -> Result<u64> {
    let info: String = cmd("INFO").query(client)?;
    let line = info
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let value = line.and_then(|value| value.trim().parse().ok());
    value.ok_or(PeerError::Answer {
        peer: "INFO",
        answer: info,
    })
}

fn fill(stage: &Stage<'_>, address: SocketAddr, keys: usize) -> Result<()> {
    let mut client = RedisServer::connect(address)?;
    for first in (0..keys).step_by(FILL_BURST) {
        stage.check()?;
        write(&mut client, first..first + FILL_BURST)?;
    }
    Ok(())
}

fn write(client: &mut Connection, keys: std::ops::Range<usize>) -> Result<()> {
    let mut writes = redis::pipe();
    for key in keys {
        writes
            .cmd("SET")
            .arg(format!("key:{key:012}"))
            .arg(&VALUE)
            .ignore();
    }
    Ok(writes.exec(client)?)
}
