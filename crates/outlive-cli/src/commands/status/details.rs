//! The part of `outlive status` below its verdict: units, managers, regions and pairs.

use std::time::SystemTime;

use outlive::Level;
use outlive::status::{BuildView, MemberView, PairView, RdmaBinding, RdmaRegionView, StatusView, UnitView};
use outlive_server::health::pairs::{Service, is_full, why_idle};
use outlive_server::health::views::{LABEL, host_of, last_served, protections, service_addresses};
use outlive_server::health::{managers, transports};

use super::ledger;
use crate::commands::region::describe;
use crate::output::{count, size, table, time};
use crate::views;

/// The region and the pair of a status that was narrowed to one name.
pub(super) fn of_one(status: &StatusView) -> String {
    let regions = status.regions.iter().map(|region| describe(region, None));
    let members = status.pairs.iter().flat_map(|pair| &pair.members);
    let ledgers = members.filter_map(|member| member.ledger.as_ref());
    let parts: Vec<_> = regions
        .chain(status.pairs.iter().map(|it| pair(it, status)))
        .chain(ledgers.flat_map(|it| ledger::tables(it, SystemTime::now())))
        .collect();
    parts.join("\n\n")
}

pub(super) fn of_all(status: &StatusView) -> String {
    let mut parts: Vec<_> = status.units.iter().map(unit).collect();
    parts.extend(manager_table(status));
    let etcd = status.etcd.iter().map(|etcd| etcd.endpoints.join(", "));
    parts.extend(etcd.map(|members| format!("{:LABEL$}{members}", "etcd")));
    parts.push(views::region_table(&status.regions));
    let left_out = status.region_count.saturating_sub(status.regions.len() as u64);
    if left_out > 0 {
        parts.push(format!("and {left_out} more: see `outlive region ls`"));
    }
    parts.extend(status.pairs.iter().map(|it| pair(it, status)));
    parts.join("\n\n")
}

fn manager_table(status: &StatusView) -> Option<String> {
    let rows = managers::list(status).into_iter().map(|manager| {
        let host = manager.host_name.unwrap_or_else(|| "-".to_owned());
        [
            manager.address,
            manager.role.to_string(),
            host,
            version(manager.build.as_ref()),
        ]
    });
    (rows.len() > 0).then(|| table(["manager", "role", "host", "build"], rows))
}

fn rdma(unit: &UnitView) -> String {
    let means = match &unit.rdma {
        Ok(RdmaBinding::Windows) => "memory windows",
        Ok(RdmaBinding::Domains) => "a protection domain",
        Err(reason) => return format!("rdma        none: {reason}"),
    };
    let mut lines = vec![format!("rdma        bound to each connection by {means}")];
    if let Some(memory) = &unit.rdma_memory {
        let (pinned, budget) = (size(memory.pinned_bytes), size(memory.budget_bytes));
        lines.push(format!(
            "rdma memory {pinned} of {budget} pinned, only for regions that RDMA clients use"
        ));
        lines.extend(memory.regions.iter().map(rdma_region));
    }
    lines.join("\n")
}

fn rdma_region(region: &RdmaRegionView) -> String {
    let (loaded, all) = (size(region.loaded_bytes), size(region.bytes));
    let state = match &region.refusal {
        Some(reason) => format!("is not pinned: {reason}"),
        None if region.loaded_bytes < region.bytes => format!("is being loaded ({loaded} of {all})"),
        None => format!("is pinned ({all})"),
    };
    format!("rdma memory {} {state}", region.name)
}

fn unit(unit: &UnitView) -> String {
    let host = (!unit.host.is_empty()).then(|| {
        let notes = [
            (unit.witness, ", gets no mirrors"),
            (unit.draining, ", is being drained"),
            (!unit.away.is_empty(), ", unreachable"),
        ];
        let notes = notes
            .into_iter()
            .filter(|(holds, _)| *holds)
            .map(|(_, note)| note);
        let address = match unit.address.as_str() {
            "" => "in the manager's process",
            address => address,
        };
        format!(
            "host        {} ({address}){}",
            unit.host,
            notes.collect::<String>()
        )
    });
    if !unit.away.is_empty() {
        return host.unwrap_or_default();
    }
    let mut lines = vec![
        format!(
            "unit        {} at {}, incarnation {} (another one at each start)",
            unit.media, unit.data_address, unit.incarnation
        ),
        format!(
            "room        {} of {} free for new regions{}",
            size(unit.free_bytes),
            size(unit.media_bytes),
            unit.growable_bytes
                .map(|bytes| format!("; grows by itself, by up to {}", size(bytes)))
                .unwrap_or_default()
        ),
        match (unit.strongest, unit.method) {
            (Level::Persistent, Some(method)) => {
                format!("commits     persistent: they survive a loss of power ({method})")
            }
            (Level::Persistent, None) => "commits     persistent: they survive a loss of power".to_owned(),
            (Level::Placed, _) => "commits     placed: a loss of power takes them away".to_owned(),
        },
        rdma(unit),
        format!("build       {}", version(unit.build.as_ref())),
        format!("connections {} open now", unit.connections),
        format!(
            "served      {} ({}), {} ({}), {} in {}, {} since its start",
            count(unit.writes, "write"),
            size(unit.bytes_written),
            count(unit.reads, "read"),
            size(unit.bytes_read),
            count(unit.persists, "persist"),
            count(unit.flushes, "flush"),
            count(unit.refusals, "refusal")
        ),
    ];
    if let Some(host) = host {
        lines.insert(0, host);
    }
    if let Some(scrub) = &unit.scrub {
        lines.push(match (scrub.ended_unix_ms, scrub.found) {
            _ if scrub.is_off => "scrub       off".to_owned(),
            (0, _) => "scrub       the first round is not over yet".to_owned(),
            (_, found) => format!(
                "scrub       {} verified in the round that ended {}, {}",
                count(scrub.sets, "set"),
                time(scrub.ended_unix_ms),
                count(found, "problem")
            ),
        });
        if scrub.outrun > 0 {
            lines.push(format!(
                "scrub       parts of {} were overwritten faster than they could be verified",
                count(scrub.outrun, "region")
            ));
        }
    }
    lines.join("\n")
}

fn version(build: Option<&BuildView>) -> String {
    build.map_or("-", |build| &build.version).to_owned()
}

/// The size of the member's state, and its limit.
fn state(member: &MemberView) -> String {
    let full = if is_full(member) { "FULL, " } else { "" };
    match (member.state_bytes, member.max_state_bytes) {
        // Nothing was saved yet, or the member is of another build that does not report this.
        (0, _) | (_, 0) => "-".to_owned(),
        (bytes, max) => format!("{full}{} of {}", size(bytes), size(max)),
    }
}

fn pair(pair: &PairView, status: &StatusView) -> String {
    let members = table(
        [
            "member",
            "role",
            "generation",
            "sequence",
            "state",
            "last heard",
            "process",
            "host",
            "kind",
            "build",
            "last served",
            "transport",
        ],
        views::members(pair).map(|member| {
            // Zeros would suggest that a member which has given the region up has nothing.
            let place = |number: u64| match member.generation {
                0 => "-".to_owned(),
                _ => number.to_string(),
            };
            [
                member.address.clone(),
                member.state.to_string(),
                place(member.generation),
                place(member.sequence),
                state(member),
                format!("{} ago", views::age_text(member.silent)),
                member.process_id.to_string(),
                Some(host_of(member))
                    .filter(|host| !host.is_empty())
                    .unwrap_or("-")
                    .to_owned(),
                member
                    .kind
                    .map_or_else(|| "-".to_owned(), |kind| kind.to_string()),
                version(member.build.as_ref()),
                last_served(member).unwrap_or_else(|| "-".to_owned()),
                transports::summary(member).unwrap_or_else(|| "-".to_owned()),
            ]
        }),
    );
    let region = status.regions.iter().find(|region| region.name == pair.name);
    let warns = |it: &MemberView| it.role == outlive::status::Role::Backup && !it.warning.is_empty();
    let lag = match (Service::of(pair, region), views::lag(pair)) {
        (Service::Stopped, _) => "not served".to_owned(),
        (Service::Unknown, _) => "its primary does not report".to_owned(),
        (Service::Served, None) => "no backup".to_owned(),
        (Service::Served, Some(0)) if pair.members.iter().any(warns) => "the backup has a warning".to_owned(),
        (Service::Served, Some(0)) => "the backup has everything".to_owned(),
        (Service::Served, Some(sets)) => format!("the backup is {} behind", count(sets, "set")),
    };
    let mut text = format!("pair {} ({lag})\n{members}", pair.name);
    if let Some(addresses) = service_addresses(pair) {
        text.push_str(&format!("\naddress: {addresses}"));
    }
    for protection in protections(pair) {
        text.push_str(&format!("\nprotection: {protection}"));
    }
    for member in pair.others.iter().filter(|member| !member.why.is_empty()) {
        text.push_str(&format!("\n{}", why_idle(member)));
    }
    for member in views::members(pair) {
        for fallback in transports::fallbacks(member, pair, &status.units) {
            text.push_str(&format!("\n{} {fallback}", member.address));
        }
    }
    if let Some(takeover) = &pair.last_takeover {
        text.push_str(&format!(
            "\nlast takeover {} by {}: generation {} after {}, {} read in it, {} in all",
            time(takeover.unix_ms),
            takeover.member,
            takeover.generation,
            takeover.fenced_generation,
            count(takeover.unread_sets, "set"),
            views::duration_text(takeover.total_us)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;

    use super::*;

    #[test]
    fn the_protection_of_a_program_follows_its_members() {
        let member = v1::MemberStatus {
            protection: v1::Protection::TrustedSyncs.into(),
            ..Default::default()
        };
        let program = PairView::from(v1::PairStatus {
            members: vec![member],
            ..Default::default()
        });
        let text = pair(&program, &v1::StatusResponse::default().into());
        assert_eq!(
            text.lines().last(),
            Some("protection: only synced writes are safe")
        );
    }

    #[test]
    fn a_member_that_reports_no_generation_shows_none() {
        let member = |address: &str, generation, sequence| v1::MemberStatus {
            address: address.to_owned(),
            state: v1::MemberState::Stopped.into(),
            generation,
            sequence,
            ..Default::default()
        };
        let stopped = PairView::from(v1::PairStatus {
            others: vec![member("a:1", 0, 0), member("b:1", 6, 70)],
            ..Default::default()
        });
        let text = pair(&stopped, &v1::StatusResponse::default().into());
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(text.contains("a:1 stopped - - "), "{text}");
        assert!(text.contains("b:1 stopped 6 70 "), "{text}");
    }

    #[test]
    fn each_region_that_rdma_clients_want_has_its_state_or_its_reason() {
        let region = |name: &str, loaded_bytes, refusal: &str| v1::RdmaRegion {
            id: vec![0xab],
            name: name.to_owned(),
            bytes: 2 << 20,
            loaded_bytes,
            refusal: refusal.to_owned(),
        };
        let memory = v1::RdmaMemory {
            budget_bytes: 5 << 20,
            pinned_bytes: 4 << 20,
            regions: vec![
                region("kv", 2 << 20, ""),
                region("", 1 << 20, ""),
                region("late", 0, "no room"),
            ],
        };
        let unit = UnitView::from(v1::UnitStatus {
            rdma: Some(v1::RdmaState {
                binding: v1::RdmaBinding::Windows.into(),
                reason: String::new(),
                memory: Some(memory),
            }),
            ..Default::default()
        });
        let expected = [
            "rdma        bound to each connection by memory windows",
            "rdma memory 4 MiB of 5 MiB pinned, only for regions that RDMA clients use",
            "rdma memory kv is pinned (2 MiB)",
            "rdma memory ab is being loaded (1 MiB of 2 MiB)",
            "rdma memory late is not pinned: no room",
        ];
        assert_eq!(rdma(&unit), expected.join("\n"));
    }
}
