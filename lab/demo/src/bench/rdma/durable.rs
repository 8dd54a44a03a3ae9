//! Commits and saves by RDMA that the unit's processor makes persistent, as it does on a file.

use std::net::IpAddr;

use outlive::connecting::Rdma;
use outlive::{Bytes, Context, Level, OpenOptions, RegionSpec, Session};
use outlive_fabric::verbs::FileBaseline;
use outlive_harness::{Row, Unit};
use outlive_layout::set::SET_HEADER_BYTES;

use super::primary_by_rdma;
use super::raw_verbs::failed;
use crate::Failure;
use crate::bench::commit::{PAYLOADS_BYTES, commits_of, time_each};
use crate::bench::race::{Baseline, Case, rate_of};
use crate::bench::rig::{self, Rig, write_first_lap};
use outlive_server::text::size;

const RAW: &str = "raw verbs, pwrite and fdatasync";
const TCP: &str = "Outlive over TCP";

/// Raw verbs need the unit's disk, so they take part only if that runs here, at `address`.
pub(super) fn measure(
    rig: &Rig<'_>,
    unit: &rig::Unit,
    address: Option<IpAddr>,
    (spec, state): (&RegionSpec, &Bytes),
    rows: &mut Vec<Row>,
) -> Result<(), Failure> {
    let raw =
        address.map(|address| FileBaseline::new(address, tempfile::tempfile_in(rig.folder())?, state.len()));
    let mut raw = raw.transpose().map_err(failed)?;
    let session = Session::connect(
        &Context::load(&unit.context)?
            .with_rdma(Rdma::Off)
            .with_shared_memory(false),
    )?;
    let regions = [unit.region(spec)?, unit.region(spec)?];
    let probe = session.primary(regions[1].name(), &OpenOptions::default())?;
    let strongest = probe.level();
    probe.close()?;
    if strongest != Level::Persistent {
        rig.tell("rdma, persistent: left out, the folder is not on a disk (--folder)");
        return Ok(());
    }
    let ours = primary_by_rdma(rig, &unit.session, &regions[0], strongest)?;
    let over_tcp = regions[1].primary_in(&session, strongest)?;
    write_first_lap(&ours)?;
    write_first_lap(&over_tcp)?;
    let case = |what: &str, len: usize, unit| Case {
        group: "rdma",
        name: format!("{what} of {}, flushed by the unit", size(len as u64)),
        unit,
    };
    let (rounds, commits) = rig.effort.pick((30, 200), (10, 100), (1, 3));
    for len in PAYLOADS_BYTES {
        let payload = &state[..len];
        let raw = raw.as_mut().map(|raw| Baseline {
            name: RAW,
            target: None,
            round: Box::new(move |samples| {
                time_each(commits, samples, || {
                    raw.write(SET_HEADER_BYTES + len).map_err(failed)
                })
            }),
        });
        let tcp = Baseline {
            name: TCP,
            target: None,
            round: commits_of(&over_tcp, payload, commits),
        };
        let (ours, baselines) = (
            commits_of(&ours, payload, commits),
            raw.into_iter().chain([tcp]).collect(),
        );
        rows.extend(case("commit", len, Unit::Microseconds).race(rig, rounds, ours, baselines)?);
    }
    let (len, rounds) = (state.len(), rig.effort.pick(20, 8, 1));
    let raw = raw
        .as_mut()
        .map(|raw| Baseline::of_rate(RAW, None, len, move || raw.write(len).map_err(failed)));
    let tcp = Baseline::of_rate(TCP, None, len, || Ok(over_tcp.save(state.clone())?.wait()?));
    let saves = rate_of(len, || Ok(ours.save(state.clone())?.wait()?));
    rows.extend(case("save", len, Unit::BytesPerSecond).race(
        rig,
        rounds,
        saves,
        raw.into_iter().chain([tcp]).collect(),
    )?);
    ours.close()?;
    Ok(over_tcp.close()?)
}
