//! The status of this member: `INFO` and `ROLE`.

use outlive_pair::{Request, Role, RoleView};
use redis_protocol::resp2::{decode::decode, types::OwnedFrame};

use super::Shared;
use super::answer::Answer;
use super::peer::{Face, Peer};
use super::role::{is_primary, primary_address};
use super::{sentinel, usage};
use crate::commands::{Args, DATABASES, address};
use crate::error::CommandError;
use crate::reply::Reply;
use crate::request;

/// The Redis version whose replies and error texts this server uses. Client libraries use it to
/// decide which features are available.
pub(crate) const REDIS_VERSION: &str = "7.0.15";

/// The sections of `INFO` in their order, and those of a sentinel.
const SENTINEL_SECTIONS: &[&str] = &["server", "clients", "outlive", "sentinel"];
const SECTIONS: &[&str] = &[
    "server",
    "clients",
    "memory",
    "persistence",
    "stats",
    "replication",
    "commandstats",
    "errorstats",
    "cluster",
    "outlive",
    "keyspace",
];

pub(super) fn info(_: &Shared, _: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    Ok(Answer::Info(
        args.iter()
            .map(|section| String::from_utf8_lossy(section).to_ascii_lowercase())
            .collect(),
    ))
}

/// The reply to `INFO` with these sections, or with the default ones if none is named.
pub(super) async fn reply(shared: &Shared, face: Face, sections: &[String]) -> Reply {
    let has = |name: &str| sections.iter().any(|asked| asked == name);
    let is_asked = |name: &str| {
        let by_default = name != "commandstats" && (sections.is_empty() || has("default"));
        by_default || has(name) || has("all") || has("everything")
    };
    let line = |(name, value)| format!("{name}:{value}\r\n");
    let mut text = String::new();
    let known = match face {
        Face::Member => SECTIONS,
        Face::Sentinel => SENTINEL_SECTIONS,
    };
    for section in known.iter().filter(|name| is_asked(name)) {
        if !text.is_empty() {
            text += "\r\n";
        }
        let (first, rest) = section.split_at(1);
        text += &format!("# {}{rest}\r\n", first.to_ascii_uppercase());
        match *section {
            "commandstats" => text.extend(usage::commands(&shared.stats)),
            "errorstats" => text.extend(usage::errors(&shared.stats)),
            "keyspace" => text.extend(keyspace(shared).await),
            _ => text.extend(fields(shared, face, section).await.into_iter().map(line)),
        }
    }
    Reply::bulk(text)
}

/// The reply to `ROLE` in Redis's terms: `master`, or `slave` with the primary's address.
pub(super) fn role(view: &RoleView) -> Reply {
    if is_primary(view) {
        return Reply::Array(vec![Reply::bulk("master"), Reply::Int(0), Reply::Array(vec![])]);
    }
    let (host, port) = primary_address(view).unwrap_or_default();
    let link = if view.role == Role::Backup {
        "connected"
    } else {
        "connect"
    };
    let port = Reply::Int(port.parse().unwrap_or(0));
    Reply::Array(vec![
        Reply::bulk("slave"),
        Reply::bulk(host),
        port,
        Reply::bulk(link),
        Reply::Int(0),
    ])
}

/// The status of this member, for `INFO` and `OUTLIVE STATUS`.
pub(super) fn status(shared: &Shared) -> Vec<(&'static str, String)> {
    let (view, metrics) = (shared.role(), shared.member.metrics());
    let further_reads = shared.further_reads.get();
    let mut fields = vec![
        ("pair", shared.pair.clone()),
        ("role", view.role.to_string()),
        ("primary", view.primary.unwrap_or_default()),
        ("generation", view.generation.to_string()),
        ("sequence", metrics.sequence.to_string()),
        ("requests", (metrics.requests + further_reads).to_string()),
        ("reads", (metrics.reads + further_reads).to_string()),
        ("batches", metrics.batches.to_string()),
        ("applied", metrics.applied.to_string()),
        ("snapshots", metrics.snapshots.to_string()),
        ("takeovers", metrics.takeovers.to_string()),
        ("journal_used_bytes", metrics.journal_used_bytes.to_string()),
        (
            "journal_capacity_bytes",
            metrics.journal_capacity_bytes.to_string(),
        ),
        ("state_bytes", metrics.state_bytes.to_string()),
        ("max_state_bytes", metrics.max_state_bytes.to_string()),
        (
            "leased_reads",
            u8::from(shared.member.has_leased_reads()).to_string(),
        ),
    ];
    if let Some(missing) = shared.member.missing() {
        fields.push(("missing", missing));
    }
    if let Some(takeover) = view.last_takeover {
        fields.push(("last_takeover_us", takeover.total.as_micros().to_string()));
        fields.push(("last_takeover_unread_sets", takeover.unread_sets.to_string()));
    }
    fields
}

async fn fields(shared: &Shared, face: Face, section: &str) -> Vec<(&'static str, String)> {
    let mode = match face {
        Face::Member => "standalone",
        Face::Sentinel => "sentinel",
    };
    let uptime_s = shared.started.elapsed().as_secs();
    match section {
        "server" => vec![
            ("redis_version", REDIS_VERSION.into()),
            ("redis_mode", mode.into()),
            ("outlive_version", env!("CARGO_PKG_VERSION").into()),
            ("arch_bits", usize::BITS.to_string()),
            ("process_id", std::process::id().to_string()),
            ("run_id", sentinel::id(&shared.advertise)),
            ("tcp_port", shared.port.to_string()),
            ("uptime_in_seconds", uptime_s.to_string()),
            ("uptime_in_days", (uptime_s / 86_400).to_string()),
        ],
        "clients" => vec![
            ("connected_clients", shared.clients.len().to_string()),
            ("blocked_clients", shared.local.waiters.len().to_string()),
            ("proxy_sessions", shared.stats.proxy_sessions.get().to_string()),
            ("maxclients", shared.max_clients.to_string()),
        ],
        "memory" => usage::memory(shared),
        // No member answers `LOADING`. One that is not ready reports that it is not primary.
        "persistence" => vec![("loading", "0".into())],
        "stats" => usage::counters(shared),
        "replication" => replication(&shared.role()),
        "cluster" => vec![("cluster_enabled", "0".into())],
        "outlive" => own(shared),
        _ => watched_pair(shared, face).await,
    }
}

/// As [`status`], without a name that Redis uses for something else.
fn own(shared: &Shared) -> Vec<(&'static str, String)> {
    let mut fields = status(shared);
    for (name, _) in &mut fields {
        if *name == "role" {
            *name = "member_role";
        }
    }
    fields
}

/// The pair as a sentinel sees it.
async fn watched_pair(shared: &Shared, face: Face) -> Vec<(&'static str, String)> {
    let view = shared.role();
    let Some((host, port)) = primary_address(&view) else {
        return vec![("sentinel_masters", "0".into())];
    };
    let sentinels = shared.others.sentinels(face).await.len() + 1;
    let pair = &shared.pair;
    vec![
        ("sentinel_masters", "1".into()),
        (
            "master0",
            format!("name={pair},status=ok,address={host}:{port},slaves=0,sentinels={sentinels}"),
        ),
    ]
}

fn replication(view: &RoleView) -> Vec<(&'static str, String)> {
    if is_primary(view) {
        return vec![("role", "master".into()), ("connected_slaves", "0".into())];
    }
    let (host, port) = primary_address(view).unwrap_or_default();
    let link = if view.role == Role::Backup { "up" } else { "down" };
    vec![
        ("role", "slave".into()),
        ("master_host", host),
        ("master_port", port),
        ("master_link_status", link.into()),
        ("slave_read_only", "1".into()),
    ]
}

/// The keyspace section: a line for each database that has keys. It is empty if this member is not
/// primary.
async fn keyspace(shared: &Shared) -> Vec<String> {
    // All databases are asked together, so that they share one confirmation by the unit.
    let mut replies = Vec::new();
    for database in 0..DATABASES {
        let mut words = address(database, None);
        words.push("outlive.counts".into());
        let request = Request::plain(request::encode(&words));
        match shared.member.send(request).await {
            Ok(reply) => replies.push((database, reply)),
            Err(_) => return Vec::new(),
        }
    }
    let mut lines = Vec::new();
    for (database, reply) in replies {
        if let Ok(reply) = reply.await
            && let Ok(Some((OwnedFrame::Array(counts), _))) = decode(&reply)
            && let [
                OwnedFrame::Integer(keys @ 1..),
                OwnedFrame::Integer(expires),
                OwnedFrame::Integer(ttl_ms),
            ] = counts[..]
        {
            lines.push(format!(
                "db{database}:keys={keys},expires={expires},avg_ttl={ttl_ms}\r\n"
            ));
        }
    }
    lines
}
