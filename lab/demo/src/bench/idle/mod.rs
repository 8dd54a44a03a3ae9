//! What a site of three hosts costs while its pairs are idle, and how soon all of them serve again
//! after a host has fallen silent.

mod site;

use std::thread;
use std::time::{Duration, Instant};

use outlive_harness::{Row, Samples, Target, Unit};
use outlive_kv::client::{ClientError, SessionClient, SessionOptions};

use self::site::{HOSTS, Site};
use super::accounts::{cpu_time, loopback_bytes, written_bytes};
use super::rig::Rig;
use crate::Failure;

const SERVE_PERCENT: f64 = 25.0;
const MEMBER_PERCENT: f64 = 0.5;
const STANDBY_BYTES: f64 = 20e3;
const OUTAGE_US: f64 = 1e6;
/// Memory for the two members of a pair, and for its mirrors in the page cache.
const PAIR_BYTES: u64 = 32 << 20;

/// The three hosts share this machine. More pairs would measure how overloaded it is.
const PAIRS_PER_CORE: usize = 25;

#[derive(Clone, Debug, clap::Args)]
#[allow(missing_docs, reason = "clap would show a comment as the help of the command")]
pub struct IdleOptions {
    /// Pairs in the group `idle`; default: 100, but at most 25 for each core
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    pairs: Option<u8>,
    /// How often their primaries send a heartbeat; default: as for `outlive kv`
    #[arg(long, value_name = "TIME")]
    heartbeat: Option<String>,
}

/// A row's case, its unit, and the most that is wanted.
type Case = (&'static str, Unit, Option<f64>);

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let fitting = (cores * PAIRS_PER_CORE).min(rig.effort.pick(100, 20, 2));
    let pairs = rig.idle.pairs.map_or(fitting, usize::from);
    if !rig.starts_units() {
        rig.tell("idle: left out, it stops hosts of its own");
        return Ok(());
    }
    if !rig.has_memory(pairs as u64 * PAIR_BYTES, "idle") {
        return Ok(());
    }
    let mut report = |(case, unit, most): Case, samples: Samples| {
        rows.extend(samples.summary(false).map(|ours| Row {
            group: "idle",
            case: format!("{pairs} pairs: {case}"),
            unit,
            ours,
            baseline: None,
            target: most.map(|p99| Target::Within { p50: None, p99 }),
        }));
    };
    let mut site = Site::start(rig, pairs)?;
    let generations = site.generations()?;
    // Owners and their standbys become quiet some time after the last commit.
    site.rest(Duration::from_secs(rig.effort.pick(5, 3, 0)))?;
    let (before, began) = (totals(&site)?, Instant::now());
    site.rest(Duration::from_millis(rig.effort.pick(20_000, 5_000, 200)))?;
    let (after, seconds) = (totals(&site)?, began.elapsed().as_secs_f64());
    for ((case, before), (_, after)) in before.into_iter().zip(after) {
        let rates = after
            .iter()
            .zip(before)
            .map(|(after, before)| (after - before) / seconds);
        report(case, samples(rates));
    }
    let takeovers = site.generations()? - generations;
    report(("false takeovers", Unit::Count, Some(0.0)), samples([takeovers]));
    let mut needless = Samples::default();
    for (case, after_active) in [
        ("all serve after a standby manager's host falls silent", 1),
        ("all serve after the active manager's host falls silent", 0),
    ] {
        let host = (site.active_host()? + after_active) % HOSTS;
        let expected = site.generations()? + site.primaries_on(host)? as f64;
        let took_us = outage(&site, host)?.as_secs_f64() * 1e6;
        report((case, Unit::Microseconds, Some(OUTAGE_US)), samples([took_us]));
        site.reboot(host)?;
        needless.push(site.generations()? - expected);
    }
    report(
        ("false takeovers until that host is back", Unit::Count, None),
        needless,
    );
    Ok(())
}

/// The counters whose increase in a second is reported, each for all processes that it concerns.
fn totals(site: &Site<'_>) -> Result<[(Case, Vec<f64>); 6], Failure> {
    let percent = |processes: &[u32]| -> Result<Vec<f64>, Failure> {
        let percent = |process: &u32| Ok(cpu_time(*process)?.as_secs_f64() * 100.0);
        processes.iter().map(percent).collect()
    };
    let (servers, [primaries, standbys]) = (site.servers(), site.members());
    let written = servers.iter().map(|server| written_bytes(*server));
    let pairs = standbys.len() as f64;
    Ok([
        (
            ("CPU of each serve", Unit::Percent, Some(SERVE_PERCENT)),
            percent(&servers)?,
        ),
        (
            ("CPU of each primary", Unit::Percent, Some(MEMBER_PERCENT)),
            percent(&primaries)?,
        ),
        (
            ("CPU of each standby", Unit::Percent, Some(MEMBER_PERCENT)),
            percent(&standbys)?,
        ),
        (
            ("a standby reads in a second", Unit::Bytes, Some(STANDBY_BYTES)),
            vec![site.bytes_read()? / pairs],
        ),
        (
            ("all packets in a second, for each pair", Unit::Bytes, None),
            vec![loopback_bytes()? / pairs],
        ),
        // Not every kernel counts these.
        (
            ("each serve writes to its disk in a second", Unit::Bytes, None),
            written.flatten().collect(),
        ),
    ])
}

/// The time from the silence of a host until every pair has acknowledged a write.
fn outage(site: &Site<'_>, host: usize) -> Result<Duration, Failure> {
    let failed = |error: ClientError| Failure::new(format!("a pair does not serve: {error}"));
    let connect = |addresses| SessionClient::connect(addresses, SessionOptions::default());
    let clients: Result<Vec<_>, _> = site.addresses().map(connect).collect();
    let clients = clients.map_err(failed)?;
    // Opening a session is a commit, after which the pairs must become idle again.
    site.rest(Duration::from_secs(site.rig.effort.pick(3, 2, 0)))?;
    let began = Instant::now();
    site.silence(host)?;
    let write = |mut client: SessionClient| {
        thread::Builder::new().spawn(move || {
            let written = client.request::<u64>(redis::cmd("INCR").arg("outages"));
            written.map(|_| began.elapsed())
        })
    };
    let writers: Result<Vec<_>, _> = clients.into_iter().map(write).collect();
    let writers = writers.map_err(|error| Failure::new(format!("cannot start threads: {error}")))?;
    writers.into_iter().try_fold(Duration::ZERO, |longest, writer| {
        Ok(longest.max(writer.join().expect("a client does not panic").map_err(failed)?))
    })
}

fn samples(figures: impl IntoIterator<Item = f64>) -> Samples {
    let mut samples = Samples::default();
    figures.into_iter().for_each(|figure| samples.push(figure));
    samples
}
