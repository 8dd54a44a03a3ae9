//! The metrics of units, regions, copies, members and pairs: their names, their help, and where the
//! library's views have their values. Names and kinds are released.

use std::time::Duration;

use outlive::Level;
use outlive::status::{MemberState, MemberView, PairView, RegionView, UnitView};
use prometheus_client::metrics::MetricType;

use super::copies::CopyState;
use crate::health::mirrors::Mirrored;
use crate::health::views::members;

/// A metric that every `T` may have.
pub(super) struct Metric<T> {
    pub(super) kind: MetricType,
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// `None`: this `T` does not have it.
    pub(super) value: fn(&T) -> Option<u64>,
}

const fn gauge<T>(name: &'static str, help: &'static str, value: fn(&T) -> Option<u64>) -> Metric<T> {
    Metric {
        kind: MetricType::Gauge,
        name,
        help,
        value,
    }
}

const fn counter<T>(name: &'static str, help: &'static str, value: fn(&T) -> Option<u64>) -> Metric<T> {
    Metric {
        kind: MetricType::Counter,
        ..gauge(name, help, value)
    }
}

/// Also reported, with 0, when the unit no longer answers because its medium failed.
#[rustfmt::skip]
pub(super) const UNIT_HEALTHY: Metric<UnitView> =
    gauge("unit_healthy", "0 once the medium failed",
        |unit| Some(u64::from(unit.poisoned.is_empty())));

#[rustfmt::skip]
pub(super) const OF_UNITS: &[Metric<UnitView>] = &[
    gauge("unit_incarnation", "The unit's incarnation", |unit| Some(unit.incarnation)),
    gauge("unit_media_bytes", "Size of the medium", |unit| Some(unit.media_bytes)),
    gauge("unit_free_bytes", "Bytes that no region holds", |unit| Some(unit.free_bytes)),
    gauge("unit_growable_bytes", "Bytes by which the medium can grow by itself",
        |unit| Some(unit.growable_bytes.unwrap_or(0))),
    gauge("unit_connections", "Data connections", |unit| Some(u64::from(unit.connections))),
    UNIT_HEALTHY,
    gauge("unit_persistent", "1 where commits survive loss of power",
        |unit| Some(u64::from(unit.strongest == Level::Persistent))),
    counter("unit_written_bytes", "Bytes that clients wrote", |unit| Some(unit.bytes_written)),
    counter("unit_read_bytes", "Bytes that clients read", |unit| Some(unit.bytes_read)),
    counter("unit_writes", "Writes", |unit| Some(unit.writes)),
    counter("unit_reads", "Reads", |unit| Some(unit.reads)),
    counter("unit_persists", "Persist requests", |unit| Some(unit.persists)),
    counter("unit_flushes", "Flushes of the medium, each for all that waited",
        |unit| Some(unit.flushes)),
    counter("unit_refusals", "Operations refused", |unit| Some(unit.refusals)),
    gauge("unit_rdma_budget_bytes", "Memory that the unit may pin in front of its medium",
        |unit| Some(unit.rdma_memory.as_ref()?.budget_bytes)),
    gauge("unit_rdma_pinned_bytes", "Memory that is pinned in front of the medium",
        |unit| Some(unit.rdma_memory.as_ref()?.pinned_bytes)),
    gauge("unit_rdma_refused_regions", "Regions that RDMA clients ask for and that cannot be pinned",
        |unit| Some(unit.rdma_memory.as_ref()?.regions.iter().filter(|it| it.refusal.is_some()).count() as u64)),
    gauge("unit_superblock_damaged", "Copies of the superblock that are not what they should be",
        |unit| Some(unit.superblock.len() as u64)),
    counter("scrub_rounds", "How often everything was verified",
        |unit| Some(unit.scrub.as_ref()?.rounds)),
    counter("scrub_read_bytes", "Bytes read to be verified",
        |unit| Some(unit.scrub.as_ref()?.bytes)),
    gauge("scrub_ended_milliseconds", "When the last round ended, since 1970; 0: none has",
        |unit| Some(unit.scrub.as_ref()?.ended_unix_ms)),
    gauge("scrub_sets", "Sets that verified in the last round",
        |unit| Some(unit.scrub.as_ref()?.sets)),
    gauge("scrub_problems", "Damage found in the last round",
        |unit| Some(unit.scrub.as_ref()?.found)),
    counter("scrub_incomplete_rounds", "Rounds that did not read everything",
        |unit| Some(unit.scrub.as_ref()?.incomplete_rounds)),
    gauge("scrub_incomplete", "Whether the last round did not read everything, or scrubbing has ended",
        |unit| Some(u64::from(unit.scrub.as_ref()?.incomplete.is_some()))),
    gauge("scrub_outrun_regions",
        "Regions of which parts were overwritten in the last round before they could be verified",
        |unit| Some(unit.scrub.as_ref()?.outrun)),
];

#[rustfmt::skip]
pub(super) const OF_REGIONS: &[Metric<RegionView>] = &[
    gauge("region_bytes", "Size of the region", |region| Some(region.size)),
    gauge("region_generation", "Generation of ownership", |region| Some(region.generation)),
    gauge("region_owned", "1 while a primary's write connection is alive",
        |region| Some(u64::from(region.owner_alive))),
    gauge("region_readers", "Read connections", |region| Some(u64::from(region.readers))),
    gauge("region_unmirrored", "1 if the region has one copy, could have two, and one was not asked for",
        |region| Some(u64::from(!region.single_copy.as_ref()?.is_intended))),
];

/// A function, because the values borrow from a status.
#[rustfmt::skip]
pub(super) fn of_mirrored_regions<'a>() -> [Metric<Mirrored<'a>>; 5] {
    [
        gauge("region_copies", "Full copies that the region should have",
            |region| Some(region.copies() as u64)),
        gauge("region_min_copies", "Copies that must be in sync for a commit",
            |region| Some(u64::from(region.region.min_copies))),
        gauge("region_whole_copies", "Reachable mirrors that have everything that was committed",
            |region| Some(region.whole_copies() as u64)),
        gauge("region_members", "Units that hold the region, or vote about its copies",
            |region| Some(region.region.members.len() as u64)),
        gauge("region_voting_members", "Members that are reachable",
            |region| Some(region.votes() as u64)),
    ]
}

#[rustfmt::skip]
pub(super) const OF_COPIES: &[Metric<CopyState>] = &[
    gauge("copy_running", "1 while `outlive copy --follow` keeps the region",
        |copy| Some(u64::from(copy.is_running))),
    gauge("copy_age_milliseconds", "Since `outlive copy --follow` last showed that it keeps the region",
        |copy| copy.age.map(millis)),
];

#[rustfmt::skip]
pub(super) const OF_MEMBERS: &[Metric<MemberView>] = &[
    gauge("member_sequence", "Last sequence that the member committed or applied",
        |member| of_living(member, member.sequence)),
    // A member that stopped deliberately is expected to be silent.
    gauge("member_silent_milliseconds", "Since the manager last heard of the member",
        |member| (member.state != MemberState::Stopped).then(|| millis(member.silent))),
    gauge("member_state_bytes", "State of the member in its last snapshot",
        |member| of_living(member, member.state_bytes)),
    gauge("member_max_state_bytes",
        "What that may have; with more the pair is full, and only reads and deletes",
        |member| of_living(member, member.max_state_bytes)),
    gauge("member_journal_used_bytes", "Bytes used in the pair's journal",
        |member| of_living(member, member.journal_used_bytes)),
    gauge("member_journal_capacity_bytes", "Bytes that the pair's journal holds",
        |member| of_living(member, member.journal_capacity_bytes)),
];

/// For living members that report a protection.
#[rustfmt::skip]
pub(super) const OF_PROGRAMS: &[Metric<MemberView>] = &[
    counter("member_gate_packets", "Packets that passed the output gate since the member took over",
        |member| Some(member.gate.packets)),
    counter("member_gate_held_packets", "Packets that waited at the output gate for a commit",
        |member| Some(member.gate.held)),
];

#[rustfmt::skip]
pub(super) const OF_PAIRS: &[Metric<PairView>] = &[
    gauge("pair_generation", "Raised at each change of the pair's primary",
        |pair| members(pair).map(|member| member.generation).max()),
    gauge("pair_last_takeover_microseconds", "How long the last takeover took",
        |pair| Some(pair.last_takeover.as_ref()?.total_us)),
    gauge("pair_stopped", "1 while the pair is down because an operator has stopped it",
        |pair| Some(pair.is_stopped.into())),
];

fn of_living(member: &MemberView, value: u64) -> Option<u64> {
    member.state.lives().then_some(value)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
