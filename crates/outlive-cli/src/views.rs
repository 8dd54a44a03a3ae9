//! Formats the library's data as JSON and as tables.
//!
//! The library's views of the status serialize themselves. What is composed here has names, units
//! or sums in JSON that the library's types do not have.

use outlive::reading::{Finding, SetInfo};
use outlive::status::{ArchiveView, Connected, PairView, RegionView};
use outlive::{Certificate, Fresh, Receipt, Set};
pub(crate) use outlive_server::health::views::{lag, members, owner, unit_name};
pub(crate) use outlive_server::text::{age_text, duration_text, micros};
use serde_json::{Value, json};

use crate::fetch::Item;
use crate::mirrors;
use crate::output::{size, table};

pub(crate) fn region(region: &RegionView) -> Value {
    json!(region)
}

pub(crate) fn archive(archive: &ArchiveView) -> Value {
    json!({
        "region": archive.region,
        "target": archive.target,
        "host": Some(&archive.host).filter(|host| !host.is_empty()),
        "age_ms": archive.age.map(|age| micros(age) / 1000),
        "max_age_s": archive.max_age.map(|age| age.as_secs()),
        "follows": archive.follows,
        "before_loss_unix_ms": archive.before_loss_unix_ms,
        "failure": Some(&archive.failure).filter(|failure| !failure.is_empty()),
    })
}

/// The regions, with a column for the copies where there can be several.
pub(crate) fn region_table(regions: &[RegionView]) -> String {
    if regions.is_empty() {
        return "no regions".to_owned();
    }
    if regions
        .iter()
        .all(|region| region.members.is_empty() && region.single_copy.is_none())
    {
        return table(HEADINGS, regions.iter().map(region_row));
    }
    let [name, kind, size, generation, readers, owner] = HEADINGS;
    table(
        [name, kind, size, generation, readers, owner, "copies"],
        regions.iter().map(|region| {
            let [name, kind, size, generation, readers, owner] = region_row(region);
            [
                name,
                kind,
                size,
                generation,
                readers,
                owner,
                mirrors::text(region),
            ]
        }),
    )
}

const HEADINGS: [&str; 6] = ["name", "kind", "size", "generation", "readers", "owner"];

fn region_row(region: &RegionView) -> [String; 6] {
    [
        region.name.clone(),
        region.kind.to_string(),
        size(region.size),
        region.generation.to_string(),
        region.readers.to_string(),
        owner(region),
    ]
}

pub(crate) fn connected(connected: &Connected) -> Value {
    json!(connected)
}

pub(crate) fn receipt(receipt: &Receipt) -> Value {
    let mut value = json!({
        "region": receipt.region.to_string(),
        "level": receipt.level.to_string(),
        "method": receipt.method.map(|method| format!("{method:?}")),
        "incarnation": receipt.incarnation,
        "generation": receipt.generation,
        "sequence": receipt.sequence,
        "bytes": receipt.bytes,
        "took_us": micros(receipt.took),
    });
    if receipt.copies > 1 {
        value["copies"] = receipt.copies.into();
    }
    value
}

/// The gaps before the sets that a backup has read, as JSON and as text.
pub(crate) fn missing(fresh: &Fresh) -> Vec<(Value, String)> {
    let mut missing = Vec::new();
    if let Some(gap) = &fresh.overrun {
        missing.push((
            json!({"gap": {"from": gap.from, "to": gap.to}}),
            format!(
                "gap: sets {} to {} were overwritten before they were read",
                gap.from, gap.to
            ),
        ));
    }
    if let Some(lost) = &fresh.diverged {
        missing.push((
            json!({"lost": {"from": lost.from, "to": lost.to}}),
            format!(
                "lost: the unit has lost sets {} to {}, which were read; what the region holds now follows from its beginning",
                lost.from, lost.to
            ),
        ));
    }
    missing
}

/// The warning for an earlier snapshot of a pair that a smaller region does not get.
pub(crate) fn left_out(snapshot: &outlive::reading::SnapshotInfo) -> String {
    format!(
        "the earlier snapshot of {} ({}) does not fit, and is left out; the pair's state is complete without it",
        crate::output::time(snapshot.unix_ms),
        size(snapshot.bytes)
    )
}

/// The warning for a snapshot that a renewed copy does not get.
pub(crate) fn passed(snapshot: &outlive::reading::SnapshotInfo) -> String {
    format!(
        "the earlier snapshot of {} ({}) is left out, because the copy has later commits already; a new copy gets it",
        crate::output::time(snapshot.unix_ms),
        size(snapshot.bytes)
    )
}

/// A set without its payload.
pub(crate) fn set(set: &Set) -> Value {
    item(&set.into())
}

pub(crate) fn item(set: &Item) -> Value {
    json!({
        "kind": set.kind.to_string(),
        "generation": set.generation,
        "sequence": set.sequence,
        "unix_ms": set.unix_ms,
        "bytes": set.bytes,
    })
}

/// A set with its payload: as text if it is valid UTF-8, else in hexadecimal.
pub(crate) fn set_with_payload(of: &Set) -> Value {
    let mut value = set(of);
    match std::str::from_utf8(&of.bytes) {
        Ok(text) => value["text"] = text.into(),
        Err(_) => value["hex"] = hex::encode(&of.bytes).into(),
    }
    value
}

pub(crate) fn set_info(info: &SetInfo) -> Value {
    let mut value = json!({
        "kind": info.kind.to_string(),
        "generation": info.generation,
        "sequence": info.sequence,
        "unix_ms": info.unix_ms,
        "bytes": info.bytes,
        "finding": finding(&info.finding),
    });
    if let Finding::Corrupt { offset } = &info.finding {
        value["offset"] = (*offset).into();
    }
    value
}

pub(crate) fn finding(finding: &Finding) -> &'static str {
    match finding {
        Finding::Verified => "verified",
        Finding::Torn => "torn",
        _ => "corrupt",
    }
}

pub(crate) fn certificate(certificate: &Certificate) -> Value {
    json!({
        "region": certificate.region.to_string(),
        "fenced_generation": certificate.fenced_generation,
        "generation": certificate.generation,
        "last_sequence": certificate.last_sequence,
        "unread_sets": certificate.unread_sets,
        "unread_bytes": certificate.unread_bytes,
        "torn_sets": certificate.torn_sets,
        "accepted_loss": certificate.accepted_loss.map(|(from, to)| json!({"from": from, "to": to})),
        "ahead": certificate.ahead.map(|ahead| {
            json!({"read_sequence": ahead.read_sequence, "unit_sequence": ahead.unit_sequence})
        }),
        "unreadable": certificate.unreadable,
        "rewritten": certificate.rewritten.iter().map(|(offset, bytes)| json!({"offset": offset, "bytes": bytes}))
            .collect::<Vec<_>>(),
        "detect_us": micros(certificate.detect),
        "fence_us": micros(certificate.fence),
        "read_us": micros(certificate.read),
        "persist_us": micros(certificate.persist),
        "resume_us": micros(certificate.resume),
        "total_us": micros(certificate.total()),
    })
}

/// The pair with all members in one list, and with its lag.
pub(crate) fn pair(pair: &PairView) -> Value {
    let mut value = json!({
        "name": pair.name,
        "members": members(pair).collect::<Vec<_>>(),
        "lag_sets": lag(pair),
        "last_takeover": pair.last_takeover,
    });
    if pair.is_stopped {
        value["stopped"] = true.into();
    }
    if pair.is_paused {
        value["paused"] = true.into();
    }
    value
}
