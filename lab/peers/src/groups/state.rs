//! Small durable state: `append` against a put in etcd and an inserted row in PostgreSQL.
//!
//! All writers share one region (as the threads of one service do), one cluster member, or one
//! table. Each writer waits for its write before it begins the next.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use outlive::{Error, Level, OpenOptions, RegionSpec, Session};
use outlive_harness::{Row, Target, Unit as Counts};
use tokio::task::JoinSet;

use crate::error::Result;
use crate::etcd;
use crate::postgres::Postgres;
use crate::stage::Stage;
use crate::unit::Unit;

const REGION: &str = "state";
const REGION_BYTES: u64 = 256 << 20;
const MEDIUM: &str = "300MiB";
const BYTES: [usize; 3] = [64, 1024, 4096];
const WRITERS: [usize; 2] = [1, 64];
/// Few, since each round takes seconds.
const ROUNDS: usize = 3;
/// Timeout of a call. A longer call counts as failed.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The system that is written to.
enum System<'a> {
    Outlive(&'a Session, Level),
    Etcd(SocketAddr),
    Postgres(&'a Postgres),
}

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let unit = Unit::start(stage, "state", MEDIUM)?;
    let session = unit.session()?;
    session.create(REGION, &RegionSpec::checkpoint(REGION_BYTES))?;
    let etcd = etcd::start(stage, "etcd", 1)?;
    let postgres = Postgres::start(stage, WRITERS[1])?;
    let mut rows = Vec::new();
    for writers in WRITERS {
        for bytes in BYTES {
            let systems = [
                System::Outlive(&session, Level::Persistent),
                System::Outlive(&session, Level::Placed),
                System::Etcd(etcd[0].clients),
                System::Postgres(&postgres),
            ];
            let rounds = stage.rounds().min(ROUNDS);
            let [persistent, placed, etcd, postgres] =
                stage.compare(systems, rounds, Counts::PerSecond, |system| {
                    system.rate(stage, writers, bytes)
                })?;
            let target = if writers == 1 { 1.5 } else { 5.0 };
            let noun = if writers == 1 { "writer" } else { "writers" };
            for (level, ours, target) in [("persistent", persistent, Some(target)), ("placed", placed, None)]
            {
                for (baseline, theirs) in [("etcd, one member", etcd), ("PostgreSQL", postgres)] {
                    rows.push(Row {
                        group: "state",
                        case: format!("{bytes} B, {writers} {noun}, {level}"),
                        unit: Counts::PerSecond,
                        ours,
                        baseline: Some((baseline, theirs)),
                        target: target.map(Target::times),
                    });
                }
            }
        }
    }
    Ok(rows)
}

impl System<'_> {
    /// Writes per second.
    fn rate(&self, stage: &Stage<'_>, writers: usize, bytes: usize) -> Result<f64> {
        match self {
            Self::Outlive(session, level) => append(session, *level, writers, bytes, stage.round_time()),
            Self::Etcd(address) => put(*address, writers, bytes, stage.round_time()),
            // `pgbench` measures whole seconds only.
            Self::Postgres(postgres) => postgres.database.rate(stage, bytes, writers, 1),
        }
    }
}

fn append(session: &Session, level: Level, writers: usize, bytes: usize, time: Duration) -> Result<f64> {
    let options = OpenOptions {
        level: Some(level),
        ..OpenOptions::default()
    };
    let primary = session.primary(REGION, &options)?;
    // Saves an empty snapshot, which makes the sets of the last round unnecessary.
    primary.save(Vec::new())?.wait()?;
    let (payload, written) = (vec![b'x'; bytes], AtomicU64::new(0));
    let began = Instant::now();
    let write = || {
        while began.elapsed() < time {
            match primary.append(&payload) {
                Ok(commit) => commit.wait()?,
                // More writes than expected filled the journal. The rate is computed from the time
                // taken so far.
                Err(Error::JournalFull { .. }) => break,
                Err(error) => return Err(error),
            };
            written.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let writing: Vec<_> = (0..writers).map(|_| scope.spawn(write)).collect();
        writing
            .into_iter()
            .try_for_each(|writer| writer.join().expect("a writer does not panic"))
    })?;
    let took = began.elapsed();
    primary.close()?;
    #[allow(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
    let written = written.into_inner() as f64;
    Ok(written / took.as_secs_f64())
}

fn put(address: SocketAddr, writers: usize, bytes: usize, time: Duration) -> Result<f64> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let mut clients = Vec::new();
        for number in 0..writers {
            let mut client = etcd::Client::new(address, CALL_TIMEOUT)?;
            let key = format!("writer-{number}");
            // The first call opens the connection.
            client.put(&key, b"").await?;
            clients.push((client, key));
        }
        let began = Instant::now();
        let mut writing = JoinSet::new();
        for (mut client, key) in clients {
            writing.spawn(async move {
                let (value, mut written) = (vec![b'x'; bytes], 0);
                while began.elapsed() < time {
                    client.put(&key, &value).await?;
                    written += 1;
                }
                Ok::<u32, crate::error::PeerError>(written)
            });
        }
        let mut written = 0;
        while let Some(done) = writing.join_next().await {
            written += done.map_err(std::io::Error::other)??;
        }
        Ok(f64::from(written) / began.elapsed().as_secs_f64())
    })
}
