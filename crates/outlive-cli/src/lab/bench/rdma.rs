//! A commit and a save by RDMA, against raw verbs that write to a unit, too.
//!
//! Both sides require RDMA, so no figure here can come from a fallback to TCP. No case has a
//! target, because none was measured on a real adapter.

mod raw_verbs;

use std::net::IpAddr;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use outlive::{Bytes, Level, OpenOptions, Primary, Rdma, RegionSpec};
use outlive_fabric::verbs;
use outlive_harness::{Row, Unit};
use outlive_layout::set::SET_HEADER_BYTES;

use self::raw_verbs::RawVerbs;
use super::commit::{PAYLOADS_BYTES, commits_of, time_each};
use super::race::{Baseline, Case, rate_of};
use super::rig::{Rig, write_first_lap};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::size;

/// Holds a round of commits. It is small, because the unit pins all its memory.
const JOURNAL_BYTES: u64 = 8 << 20;

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    if rig.rdma == Rdma::Off {
        rig.tell("rdma: left out, it is switched off (--rdma off)");
        return Ok(());
    }
    verbs::adapters().map_err(|error| Failure::from_error(Exit::Failure, &error))?;
    let state = Bytes::from(vec![1; rig.effort.pick(64 << 20, 16 << 20, 2 << 20)]);
    let state_bytes = state.len() as u64;
    let region_bytes = 2 * state_bytes + JOURNAL_BYTES;
    let unit = rig.unit_by_rdma(2 * region_bytes, || adapter_address(rig))?;
    let ours = unit.region(
        &RegionSpec::checkpoint(region_bytes)
            .max_snapshot(state_bytes)
            .copies(1),
    )?;
    let theirs = unit.region(&RegionSpec::raw(2 * state_bytes))?;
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
    match probe.level() {
        Level::Placed => {}
        Level::Persistent if raw.can_persist() => levels.push(Level::Persistent),
        Level::Persistent => {
            rig.tell("rdma, persistent: left out, these adapters cannot persist without the unit")
        }
    }
    probe.close()?;
    for level in levels {
        let primary = ours.primary(level)?;
        write_first_lap(&primary)?;
        for payload_bytes in PAYLOADS_BYTES {
            rows.extend(commit(rig, &primary, &raw, &state[..payload_bytes])?);
        }
        rows.extend(save(rig, &primary, &raw, &state, "")?);
        let _registered = verbs::Registered::new(&state);
        rows.extend(save(rig, &primary, &raw, &state, ", kept registered")?);
        primary.close()?;
    }
    Ok(())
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
    let interfaces = getifaddrs().map_err(|error| Failure::from_error(Exit::Failure, &error))?;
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
        Exit::Failure,
        "no RDMA adapter of this host has a link and an IP address (see `rdma link`)",
    ))
}
