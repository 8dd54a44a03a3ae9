//! A commit and a save by RDMA, against raw verbs that write to a unit, too.
//!
//! Both sides wait for RDMA, so no figure here comes from a fallback to TCP. No case has a
//! target, because none was measured on a real adapter.

mod durable;
mod raw_verbs;

use std::net::IpAddr;
use std::time::{Duration, Instant};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use outlive::connecting::Rdma;
use outlive::{Bytes, Level, OpenOptions, Primary, RegionSpec, Session};
use outlive_fabric::verbs;
use outlive_harness::{Row, Unit};
use outlive_layout::set::SET_HEADER_BYTES;

use self::raw_verbs::RawVerbs;
use super::commit::{PAYLOADS_BYTES, commits_of, time_each};
use super::race::{Baseline, Case, rate_of};
use super::rig::{Region, Rig, in_memory, on_file, write_first_lap};
use crate::Failure;
use outlive_server::text::size;

/// Holds a round of commits. It is small, because the unit pins all its memory.
const JOURNAL_BYTES: u64 = 8 << 20;
/// Bound on the time that a unit takes to load a region into pinned memory, and how often to look.
const LOADING: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    if rig.rdma == Rdma::Off {
        rig.tell("rdma: left out, it is switched off (--rdma off)");
        return Ok(());
    }
    let adapters = verbs::adapters().map_err(|error| Failure::from_error(&error))?;
    let state = Bytes::from(vec![1; rig.effort.pick(64 << 20, 16 << 20, 2 << 20)]);
    let state_bytes = state.len() as u64;
    let region_bytes = 2 * state_bytes + JOURNAL_BYTES;
    let spec = RegionSpec::checkpoint(region_bytes)
        .max_snapshot(state_bytes)
        .copies(1);
    let mut address = None;
    let mut unit = rig.unit_by_rdma(in_memory, 2 * region_bytes, || {
        Ok(*address.insert(adapter_address(rig)?))
    })?;
    let unit_flushes = without_the_unit(rig, &unit, &spec, &state, rows)?;
    if let Some(address) = address {
        let name = verbs::adapter_at(address);
        if adapters
            .iter()
            .any(|it| it.is_iwarp && Some(&it.name) == name.as_ref())
        {
            rig.tell("rdma, persistent: left out, iWARP cannot reach a file");
            return Ok(());
        }
        drop(unit);
        unit = rig.unit_by_rdma(on_file, 2 * region_bytes, || Ok(address))?;
    } else if !unit_flushes {
        return Ok(());
    }
    durable::measure(rig, &unit, address, (&spec, &state), rows)
}

/// Measures the levels that raw verbs reach by themselves. Returns whether the unit has another.
fn without_the_unit(
    rig: &Rig<'_>,
    unit: &super::rig::Unit,
    spec: &RegionSpec,
    state: &Bytes,
    rows: &mut Vec<Row>,
) -> Result<bool, Failure> {
    let ours = unit.region(spec)?;
    let theirs = unit.region(&RegionSpec::raw(2 * state.len() as u64))?;
    let host_of = |name| {
        unit.session
            .describe(name)
            .map(|it| it.single_copy.map(|copy| copy.host))
    };
    if let (Some(ours), Some(theirs)) = (host_of(ours.name())?, host_of(theirs.name())?) {
        rig.tell(&format!(
            "rdma: Outlive writes to {ours}, and raw verbs to {theirs}"
        ));
    }
    let raw = RawVerbs::open(&unit.context, theirs.name(), state.len())?;
    let probe = unit.session.primary(ours.name(), &OpenOptions::default())?;
    let mut levels = vec![Level::Placed];
    let persists = probe.level() == Level::Persistent;
    if persists && raw.can_persist() {
        levels.push(Level::Persistent);
    }
    probe.close()?;
    for level in levels {
        let primary = primary_by_rdma(rig, &unit.session, &ours, level)?;
        write_first_lap(&primary)?;
        for payload_bytes in PAYLOADS_BYTES {
            rows.extend(commit(rig, &primary, &raw, &state[..payload_bytes])?);
        }
        rows.extend(save(rig, &primary, &raw, state, "")?);
        let _registered = verbs::Registered::new(state);
        rows.extend(save(rig, &primary, &raw, state, ", kept registered")?);
        primary.close()?;
    }
    Ok(persists && !raw.can_persist())
}

/// Opens the region, and waits until the connection has moved to RDMA.
fn primary_by_rdma(
    rig: &Rig<'_>,
    session: &Session,
    region: &Region<'_>,
    level: Level,
) -> Result<Primary, Failure> {
    let (primary, began) = (region.primary(level)?, Instant::now());
    while !session.uses_rdma(region.name()) {
        if began.elapsed() >= LOADING {
            return Err(Failure::new(
                "the unit has not pinned the region in time (see `outlive status`)",
            ));
        }
        rig.interrupt.check()?;
        primary.save(Vec::new())?.wait()?;
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(primary)
}

fn commit(rig: &Rig<'_>, primary: &Primary, raw: &RawVerbs, payload: &[u8]) -> Result<Vec<Row>, Failure> {
    let (rounds, commits) = rig.effort.pick((100, 1000), (30, 300), (1, 3));
    let (level, set_bytes) = (primary.level(), SET_HEADER_BYTES + payload.len());
    let case = Case {
        group: "rdma",
        name: format!("commit of {}, {level}", size(payload.len() as u64)),
        unit: Unit::Microseconds,
    };
    let baseline = Baseline {
        name: "raw verbs",
        target: None,
        round: Box::new(|samples| time_each(commits, samples, || raw.write(set_bytes, level))),
    };
    case.race(rig, rounds, commits_of(primary, payload, commits), vec![baseline])
}

fn save(
    rig: &Rig<'_>,
    primary: &Primary,
    raw: &RawVerbs,
    state: &Bytes,
    remark: &str,
) -> Result<Vec<Row>, Failure> {
    let (level, len) = (primary.level(), state.len());
    let case = Case {
        group: "rdma",
        name: format!("save of {}, {level}{remark}", size(len as u64)),
        unit: Unit::BytesPerSecond,
    };
    let baselines = vec![
        Baseline::of_rate("raw verbs", None, len, || raw.write(len, level)),
        Baseline::of_rate("raw verbs, read back and summed", None, len, || {
            raw.write_verified(len, level)
        }),
    ];
    let ours = rate_of(len, || Ok(primary.save(state.clone())?.wait()?));
    case.race(rig, rig.effort.pick(20, 8, 1), ours, baselines)
}

/// The first address of this host that belongs to an adapter with a link.
fn adapter_address(rig: &Rig<'_>) -> Result<IpAddr, Failure> {
    let interfaces = getifaddrs().map_err(|error| Failure::from_error(&error))?;
    let running = interfaces.filter(|it| it.flags.contains(InterfaceFlags::IFF_RUNNING));
    let addresses = running.filter_map(|it| it.address).filter_map(|address| {
        let v6 = address
            .as_sockaddr_in6()
            .map(|it| it.ip())
            .filter(|it| !it.is_unicast_link_local());
        address
            .as_sockaddr_in()
            .map(|it| IpAddr::V4(it.ip()))
            .or(v6.map(IpAddr::V6))
    });
    for address in addresses.filter(|it| !it.is_loopback()) {
        if let Some(name) = verbs::adapter_at(address) {
            rig.tell(&format!(
                "rdma: both ends use the adapter {name} at {address}; --context measures across the network"
            ));
            return Ok(address);
        }
    }
    Err(Failure::new(
        "no RDMA adapter of this host has a link and an IP address (see `rdma link`)",
    ))
}
