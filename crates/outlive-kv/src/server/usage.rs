//! The sections of `INFO` about memory and work.

use super::Shared;
use crate::channels::Kind;
use crate::stats::Stats;

pub(super) fn memory(shared: &Shared) -> Vec<(&'static str, String)> {
    let (stats, scripts) = (&shared.stats, &shared.local.scripts);
    let reading = crate::memory::measure();
    let sizes = [
        ("used_memory", "used_memory_human", Some(stats.used_bytes.get())),
        ("used_memory_rss", "used_memory_rss_human", resident_bytes()),
        (
            "used_memory_lua",
            "used_memory_lua_human",
            Some(scripts.heap_bytes() as u64),
        ),
        (
            "used_memory_peak",
            "used_memory_peak_human",
            Some(stats.peak_bytes.get()),
        ),
        (
            "maxmemory",
            "maxmemory_human",
            Some(shared.member.metrics().max_state_bytes),
        ),
        ("memory_limit", "memory_limit_human", Some(reading.limit.bytes)),
        (
            "memory_room",
            "memory_room_human",
            Some(reading.room_for(stats.data())),
        ),
    ];
    let known = sizes
        .into_iter()
        .filter_map(|(exact, rounded, bytes)| Some([(exact, bytes?.to_string()), (rounded, human(bytes?))]));
    known
        .flatten()
        .chain([
            ("maxmemory_policy", "noeviction".into()),
            ("number_of_cached_scripts", scripts.count().to_string()),
        ])
        .collect()
}

pub(super) fn counters(shared: &Shared) -> Vec<(&'static str, String)> {
    let (stats, channels) = (&shared.stats, &shared.local.channels);
    let commands = stats.commands().iter().map(|calls| calls.count as u64).sum();
    let counters = [
        ("total_connections_received", stats.connections.get()),
        ("total_commands_processed", commands),
        ("total_net_input_bytes", stats.input_bytes.get()),
        ("total_net_output_bytes", stats.output_bytes.get()),
        ("rejected_connections", stats.rejected_connections.get()),
        ("expired_keys", stats.expired_keys.get()),
        ("evicted_keys", 0),
        ("keyspace_hits", stats.hits.get()),
        ("keyspace_misses", stats.misses.get()),
        ("pubsub_channels", channels.count(Kind::Channel) as u64),
        ("pubsub_patterns", channels.count(Kind::Pattern) as u64),
        ("pubsubshard_channels", channels.count(Kind::Shard) as u64),
        ("total_error_replies", stats.errors().values().sum()),
    ];
    counters.map(|(name, count)| (name, count.to_string())).into()
}

/// A line for each command.
pub(super) fn commands(stats: &Stats) -> impl Iterator<Item = String> {
    stats.commands().into_iter().map(|calls| {
        let (name, count, usec) = (calls.name, calls.count, calls.time.as_micros());
        let mean = calls.time.as_secs_f64() * 1e6 / count.max(1) as f64;
        let errors = format!("rejected_calls={},failed_calls={}", calls.rejected, calls.failed);
        format!("cmdstat_{name}:calls={count},usec={usec},usec_per_call={mean:.2},{errors}\r\n")
    })
}

/// A line for each code of an error.
pub(super) fn errors(stats: &Stats) -> Vec<String> {
    let line = |(code, count)| format!("errorstat_{code}:count={count}\r\n");
    stats.errors().clone().into_iter().map(line).collect()
}

/// Without shared memory, because a member maps the region of a unit on the same host. `None` on a
/// system without `/proc`.
fn resident_bytes() -> Option<u64> {
    let status: outlive_procfs::Status = outlive_procfs::read("self", "status").ok()?;
    Some(status.rssanon? << 10)
}

/// As Redis rounds a size: `1.50M`.
fn human(bytes: u64) -> String {
    match bytes.checked_ilog(1024).unwrap_or(0) as usize {
        power @ 1..=5 => format!(
            "{:.2}{}",
            bytes as f64 / (1_u64 << (10 * power)) as f64,
            &"BKMGTP"[power..=power]
        ),
        _ => format!("{bytes}B"),
    }
}
