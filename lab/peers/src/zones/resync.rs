//! How long a returning mirror takes to be in sync, and how much the disks read until then.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use outlive_chaos::rig::{Counters, Site};
use outlive_harness::{Row, Summary, Target, Unit as Counts};

use super::Zones;
use super::client::Request;
use super::database::{Replicated, STANDBY};
use super::service::{Kind, Service};
use super::writer::Writer;
use crate::error::Result;
use crate::groups::name;

/// The manager's view may date from before the fault. So "in sync" counts from the start of a
/// period of this length in which it stays true, and in which writes succeed.
const STAYS_FOR: Duration = Duration::from_secs(3);
/// How long a stopped or killed server stays away.
const DOWN_FOR: Duration = Duration::from_secs(1);
// The targets after a blip or a clean restart.
const BACK_WITHIN_US: f64 = 3e6;
const READS_AT_MOST: f64 = (64 << 20) as f64;

/// Options of the group `resync`.
#[derive(Args, Debug)]
#[command(next_help_heading = "For the group resync")]
pub(crate) struct Selection {
    /// What to measure; default: all
    #[arg(long, value_enum, value_delimiter = ',', requires = "zones")]
    subjects: Vec<Subject>,
    /// The faults, in this order; default: all
    #[arg(long, value_enum, value_delimiter = ',', requires = "zones")]
    faults: Vec<Fault>,
    /// The size of the region; default: 4096, or 256 with --quick
    #[arg(long, value_name = "MIB", requires = "zones")]
    region: Option<u16>,
    /// About how much data it holds; default: 200, or 10 with --quick
    #[arg(long, value_name = "MB", requires = "zones")]
    used: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Subject {
    /// PostgreSQL with a synchronous standby, as the baseline of the others' blips
    Postgres,
    /// `outlive kv`
    Pair,
    /// PostgreSQL under `outlive run`
    Program,
    /// A heap, whose owner has the build of this driver
    Heap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Fault {
    /// The standby's host is cut off for 1.5 s
    StandbyBlip,
    /// The owner's host is cut off for 1.5 s
    OwnerBlip,
    /// The standby's host is cut off for 10 s
    LongStandbyBlip,
    /// The owner's host is cut off for 10 s
    LongOwnerBlip,
    /// The server on the standby's host is stopped cleanly, and started again
    Restart,
    /// The standby's host is killed, and boots again
    KilledHost,
    /// The server on the standby's host returns without its medium
    BlankDisk,
}

impl Fault {
    fn blip(self) -> Option<Duration> {
        match self {
            Self::StandbyBlip | Self::OwnerBlip => Some(Duration::from_millis(1500)),
            Self::LongStandbyBlip | Self::LongOwnerBlip => Some(Duration::from_secs(10)),
            Self::Restart | Self::KilledHost | Self::BlankDisk => None,
        }
    }

    /// The host that returns, and the one that stays.
    fn hosts(self, [owner, standby]: [usize; 2]) -> [usize; 2] {
        match self {
            Self::OwnerBlip | Self::LongOwnerBlip => [owner, standby],
            _ => [standby, owner],
        }
    }
}

/// What one return has cost. The bytes count from the start of the fault.
#[derive(Clone, Copy)]
struct Cost([f64; 4]);

impl Cost {
    const FIGURES: [(&str, Counts, Option<f64>); 4] = [
        ("until in sync", Counts::Microseconds, Some(BACK_WITHIN_US)),
        ("its disk reads", Counts::Bytes, Some(READS_AT_MOST)),
        ("the other disk reads", Counts::Bytes, Some(READS_AT_MOST)),
        ("traffic", Counts::Bytes, None),
    ];

    fn new(time: Duration, hosts: [usize; 2], before: &Counters, after: &Counters) -> Self {
        let [own, other] = hosts.map(|host| after.disks[host].read_bytes - before.disks[host].read_bytes);
        let traffic = after.between_servers() - before.between_servers();
        Self([time.as_secs_f64() * 1e6, own as f64, other as f64, traffic as f64])
    }

    fn print(self, case: &str) {
        let [time, own, other, traffic] = self.0.map(|figure| figure / 1e6);
        eprintln!(
            "{case}: in sync after {time:.2} s; its disk read {own:.1} MB, the other {other:.1} MB; \
             traffic {traffic:.1} MB"
        );
    }

    fn rows(self, case: &str, fault: Fault, theirs: Option<&Self>) -> [Row; 4] {
        let has_targets = !matches!(fault, Fault::KilledHost | Fault::BlankDisk);
        std::array::from_fn(|at| {
            let (figure, unit, most) = Self::FIGURES[at];
            Row {
                group: "resync",
                case: format!("{case}: {figure}"),
                unit,
                ours: Summary::of_one(self.0[at]),
                // PostgreSQL keeps its page cache, so only the times are comparable.
                baseline: theirs
                    .filter(|_| at == 0)
                    .map(|cost| (STANDBY, Summary::of_one(cost.0[at]))),
                target: most
                    .filter(|_| has_targets)
                    .map(|p99| Target::Within { p50: None, p99 }),
            }
        })
    }
}

pub(crate) fn measure(zones: &Zones<'_>, selection: &Selection, rows: &mut Vec<Row>) -> Result<()> {
    let (subjects, faults) = (or_all(&selection.subjects), or_all(&selection.faults));
    let (region_mib, used_mb) = if zones.stage.quick { (256, 10) } else { (4096, 200) };
    let region_mib = selection.region.unwrap_or(region_mib).into();
    let used_mb = selection.used.unwrap_or(used_mb).into();
    let mut theirs = BTreeMap::new();
    if subjects.contains(&Subject::Postgres) {
        theirs = postgres(zones, faults, used_mb)?;
    }
    for subject in subjects {
        let kind = match subject {
            Subject::Postgres => continue,
            Subject::Pair => Kind::Pair,
            Subject::Program => Kind::Program,
            Subject::Heap => Kind::Heap,
        };
        let mut service = Service::start(zones, kind, region_mib, used_mb)?;
        let addresses = service.await_health()?.map(|host| service.address(host));
        let writer = Writer::start(service.write(), addresses.to_vec());
        for fault in faults {
            let (cost, has_moved) = trial(zones, &mut service, &writer, *fault)?;
            let takeover = if has_moved { ", takeover" } else { "" };
            let case = format!("{}, {}{takeover}", name(subject), name(fault));
            cost.print(&case);
            rows.extend(cost.rows(&case, *fault, theirs.get(fault)));
        }
    }
    Ok(())
}

/// Also returns whether the region has another owner afterwards.
fn trial(
    zones: &Zones<'_>,
    service: &mut Service<'_>,
    writer: &Writer,
    fault: Fault,
) -> Result<(Cost, bool)> {
    let roles = service.await_health()?;
    let hosts = fault.hosts(roles);
    writer.await_write(zones)?;
    // Otherwise this machine's memory would serve the reads, and the disks would count none.
    for machine in hosts.map(|host| zones.host(host)) {
        machine.evict(&Site::medium(machine))?;
    }
    let before = zones.rig.counters()?;
    let returned = cause(zones, service, fault, hosts[0])?;
    let mut since = None;
    zones.wait_for("the return of a mirror", || {
        service.start_members()?;
        let Some(region) = service.in_sync() else {
            since = None;
            return Ok(None);
        };
        let now = returned.elapsed();
        let Some((time, writes, cost)) = since else {
            since = Some((
                now,
                writer.count(),
                Cost::new(now, hosts, &before, &zones.rig.counters()?),
            ));
            return Ok(None);
        };
        let has_moved = !region.owner.contains(&service.address(roles[0]).to_string());
        Ok((now > time + STAYS_FOR && writer.count() > writes).then_some((cost, has_moved)))
    })
}

/// Causes a fault and ends it. Returns the time of the link's return, or of the server's start.
fn cause(zones: &Zones<'_>, service: &mut Service<'_>, fault: Fault, host: usize) -> Result<Instant> {
    let machine = zones.host(host);
    if let Some(time) = fault.blip() {
        machine.blip(time)?;
        return Ok(Instant::now());
    }
    match fault {
        Fault::KilledHost => machine.kill()?,
        _ => service.site.borrow_mut().stop(machine)?,
    }
    let new_medium = (fault == Fault::BlankDisk).then_some("--new-medium");
    if new_medium.is_some() {
        std::fs::remove_file(Site::medium(machine))?;
    }
    sleep(DOWN_FOR);
    machine.set_cut(false)?;
    let started = Instant::now();
    service.site.borrow_mut().serve(machine, new_medium.as_slice())?;
    Ok(started)
}

/// A synchronous standby is back when a new commit succeeds, since it then has all earlier ones.
fn postgres(zones: &Zones<'_>, faults: &[Fault], used_mb: usize) -> Result<BTreeMap<Fault, Cost>> {
    let replicated = Replicated::start(zones, used_mb)?;
    let address = replicated.primary.database.address;
    let (writer, mut costs) = (Writer::start(Request::Insert, vec![address]), BTreeMap::new());
    for (fault, time) in faults.iter().filter_map(|fault| Some((fault, fault.blip()?))) {
        writer.await_write(zones)?;
        let (hosts, before) = (fault.hosts([0, 1]), zones.rig.counters()?);
        let took = Request::Insert.gap(&zones.stage, address, || Ok(zones.host(hosts[0]).blip(time)?))?;
        let cost = Cost::new(took - time, hosts, &before, &zones.rig.counters()?);
        cost.print(&format!("postgres, {}", name(fault)));
        costs.insert(*fault, cost);
    }
    Ok(costs)
}

pub(super) fn or_all<T: ValueEnum>(chosen: &[T]) -> &[T] {
    if chosen.is_empty() {
        T::value_variants()
    } else {
        chosen
    }
}
