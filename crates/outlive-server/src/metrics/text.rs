//! Writes the manager's status in Prometheus's text format.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use outlive::status::{MemberView, PairView, StatusView, UnitView};
use outlive_proto::v1::Build;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::copies::CopyState;
use super::tables::{
    Metric, OF_COPIES, OF_MEMBERS, OF_PAIRS, OF_PROGRAMS, OF_REGIONS, OF_UNITS, UNIT_HEALTHY,
    of_mirrored_regions,
};
use crate::health::views::members;
use crate::health::{Health, builds, heaps, mirrors};

/// The data of one answer.
#[derive(Debug)]
pub(super) struct Report {
    /// When this process began to serve.
    pub(super) started: SystemTime,
    pub(super) status: Result<StatusView, Lost>,
    pub(super) copies: Vec<CopyState>,
}

/// A unit that does not answer its manager.
#[derive(Debug)]
pub(super) struct Lost {
    /// The unit's id; empty if it never answered this process.
    pub(super) unit: Vec<u8>,
    /// The unit answers, but its medium has failed.
    pub(super) medium_failed: bool,
}

/// A standby manager. It knows nothing of the units.
#[derive(Debug)]
pub(super) struct Standby {
    /// As for a [`Report`].
    pub(super) started: SystemTime,
}

pub(super) fn encode(report: impl Collector) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("outlive");
    registry.register_collector(Box::new(report));
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry)?;
    Ok(text)
}

impl Collector for Report {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page(encoder);
        page.process(self.started, true)?;
        page.plain(
            "unit_reachable",
            "0 while the manager has no unit: then nothing else is known",
            u64::from(self.status.is_ok()),
        )?;
        match &self.status {
            Ok(status) => page.status(status, &self.copies),
            Err(lost) => page.lost(lost),
        }
    }
}

impl Collector for Standby {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        Page(encoder).process(self.started, false)
    }
}

/// A label's name and value.
type Label = (&'static str, String);

pub(super) struct Page<'a>(pub(super) DescriptorEncoder<'a>);

impl Page<'_> {
    /// What is known without the manager's units.
    fn process(&mut self, started: SystemTime, is_active: bool) -> fmt::Result {
        self.origin(started)?;
        self.plain(
            "manager_at_work",
            "1 for the active manager, 0 for a standby",
            u64::from(is_active),
        )
    }

    /// The build and the start of this process.
    pub(super) fn origin(&mut self, started: SystemTime) -> fmt::Result {
        let build = ([("version", Build::current().version)], 1);
        self.family(
            MetricType::Gauge,
            "build_info",
            "The build of this process",
            [build],
        )?;
        let started = started.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.plain(
            "start_time_seconds",
            "When this process began to serve, since 1970",
            started.as_secs(),
        )
    }

    /// Reports a unit that does not answer, as far as it is known.
    fn lost(&mut self, lost: &Lost) -> fmt::Result {
        let failed = lost.medium_failed && !lost.unit.is_empty();
        let value = failed.then(|| ([("unit", hex::encode(&lost.unit))], 0));
        self.family(UNIT_HEALTHY.kind, UNIT_HEALTHY.name, UNIT_HEALTHY.help, value)
    }

    fn status(&mut self, status: &StatusView, copies: &[CopyState]) -> fmt::Result {
        self.plain(
            "manager_generation",
            "How often a manager attached",
            status.manager_generation,
        )?;
        self.plain(
            "regions",
            "Regions, also those beyond the ones that are named here",
            status.region_count,
        )?;
        if let Some(etcd) = &status.etcd {
            let help = "0 while the manager does not reach most members of its etcd, or etcd refuses writes";
            self.plain("etcd_reachable", help, u64::from(etcd.away.is_empty()))?;
        }
        self.health(&Health::of(status))?;
        self.certificates(status)?;
        self.builds(status)?;
        self.archives(status)?;
        self.hosts(status)?;
        // The alert for a failed unit must last, even if the unit refuses the manager.
        let units = status
            .units
            .iter()
            .filter(|unit| unit.away.is_empty() || !unit.poisoned.is_empty());
        self.table(
            OF_UNITS,
            units.map(|unit| ([("unit", hex::encode(&unit.id))], unit)),
        )?;
        let regions = status.regions.iter();
        self.table(
            OF_REGIONS,
            regions.map(|region| ([("region", region.name.clone())], region)),
        )?;
        let mirrored: Vec<_> = mirrors::of(status).collect();
        let mirrored = mirrored.iter();
        self.table(
            &of_mirrored_regions(),
            mirrored.map(|mirrored| ([("region", mirrored.region.name.clone())], mirrored)),
        )?;
        let copies = copies.iter();
        self.table(
            OF_COPIES,
            copies.map(|copy| ([("region", copy.region.clone())], copy)),
        )?;
        // Alert rules for pairs would take a job that has finished for an outage.
        let pairs = status.pairs.iter().filter(|pair| !heaps::is_heap(pair));
        self.family(
            MetricType::Gauge,
            "pair_members",
            "Members by what they do now, or by what became of them",
            pairs.clone().flat_map(count_members),
        )?;
        self.table(OF_MEMBERS, pairs.clone().flat_map(labelled_members))?;
        self.programs(pairs.clone().flat_map(labelled_members))?;
        self.table(OF_PAIRS, pairs.map(|pair| ([("pair", pair.name.clone())], pair)))
    }

    /// The protection of each living member that reports one, and the waits of its packets.
    fn programs<'a>(&mut self, members: impl Iterator<Item = ([Label; 3], &'a MemberView)>) -> fmt::Result {
        let programs: Vec<_> = members
            .filter(|(_, member)| member.state.lives() && member.protection.is_some())
            .collect();
        let series = programs.iter().filter_map(|(labels, member)| {
            let protection = ("protection", member.protection?.to_string());
            Some(([&labels[..], &[protection]].concat(), 1))
        });
        let help = "1 for the way in which the member keeps the writes that its program acknowledges";
        self.family(MetricType::Gauge, "member_protection", help, series)?;
        self.table(OF_PROGRAMS, programs.iter().cloned())?;
        // The tables have only whole numbers.
        let (name, help) = ("member_gate_wait_seconds", "Sum of the waits of the held packets");
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        programs.iter().try_for_each(|(labels, member)| {
            ConstCounter::new(member.gate.waited.as_secs_f64()).encode(family.encode_family(labels)?)
        })
    }

    /// What `outlive status` says in its first lines.
    fn health(&mut self, health: &Health) -> fmt::Result {
        self.plain(
            "status_ok",
            "1 while `outlive status` says ok",
            u64::from(health.is_ok()),
        )?;
        // A set, because a subject can have several problems of one kind.
        let mut series = BTreeSet::new();
        for problem in &health.problems {
            let site = problem.subjects.is_empty().then(String::new);
            series.extend(problem.subjects.iter().cloned().chain(site).map(|subject| {
                let (kind, severity) = (problem.kind.name().to_owned(), problem.severity().to_string());
                [("kind", kind), ("severity", severity), ("subject", subject)]
            }));
        }
        let help = "1 for each problem that `outlive status` names";
        self.family(
            MetricType::Gauge,
            "problem",
            help,
            series.into_iter().map(|labels| (labels, 1)),
        )
    }

    fn builds(&mut self, status: &StatusView) -> fmt::Result {
        let help = "The level of the formats that the site may write";
        self.plain("format_level", help, status.format_level.into())?;
        let series = builds::processes(status).into_iter().map(|it| {
            let labels = [
                ("component", it.component.to_owned()),
                ("address", it.address),
                ("version", it.build.version),
            ];
            (labels, 1)
        });
        // A set, because members of several pairs can share an address.
        let series: BTreeSet<_> = series.collect();
        let help = "The build of each running unit, manager and member";
        self.family(MetricType::Gauge, "component_build_info", help, series)
    }

    fn archives(&mut self, status: &StatusView) -> fmt::Result {
        let series = status.archives.iter().filter_map(|it| {
            let labels = [
                ("region", it.region.clone()),
                ("target", it.target.clone()),
                ("host", it.host.clone()),
            ];
            Some((labels, it.age?.as_secs()))
        });
        let help = "Time since the last moment that a region's backup can restore";
        self.family(MetricType::Gauge, "backup_age_seconds", help, series)
    }

    fn certificates(&mut self, status: &StatusView) -> fmt::Result {
        let series = status.certificates.iter().map(|it| {
            let holder = format!("{:?}", it.holder).to_lowercase();
            (
                [("holder", holder), ("name", it.name.clone())],
                it.expires_unix_ms / 1000,
            )
        });
        let help = "When a certificate expires: those of servers, and those of clients that end soon";
        self.family(MetricType::Gauge, "certificate_expiry_time_seconds", help, series)
    }

    /// What concerns each of several units, with its host.
    fn hosts(&mut self, status: &StatusView) -> fmt::Result {
        let labels = |unit: &UnitView| [("unit", hex::encode(&unit.id)), ("host", unit.host.clone())];
        // Without other units, an unreachable unit is in `unit_reachable`.
        let several = status.units.iter().filter(|unit| !unit.host.is_empty());
        self.family(
            MetricType::Gauge,
            "unit_away",
            "1 while the manager does not reach this one of its units, of which nothing else is known then",
            several.map(|unit| (labels(unit), u64::from(!unit.away.is_empty()))),
        )?;
        let reached = status
            .units
            .iter()
            .filter(|unit| status.units.len() > 1 && unit.away.is_empty());
        let damaged = |unit: &UnitView| {
            let members = status.regions.iter().flat_map(|region| &region.members);
            members
                .filter(|member| member.unit == unit.id && member.damage.is_some())
                .count() as u64
        };
        self.family(
            MetricType::Gauge,
            "unit_damaged_copies",
            "Copies of mirrored regions on this unit that do not verify, and are not repaired",
            reached.clone().map(|unit| (labels(unit), damaged(unit))),
        )?;
        self.family(
            MetricType::Counter,
            "unit_repairs",
            "How often a copy on this unit was repaired from another one",
            reached.map(|unit| (labels(unit), unit.repairs)),
        )
    }

    /// Writes each metric of a table, with its value for each of the labelled `items`.
    fn table<'a, T: 'a, L: AsRef<[Label]>>(
        &mut self,
        metrics: &[Metric<T>],
        items: impl Iterator<Item = (L, &'a T)>,
    ) -> fmt::Result {
        let items: Vec<_> = items.collect();
        metrics.iter().try_for_each(|metric| {
            let values = items
                .iter()
                .filter_map(|(labels, item)| Some((labels, (metric.value)(item)?)));
            self.family(metric.kind, metric.name, metric.help, values)
        })
    }

    pub(super) fn family<L: AsRef<[Label]>>(
        &mut self,
        kind: MetricType,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, u64)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, kind)?;
        for (labels, value) in values {
            let labels = labels.as_ref();
            let metric = family.encode_family(&labels)?;
            match kind {
                MetricType::Counter => ConstCounter::new(value).encode(metric)?,
                _ => signed(value).encode(metric)?,
            }
        }
        Ok(())
    }

    fn plain(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        let metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        signed(value).encode(metric)
    }
}

/// The format's integers are signed. Values beyond `i64` make no sense anyway.
fn signed(value: u64) -> ConstGauge<i64> {
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
}

fn labelled_members(pair: &PairView) -> impl Iterator<Item = ([Label; 3], &MemberView)> {
    members(pair).map(|member| {
        let labels = [
            ("pair", pair.name.clone()),
            ("member", member.address.clone()),
            ("role", member.state.to_string()),
        ];
        (labels, member)
    })
}

/// Counts a pair's members by state. Primaries and backups are also reported if there are none.
fn count_members(pair: &PairView) -> impl Iterator<Item = ([Label; 2], u64)> {
    let mut counts = BTreeMap::from(["primary", "backup"].map(|role| (role.to_owned(), 0)));
    for member in members(pair) {
        *counts.entry(member.state.to_string()).or_default() += 1;
    }
    let labels = |role| [("pair", pair.name.clone()), ("role", role)];
    counts.into_iter().map(move |(role, count)| (labels(role), count))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use outlive_proto::v1::{
        GateWaits, MemberRole, MemberState, MemberStatus, PairStatus, Protection, Region, RegionMember,
        ScrubState, StatusResponse, Takeover, UnitMember, UnitStatus,
    };

    use super::*;

    fn report(status: StatusResponse) -> Report {
        Report {
            started: UNIX_EPOCH + Duration::from_secs(17),
            status: Ok(status.into()),
            copies: vec![CopyState {
                region: "orders".to_owned(),
                is_running: false,
                age: Some(Duration::from_secs(3)),
            }],
        }
    }

    /// An alert on a metric that does not exist would never fire.
    #[test]
    fn the_alerts_that_we_ship_ask_for_metrics_that_exist() {
        let alerts = include_str!("../../../../packaging/prometheus/outlive.rules.yml");
        let unit = UnitStatus {
            scrub: Some(ScrubState::default()),
            member: Some(UnitMember {
                host: "a".to_owned(),
                ..UnitMember::default()
            }),
            ..UnitStatus::default()
        };
        let status = StatusResponse {
            units: vec![unit.clone(), unit],
            regions: vec![Region {
                members: vec![RegionMember::default()],
                single_copy: Some(Default::default()),
                ..Region::default()
            }],
            pairs: vec![PairStatus {
                members: vec![MemberStatus::default()],
                last_takeover: Some(Takeover::default()),
                ..PairStatus::default()
            }],
            etcd: Some(Default::default()),
            ..StatusResponse::default()
        };
        let text = encode(report(status)).unwrap();
        let is_part = |letter: char| letter.is_ascii_lowercase() || letter == '_';
        let named = alerts
            .split(|letter| !is_part(letter))
            .filter(|word| word.starts_with("outlive_"));
        let mut count = 0;
        for name in named {
            let exists = text
                .lines()
                .any(|line| line.split(['{', ' ']).next() == Some(name));
            assert!(exists, "{name} is no metric");
            count += 1;
        }
        assert!(count >= 10, "only {count} found");
    }

    #[test]
    fn the_status_becomes_openmetrics_text() {
        let status = StatusResponse {
            manager_generation: 3,
            units: vec![UnitStatus {
                id: vec![0xab; 2],
                flushes: 7,
                scrub: Some(ScrubState {
                    found: 5,
                    incomplete: "why".to_owned(),
                    outrun: 4,
                    ..ScrubState::default()
                }),
                ..UnitStatus::default()
            }],
            regions: vec![Region {
                name: "a\"b".to_owned(),
                size: 4096,
                owner_alive: true,
                ..Region::default()
            }],
            pairs: vec![PairStatus {
                paused: false,
                stopped: false,
                name: "kv".to_owned(),
                members: vec![MemberStatus {
                    address: "h:1".to_owned(),
                    sequence: 9,
                    generation: 6,
                    protection: Protection::Gate.into(),
                    gate: Some(GateWaits {
                        packets: 9,
                        held: 4,
                        waited_us: 6500,
                        recent_us: 1200,
                    }),
                    ..MemberStatus::default()
                }],
                last_takeover: Some(Takeover {
                    total_us: 42,
                    ..Takeover::default()
                }),
                others: vec![MemberStatus {
                    address: "h:2".to_owned(),
                    state: MemberState::Gone.into(),
                    silent_ms: 5000,
                    protection: Protection::Gate.into(),
                    ..MemberStatus::default()
                }],
            }],
            ..StatusResponse::default()
        };
        let text = encode(report(status)).unwrap();
        for line in [
            "outlive_start_time_seconds 17",
            "outlive_unit_reachable 1",
            "outlive_copy_running{region=\"orders\"} 0",
            "outlive_copy_age_milliseconds{region=\"orders\"} 3000",
            "outlive_pair_generation{pair=\"kv\"} 6",
            "outlive_manager_generation 3",
            "outlive_status_ok 0",
            "outlive_problem{kind=\"no_primary\",severity=\"critical\",subject=\"kv\"} 1",
            "outlive_unit_flushes_total{unit=\"abab\"} 7",
            "outlive_scrub_problems{unit=\"abab\"} 5",
            "outlive_scrub_incomplete{unit=\"abab\"} 1",
            "outlive_scrub_outrun_regions{unit=\"abab\"} 4",
            "outlive_unit_healthy{unit=\"abab\"} 1",
            "outlive_region_bytes{region=\"a\\\"b\"} 4096",
            "outlive_region_owned{region=\"a\\\"b\"} 1",
            "outlive_member_sequence{pair=\"kv\",member=\"h:1\",role=\"backup\"} 9",
            "outlive_member_protection{pair=\"kv\",member=\"h:1\",role=\"backup\",protection=\"gate\"} 1",
            "outlive_member_gate_packets_total{pair=\"kv\",member=\"h:1\",role=\"backup\"} 9",
            "outlive_member_gate_held_packets_total{pair=\"kv\",member=\"h:1\",role=\"backup\"} 4",
            "outlive_member_gate_wait_seconds_total{pair=\"kv\",member=\"h:1\",role=\"backup\"} 0.0065",
            "outlive_pair_last_takeover_microseconds{pair=\"kv\"} 42",
            "outlive_pair_members{pair=\"kv\",role=\"primary\"} 0",
            "outlive_pair_members{pair=\"kv\",role=\"backup\"} 1",
            "outlive_pair_members{pair=\"kv\",role=\"gone\"} 1",
            "outlive_member_silent_milliseconds{pair=\"kv\",member=\"h:2\",role=\"gone\"} 5000",
        ] {
            assert!(
                text.lines().any(|found| found == line),
                "{line} is missing in:\n{text}"
            );
        }
        let of_the_gone = text.lines().filter(|line| line.contains("h:2"));
        assert_eq!(
            of_the_gone.count(),
            1,
            "it has no state and no sequence any more:\n{text}"
        );
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn mirrored_regions_and_their_units_are_told() {
        let unit = |host: &str, away: &str| UnitStatus {
            id: host.as_bytes().to_vec(),
            member: Some(UnitMember {
                host: host.to_owned(),
                away: away.to_owned(),
                ..UnitMember::default()
            }),
            repairs: 4,
            ..UnitStatus::default()
        };
        let member = |role: MemberRole, reachable| RegionMember {
            unit: b"a".to_vec(),
            damage: i32::from(reachable && role == MemberRole::Mirror),
            role: role.into(),
            reachable,
            ..RegionMember::default()
        };
        let status = StatusResponse {
            units: vec![unit("a", ""), unit("b", "no answer"), unit("c", "")],
            regions: vec![Region {
                name: "orders".to_owned(),
                copies: 2,
                members: vec![
                    member(MemberRole::Mirror, true),
                    member(MemberRole::Mirror, false),
                    member(MemberRole::Witness, true),
                ],
                ..Region::default()
            }],
            ..StatusResponse::default()
        };
        let text = encode(report(status)).unwrap();
        for line in [
            "outlive_unit_away{unit=\"61\",host=\"a\"} 0",
            "outlive_unit_away{unit=\"62\",host=\"b\"} 1",
            "outlive_unit_damaged_copies{unit=\"61\",host=\"a\"} 1",
            "outlive_unit_damaged_copies{unit=\"63\",host=\"c\"} 0",
            "outlive_unit_repairs_total{unit=\"61\",host=\"a\"} 4",
            "outlive_region_min_copies{region=\"orders\"} 1",
            "outlive_region_copies{region=\"orders\"} 2",
            "outlive_region_whole_copies{region=\"orders\"} 1",
            "outlive_region_members{region=\"orders\"} 3",
            "outlive_region_voting_members{region=\"orders\"} 2",
        ] {
            assert!(
                text.lines().any(|found| found == line),
                "{line} is missing in:\n{text}"
            );
        }
        assert_eq!(
            text.matches("unit=\"62\"").count(),
            1,
            "its figures are unknown:\n{text}"
        );
    }

    #[test]
    fn a_lost_unit_is_told_and_nothing_else_is_made_up() {
        let lost = |unit: &[u8], medium_failed| {
            let unit = unit.to_vec();
            let status = Err(Lost { unit, medium_failed });
            encode(Report {
                status,
                ..report(StatusResponse::default())
            })
            .unwrap()
        };
        for (text, healthy) in [
            (
                lost(&[0xab; 2], true),
                Some("outlive_unit_healthy{unit=\"abab\"} 0"),
            ),
            (lost(&[0xab; 2], false), None),
            (lost(&[], true), None),
        ] {
            let reported: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
            let mut expected = vec![
                concat!(
                    "outlive_build_info{version=\"",
                    env!("CARGO_PKG_VERSION"),
                    "\"} 1"
                ),
                "outlive_start_time_seconds 17",
                "outlive_manager_at_work 1",
                "outlive_unit_reachable 0",
            ];
            expected.extend(healthy);
            assert_eq!(reported, expected);
        }
    }
}
