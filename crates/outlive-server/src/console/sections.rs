//! What one viewer gets of a sample, as the sections that `page/state.d.ts` describes.
//!
//! The status is narrowed to what the viewer may see before anything is derived from it. So advice,
//! counts and plots cannot reveal other regions.

use std::collections::{HashMap, HashSet};

use outlive::status::{MemberView, PairView, RegionView, StatusView, TakeoverView, UnitView};
use outlive_manager::{TakeoverRecord, Visible};
use outlive_proto::v1::TakeoverCause;
use serde_json::{Value, json};

use super::history::History;
use super::sampler::Sample;
use super::selection::Selection;
use super::unix_ms;
use crate::health::pairs::Service;
use crate::health::{Health, Kind, Problem, Severity, managers, mirrors, pairs, transports, units, views};
use crate::locks::lock;

/// Named parts of the page's state. A browser replaces those that it gets, and keeps the others.
pub(super) fn of(sample: &Sample, visible: &Visible, selection: &Selection) -> Vec<(&'static str, Value)> {
    let (history, rows) = (lock(&sample.history), selection.rows);
    let mut status = narrowed(sample.status.clone(), visible);
    // A search hides no problem.
    let mut health = Health::of(&status);
    if health.problems.iter().all(|problem| problem.kind != Kind::NoUnit) {
        // A viewer who sees no units learns this from any call, too.
        health.problems.splice(..0, units::outage(&sample.status.units));
    }
    let unplotted = status
        .regions
        .iter()
        .filter(|region| history.is_unplotted(region.id));
    let summary = json!({
        "ok": health.is_ok(),
        "all_clear": health.all_clear,
        "notes": health.notes,
        "unlisted": status.region_count.saturating_sub(status.regions.len() as u64),
        "unplotted": unplotted.count(),
    });

    let of_pairs = pairs::problems(&status);
    status.regions.retain(|region| selection.includes(&region.name));
    status.pairs.retain(|pair| selection.includes(&pair.name));
    let names: HashMap<_, _> = status
        .regions
        .iter()
        .map(|region| (region.id, &region.name))
        .collect();
    let takeovers = sample
        .takeovers
        .iter()
        .filter_map(|record| Some((record, *names.get(&record.region)?)));
    let takeovers: Vec<_> = takeovers.collect();
    vec![
        ("summary", summary),
        ("problems", list(&health.problems, rows, problem)),
        ("units", status.units.iter().map(unit).collect()),
        ("managers", json!(managers::list(&status))),
        (
            "pairs",
            list(&status.pairs, rows, |it| pair(it, &status, &of_pairs)),
        ),
        ("regions", list(&status.regions, rows, |it| region(it, &history))),
        (
            "takeovers",
            list(&takeovers, rows, |(record, name)| takeover(record, name)),
        ),
        ("plots", json!(history.plots(&status.regions, selection.span))),
    ]
}

fn narrowed(mut status: StatusView, visible: &Visible) -> StatusView {
    if let Visible::Regions(ids) = visible {
        let is_complete = status.region_count == status.regions.len() as u64;
        status.units.clear();
        status.certificates.clear();
        status.site_purpose = outlive::status::PurposeView::default();
        (status.etcd, status.managers) = (None, None);
        status.regions.retain(|region| ids.contains(&region.id));
        status.region_count = if is_complete {
            status.regions.len()
        } else {
            ids.len()
        } as u64;
        let names: HashSet<_> = status.regions.iter().map(|region| &region.name).collect();
        status.archives.retain(|archive| names.contains(&archive.region));
        status.pairs.retain(|pair| names.contains(&pair.name));
    }
    status
}

fn list<T>(all: &[T], rows: usize, row: impl Fn(&T) -> Value) -> Value {
    json!({"count": all.len(), "rows": all.iter().take(rows).map(row).collect::<Value>()})
}

fn problem(problem: &Problem) -> Value {
    json!({
        "label": problem.kind.label(),
        "urgent": problem.severity() == Severity::Critical,
        "text": problem.text,
        "remedies": problem.remedies,
        "retires": problem.kind.command_retires(),
    })
}

fn worst<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Option<Value> {
    problems.into_iter().min_by_key(|it| it.severity()).map(problem)
}

fn unit(unit: &UnitView) -> Value {
    let problems = units::of_unit(unit);
    json!({
        "id": hex::encode(&unit.id),
        "host": unit.host,
        "address": if unit.address.is_empty() { &unit.data_address } else { &unit.address },
        "media": unit.media,
        "media_bytes": unit.media_bytes,
        "free_bytes": unit.free_bytes,
        "growable_bytes": unit.growable_bytes.unwrap_or(0),
        "level": unit.strongest.to_string(),
        "connections": unit.connections,
        "witness": unit.witness,
        "draining": unit.draining,
        "build": unit.build,
        "problem": worst(&problems),
    })
}

/// `problems` are those of all pairs.
fn pair(pair: &PairView, status: &StatusView, problems: &[Problem]) -> Value {
    let member = |member: &MemberView| {
        json!({
            "id": hex::encode(&member.id),
            "address": member.address,
            "role": member.state.to_string(),
            "why": member.why,
            "last_served": views::last_served(member),
            "transport": transports::summary(member),
            "fallbacks": transports::fallbacks(member, pair, &status.units),
            "process_id": member.process_id,
            "host": views::host_of(member),
            "kind": member.kind,
            "build": member.build,
        })
    };
    let region = status.regions.iter().find(|region| region.name == pair.name);
    let first = views::members(pair).next();
    let fill = |used: u64, of: u64| (of > 0).then(|| json!({"used_bytes": used, "max_bytes": of}));
    json!({
        "name": pair.name,
        "members": views::members(pair).map(member).collect::<Value>(),
        "lag_sets": views::lag(pair),
        "protections": views::protections(pair),
        "state": first.and_then(|it| fill(it.state_bytes, it.max_state_bytes)),
        "journal": first.and_then(|it| fill(it.journal_used_bytes, it.journal_capacity_bytes)),
        "service": match Service::of(pair, region) {
            Service::Served => "served",
            _ if pair.is_stopped => "stopped",
            _ => "unserved",
        },
        "problem": worst(problems.iter().filter(|it| it.subjects.contains(&pair.name))),
    })
}

fn region(region: &RegionView, history: &History) -> Value {
    let progress = history.progress(region.id);
    json!({
        "name": region.name,
        "kind": region.kind.to_string(),
        "size": region.size,
        "owner": views::owner(region),
        "generation": region.generation,
        "copies": (region.copies > 1 || region.single_copy.is_some()).then(|| mirrors::text(region)),
        "last_commit": progress.and_then(|it| it.last_commit),
        "commits_per_s": progress.map(|it| it.commits_per_s),
    })
}

fn takeover(record: &TakeoverRecord, region: &str) -> Value {
    json!({
        "region": region,
        "generation": record.generation,
        "unix_ms": unix_ms(record.heard),
        "owner": record.owner,
        "fenced_owner": record.fenced_owner,
        "cause": match record.cause {
            _ if record.ends_outage => "outage",
            TakeoverCause::Unspecified => "unknown",
            TakeoverCause::Lost => "lost",
            TakeoverCause::Silent => "silent",
            TakeoverCause::Closed => "closed",
            TakeoverCause::Asked => "asked",
        },
        "steps": record.steps.clone().map(TakeoverView::from),
    })
}
