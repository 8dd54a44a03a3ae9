//! Fields whose released form in JSON is not that of their type.

use std::fmt::Display;
use std::time::Duration;

use outlive_fabric::PersistMethod;
use serde::{Serialize, Serializer};

use super::RdmaBinding;

pub(super) fn text<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

/// Whether a field stays out of a unit's JSON.
pub(super) fn is_false(value: &bool) -> bool {
    !value
}

pub(super) fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(super) fn is_one(value: &u32) -> bool {
    *value == 1
}

pub(super) fn hexadecimal<S: Serializer>(id: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&super::hexadecimal(id))
}

pub(super) fn none_if_empty<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    Some(text).filter(|text| !text.is_empty()).serialize(serializer)
}

pub(super) fn millis<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

pub(super) fn micros<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

pub(super) fn millis_if_any<S: Serializer>(
    time: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match time {
        Some(time) => millis(time, serializer),
        None => serializer.serialize_none(),
    }
}

pub(super) fn method<S: Serializer>(
    method: &Option<PersistMethod>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    method.map(|method| format!("{method:?}")).serialize(serializer)
}

pub(super) fn rdma<S: Serializer>(
    rdma: &Result<RdmaBinding, String>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Rdma<'a> {
        binding: Option<&'a RdmaBinding>,
        reason: Option<&'a String>,
    }
    let (binding, reason) = (rdma.as_ref().ok(), rdma.as_ref().err());
    Rdma { binding, reason }.serialize(serializer)
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;
    use serde_json::json;

    use crate::status::{MemberView, RegionMember, RegionView, StatusView, UnitView};

    /// Scripts read these names from `outlive status --json`.
    #[test]
    fn released_names_and_forms_stay() {
        let unit = UnitView::from(v1::UnitStatus {
            id: vec![0xab; 2],
            strongest: v1::Level::Persistent.into(),
            method: v1::PersistMethod::TargetFlush.into(),
            scrub: Some(v1::ScrubState::default()),
            rdma: Some(v1::RdmaState {
                binding: v1::RdmaBinding::Windows.into(),
                ..v1::RdmaState::default()
            }),
            ..v1::UnitStatus::default()
        });
        let figures = json!({
            "id": "abab", "data_address": "", "incarnation": 0, "media": "", "media_bytes": 0,
            "free_bytes": 0, "strongest": "persistent", "method": "TargetFlush",
            "rdma": {"binding": "Windows", "reason": null}, "connections": 0, "bytes_written": 0,
            "bytes_read": 0, "writes": 0, "reads": 0, "persists": 0, "flushes": 0, "refusals": 0,
            "poisoned": "", "superblock": [],
            "scrub": {
                "rounds": 0, "ended_unix_ms": 0, "sets": 0, "bytes": 0, "found": 0, "findings": [],
                "incomplete": null, "incomplete_rounds": 0, "outrun": 0,
            },
        });
        assert_eq!(json!(unit), figures);

        let region = RegionView::from(v1::Region {
            id: vec![0x0c; 16],
            kind: v1::RegionKind::Checkpoint.into(),
            ..v1::Region::default()
        });
        let fields = json!({
            "name": "", "id": "0c".repeat(16), "kind": "checkpoint", "size": 0, "slots": 0,
            "max_snapshot": 0, "generation": 0, "owner": "", "owner_alive": false, "extents": 0,
            "readers": 0, "created_unix_ms": 0, "may_own": [], "may_read": [], "owner_identity": "",
        });
        assert_eq!(json!(region), fields);

        let mut member = MemberView::from(v1::MemberStatus {
            id: vec![1],
            state: v1::MemberState::Holding.into(),
            why: "its region is gone".to_owned(),
            silent_ms: 1500,
            ..v1::MemberStatus::default()
        });
        let mut report = json!({
            "id": "01", "address": "", "role": "holding", "why": "its region is gone", "generation": 0,
            "sequence": 0, "silent_ms": 1500, "process_id": 0, "state_bytes": 0, "max_state_bytes": 0,
            "journal_used_bytes": 0, "journal_capacity_bytes": 0,
        });
        assert_eq!(json!(member), report);
        member.why = String::new();
        report["why"] = json!(null);
        assert_eq!(json!(member), report);
    }

    #[test]
    fn a_program_has_its_protection_and_the_waits_of_its_packets() {
        let shown = |protection: i32| {
            json!(MemberView::from(v1::MemberStatus {
                protection,
                gate: Some(v1::GateWaits {
                    packets: 9,
                    held: 4,
                    waited_us: 6000,
                    recent_us: 1200,
                }),
                ..v1::MemberStatus::default()
            }))
        };
        let waits = json!({"packets": 9, "held": 4, "waited_us": 6000, "recent_us": 1200});
        assert_eq!(shown(1)["gate"], waits);
        // The last one stands for a protection of a later release.
        let names = [1, 2, 3, 99].map(|number| shown(number)["protection"].clone());
        assert_eq!(
            json!(names),
            json!(["gate", "waiting_writes", "trusted_syncs", null])
        );
    }

    #[test]
    fn a_unit_that_is_one_of_several_says_more() {
        let unit = |host: &str| v1::UnitStatus {
            member: Some(v1::UnitMember {
                host: host.to_owned(),
                address: "b:7782".to_owned(),
                witness: true,
                away: "no answer".to_owned(),
                ..v1::UnitMember::default()
            }),
            ..v1::UnitStatus::default()
        };
        let status = |units| {
            let units = StatusView::from(v1::StatusResponse {
                units,
                ..v1::StatusResponse::default()
            });
            json!(units.units)
        };
        let alone = status(vec![unit("a")]);
        assert_eq!(alone[0], json!(UnitView::from(v1::UnitStatus::default())));
        let units = status(vec![unit("a"), unit("b")]);
        let mut expected = alone[0].clone();
        for (field, value) in [
            ("host", json!("b")),
            ("address", json!("b:7782")),
            ("witness", json!(true)),
            ("away", json!("no answer")),
        ] {
            expected[field] = value;
        }
        assert_eq!(units[1], expected);
    }

    #[test]
    fn a_member_says_what_it_does_for_its_region() {
        let member = RegionMember::from(v1::RegionMember {
            unit: vec![1],
            host: "b".to_owned(),
            role: v1::MemberRole::Mirror.into(),
            reachable: true,
            state: v1::CopyState::InSync.into(),
            percent: 100,
            ..v1::RegionMember::default()
        });
        let expected = json!({
            "unit": "01", "host": "b", "witness": false, "reachable": true, "state": "in_sync",
            "percent": 100,
        });
        assert_eq!(json!(member), expected);
    }
}
