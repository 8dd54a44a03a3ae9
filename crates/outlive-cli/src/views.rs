//! Formats the library's data as JSON and as tables.
//!
//! The library's views of the status serialize themselves. What is composed here has names, units
//! or sums in JSON that the library's types do not have.

use std::time::Duration;

use outlive::{
    Certificate, Connected, Finding, Fresh, MemberView, PairView, Receipt, RegionView, Role, Set, SetInfo,
    UnitView,
};
use serde_json::{Value, json};

use crate::mirrors;
use crate::output::{hex, size, table};

/// Width of the label at the start of an attention line.
pub(crate) const LABEL: usize = 12;

pub(crate) fn region(region: &RegionView) -> Value {
    json!(region)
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

/// How texts name a unit.
pub(crate) fn unit_name(unit: &UnitView) -> String {
    match unit.address.as_str() {
        // A unit in the manager's own process has no address for managers.
        "" => format!("the unit at {}", unit.data_address),
        address => format!("the unit at {address}"),
    }
}

/// The region's owner, for people.
pub(crate) fn owner(region: &RegionView) -> String {
    match (region.owner.as_str(), region.owner_alive) {
        ("", true) => "(unnamed)".to_owned(),
        ("", false) => "-".to_owned(),
        (owner, true) => owner.to_owned(),
        (owner, false) => format!("{owner} (gone)"),
    }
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

/// A set without its payload.
pub(crate) fn set(set: &Set) -> Value {
    json!({
        "kind": set.kind.to_string(),
        "generation": set.generation,
        "sequence": set.sequence,
        "unix_ms": set.unix_ms,
        "bytes": set.bytes.len(),
    })
}

/// A set with its payload: as text if it is valid UTF-8, else in hexadecimal.
pub(crate) fn set_with_payload(of: &Set) -> Value {
    let mut value = set(of);
    match std::str::from_utf8(&of.bytes) {
        Ok(text) => value["text"] = text.into(),
        Err(_) => value["hex"] = hex(&of.bytes).into(),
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
    if pair.is_paused {
        value["paused"] = true.into();
    }
    value
}

/// All members; the ones that serve or follow come first.
pub(crate) fn members(pair: &PairView) -> impl Iterator<Item = &MemberView> {
    pair.members.iter().chain(&pair.others)
}

/// Sequences that the slowest backup is behind the primary, if both report.
pub(crate) fn lag(pair: &PairView) -> Option<u64> {
    let primary = pair.members.iter().find(|member| member.role == Role::Primary)?;
    let backups = pair.members.iter().filter(|member| member.role == Role::Backup);
    let slowest = backups.map(|member| member.sequence).min()?;
    Some(primary.sequence.saturating_sub(slowest))
}

pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Formats an age for people.
pub(crate) fn age_text(age: Duration) -> String {
    let minutes = age.as_secs() / 60;
    match minutes {
        0..2 => duration_text(micros(age)),
        2..120 => format!("{minutes} min"),
        120..2880 => format!("{} h", minutes / 60),
        _ => format!("{} days", minutes / 1440),
    }
}

/// Formats microseconds for people.
pub(crate) fn duration_text(micros: u64) -> String {
    let tenths = |whole: u64| format!("{}.{}", micros / whole, micros % whole / (whole / 10));
    match micros {
        0..10_000 => format!("{micros} us"),
        10_000..10_000_000 => format!("{} ms", tenths(1000)),
        _ => format!("{} s", tenths(1_000_000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_read_well() {
        for (seconds, text) in [
            (0, "0 us"),
            (119, "119.0 s"),
            (120, "2 min"),
            (7200, "2 h"),
            (200_000, "2 days"),
        ] {
            assert_eq!(age_text(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn durations_read_well() {
        for (micros, text) in [
            (0, "0 us"),
            (9_999, "9999 us"),
            (12_345, "12.3 ms"),
            (9_999_999, "9999.9 ms"),
            (61_500_000, "61.5 s"),
        ] {
            assert_eq!(duration_text(micros), text);
        }
    }
}
