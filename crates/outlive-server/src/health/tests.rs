//! Whole statuses and their judgement.

use outlive_proto::v1;

use super::views::COPY_OWNER;
use super::*;

fn problems(status: &StatusView) -> Vec<Problem> {
    Health::of(status).problems
}

fn kinds(status: v1::StatusResponse) -> Vec<Kind> {
    problems(&status.into())
        .iter()
        .map(|problem| problem.kind)
        .collect()
}

#[test]
fn a_manager_that_has_just_taken_over_does_not_vouch_for_pairs_of_mirrored_regions() {
    let labels = |listening_ms| {
        let member = v1::RegionMember {
            reachable: true,
            state: v1::CopyState::InSync.into(),
            ..Default::default()
        };
        let status = v1::StatusResponse {
            regions: vec![v1::Region {
                owner: "a:6379".to_owned(),
                owner_alive: true,
                members: vec![member; 3],
                ..Default::default()
            }],
            manager_generation: 2,
            listening_ms: Some(listening_ms),
            ..Default::default()
        };
        let problems = problems(&status.into());
        problems
            .iter()
            .map(|problem| problem.kind.label())
            .collect::<Vec<_>>()
    };
    assert_eq!(labels(100), ["UNKNOWN"]);
    assert!(labels(2_000).is_empty());
}

#[test]
fn a_pair_on_a_mirrored_region_is_ready_only_if_its_backup_could_take_over() {
    let said = |readers, silent_ms, sequence| {
        let copy = v1::RegionMember {
            reachable: true,
            state: v1::CopyState::InSync.into(),
            ..Default::default()
        };
        let member = |state: v1::MemberState, silent_ms, sequence| v1::MemberStatus {
            state: state.into(),
            silent_ms,
            sequence,
            state_bytes: sequence,
            ..Default::default()
        };
        let status = v1::StatusResponse {
            regions: vec![v1::Region {
                owner_alive: true,
                readers,
                members: vec![copy; 3],
                ..Default::default()
            }],
            pairs: vec![v1::PairStatus {
                members: vec![
                    member(v1::MemberState::Primary, 5, 9),
                    member(v1::MemberState::Backup, silent_ms, sequence),
                ],
                ..Default::default()
            }],
            ..Default::default()
        };
        problems(&status.into()).pop().map(|problem| problem.to_string())
    };
    assert_eq!(said(1, 5, 7), None);
    assert!(said(0, 5, 7).unwrap().ends_with("does not reach the units"));
    assert!(said(1, 1_500, 7).unwrap().ends_with("has fallen silent"));
    assert!(said(1, 5, 0).unwrap().ends_with("is still reading the state"));
}

/// A pair whose members call from these addresses and kernels, and reach these of the units a,
/// b and c. The first one is primary.
fn site(members: &[(&str, &str, &str)]) -> v1::StatusResponse {
    let copy = |host: &str| v1::RegionMember {
        unit: host.into(),
        host: host.to_owned(),
        reachable: true,
        state: v1::CopyState::InSync.into(),
        ..Default::default()
    };
    let member = |(host, boot_id, reached): &(&str, &str, &str)| v1::MemberStatus {
        state: v1::MemberState::Backup.into(),
        address: format!("{host}:1"),
        host: (*host).to_owned(),
        boot_id: (*boot_id).to_owned(),
        reached: Some(v1::ReachedUnits {
            units: reached.bytes().map(|unit| vec![unit]).collect(),
        }),
        ..Default::default()
    };
    let mut members: Vec<_> = members.iter().map(member).collect();
    members[0].set_state(v1::MemberState::Primary);
    v1::StatusResponse {
        regions: vec![v1::Region {
            name: "p".to_owned(),
            owner_alive: true,
            readers: 1,
            members: ["a", "b", "c"].map(copy).into(),
            ..Default::default()
        }],
        pairs: vec![v1::PairStatus {
            name: "p".to_owned(),
            members,
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[expect(clippy::unnecessary_wraps, reason = "the type of the field")]
fn only(condition: v1::Condition) -> Option<v1::Conditions> {
    let held = vec![condition.into()];
    Some(v1::Conditions { held })
}

fn said(status: v1::StatusResponse) -> String {
    problems(&status.into()).iter().map(ToString::to_string).collect()
}

#[test]
fn a_backup_that_reaches_all_units_is_not_ready_while_it_is_stuck() {
    let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc"), ("c", "3", "abc")]);
    assert_eq!(said(status.clone()), "");
    status.pairs[0].members[1].why = "it waits".to_owned();
    let said = said(status);
    assert!(
        said.starts_with("NOT READY") && said.contains("b:1 is stuck: it waits"),
        "{said}"
    );
}

#[test]
fn a_pair_on_one_host_is_named_where_regions_can_be_mirrored() {
    let here = ("a", "1", "abc");
    assert!(said(site(&[here, here])).starts_with("ONE HOST    pair p stops when a does"));
    assert_eq!(said(site(&[here, here, ("b", "2", "abc")])), "");
    assert_eq!(said(site(&[here, ("a", "2", "abc")])), "", "behind one gateway");
    assert_eq!(said(site(&[("", "1", "abc"); 2])), "", "the site is one machine");
    let mut single = site(&[here, here]);
    single.regions[0].members.clear();
    assert_eq!(said(single.clone()), "");
    assert!(mirrors::notes(&single.clone().into()).is_empty());
    single.regions[0].single_copy = Some(v1::SingleCopy {
        host: "b".to_owned(),
        is_intended: true,
    });
    assert_eq!(said(single.clone()), "");
    let notes = mirrors::notes(&single.into());
    assert_eq!(
        notes[1],
        "pair p: all members on one host, so unavailable while a is down"
    );
}

#[test]
fn names_tell_hosts_apart_where_a_boot_id_is_hidden() {
    for boot_id in ["", "1"] {
        for (host, name, is_shared) in [("a", "one", true), ("a", "two", false), ("b", "one", false)] {
            let mut status = site(&[("a", boot_id, "abc"), (host, "", "abc")]);
            status.pairs[0].members[0].host_name = "one".to_owned();
            status.pairs[0].members[1].host_name = name.to_owned();
            assert_eq!(
                said(status).starts_with("ONE HOST"),
                is_shared,
                "{boot_id} {host} {name}"
            );
        }
    }
}

#[test]
fn a_pair_is_ready_only_if_a_backup_on_another_host_reaches_every_unit() {
    let (primary, cut_off) = (("a", "1", ""), ("b", "2", "ab"));
    let unready = said(site(&[primary, ("c", "3", "ac"), cut_off]));
    assert!(unready.starts_with("NOT READY "), "{unready}");
    assert!(unready.ends_with("its backup b:1 does not reach the unit on c"));
    assert_eq!(said(site(&[primary, cut_off, ("a", "1", "abc")])), unready);
    assert_eq!(said(site(&[primary, cut_off, ("c", "3", "abc")])), "");
}

#[test]
fn a_unit_that_grows_is_nearly_full_only_when_its_disk_is() {
    let is_nearly_full = |growable_bytes| {
        let unit = v1::UnitStatus {
            media_bytes: 100,
            growable_bytes,
            ..Default::default()
        };
        let status = v1::StatusResponse {
            units: vec![unit],
            ..Default::default()
        };
        kinds(status).contains(&Kind::UnitNearlyFull)
    };
    assert_eq!([None, Some(5), Some(50)].map(is_nearly_full), [true, true, false]);
}

#[test]
fn early_warnings_begin_where_the_alerts_do() {
    let warnings = |free_bytes, state_bytes, owner_alive| {
        let member = v1::MemberStatus {
            state_bytes,
            max_state_bytes: 100,
            ..Default::default()
        };
        let status = v1::StatusResponse {
            units: vec![v1::UnitStatus {
                free_bytes,
                media_bytes: 100,
                ..Default::default()
            }],
            pairs: vec![v1::PairStatus {
                members: vec![member],
                ..Default::default()
            }],
            regions: vec![v1::Region {
                owner: COPY_OWNER.to_owned(),
                owner_alive,
                ..Default::default()
            }],
            ..Default::default()
        };
        let early = [Kind::UnitNearlyFull, Kind::PairNearlyFull, Kind::CopyStopped];
        kinds(status).iter().filter(|kind| early.contains(kind)).count()
    };
    assert_eq!(warnings(10, 80, true), 0);
    assert_eq!(warnings(9, 81, false), 3);
    assert_eq!(warnings(10, 101, true), 0, "a full pair is a problem already");
}

#[test]
fn a_service_that_left_its_region_open_is_missed_and_a_command_is_not() {
    let judged = |owner: &str, change: fn(&mut v1::Region)| {
        let mut region = v1::Region {
            owner: owner.to_owned(),
            ..Default::default()
        };
        change(&mut region);
        kinds(v1::StatusResponse {
            regions: vec![region],
            ..Default::default()
        })
    };
    let awaited = |it: &mut v1::Region| (it.owner_alive, it.owner_awaited) = (true, true);
    let resynced = |it: &mut v1::Region| it.lost_owner = std::mem::take(&mut it.owner);
    for (owner, kind) in [
        ("a:6379", Kind::NoOwner),
        ("a (process 7)", Kind::NoOwner),
        ("outlive copy process 7", Kind::CopyStopped),
    ] {
        assert_eq!(judged(owner, |_| {}), [kind]);
        assert_eq!(judged(owner, resynced), [kind]);
        assert_eq!(judged(owner, awaited), [Kind::Unknown]);
        assert_eq!(judged(owner, |it| it.owner_alive = true), []);
    }
    for owner in ["", "process 7", "outlive process 7"] {
        assert_eq!(judged(owner, |_| {}), []);
    }
}

#[test]
fn a_primary_that_only_the_manager_misses_is_unknown() {
    let judged = |state, owner: &str, owner_alive| {
        let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc")]);
        status.pairs[0].members[0].set_state(state);
        (status.regions[0].owner, status.regions[0].owner_alive) = (owner.to_owned(), owner_alive);
        kinds(status)
    };
    let gone = v1::MemberState::Gone;
    assert_eq!(judged(gone, "a:1", true), [Kind::PrimaryUnheard]);
    assert_eq!(judged(gone, "never-heard:1", true), [Kind::PrimaryUnheard]);
    assert_eq!(judged(gone, "a:1", false), [Kind::NoPrimary]);
    assert_eq!(judged(gone, "outlive process 7", true), [Kind::NoPrimary]);
    assert_eq!(judged(v1::MemberState::Starting, "a:1", true), [Kind::NoPrimary]);
}

#[test]
fn a_backup_that_may_have_taken_over_unseen_is_unknown() {
    let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc")]);
    status.pairs[0].members[0].set_state(v1::MemberState::Starting);
    status.pairs[0].members[1].set_state(v1::MemberState::Gone);
    (status.regions[0].owner, status.regions[0].owner_alive) = ("a:1".to_owned(), false);
    assert_eq!(kinds(status.clone()), [Kind::NoPrimary]);
    status.regions[0].rival_owner = "b:1".to_owned();
    assert_eq!(kinds(status.clone()), [Kind::PrimaryUnheard]);
    assert!(said(status).contains("b:1 still owns"));
}

#[test]
fn a_member_that_is_cut_off_with_a_mirror_may_serve() {
    let is_unknown = |change: fn(&mut v1::StatusResponse)| {
        let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc")]);
        status.pairs[0].members[0].set_state(v1::MemberState::Gone);
        status.pairs[0].members[0].conditions = only(v1::Condition::Silent);
        status.regions[0].owner_alive = false;
        status.regions[0].members.truncate(2);
        status.regions[0].members[0].reachable = false;
        change(&mut status);
        kinds(status).contains(&Kind::PrimaryUnheard)
    };
    assert!(!is_unknown(|_| {}));
    assert!(is_unknown(|it| it.pairs[0].members[1].generation = 2));
    assert!(is_unknown(
        |it| it.regions[0].members[1].set_state(v1::CopyState::Mending)
    ));
}

#[test]
fn a_pair_is_not_ready_while_its_primary_changes_or_reconnects() {
    let changes: [fn(&mut v1::StatusResponse); 3] = [
        |it| it.regions[0].generation = 1,
        |it| it.regions[0].owner_awaited = true,
        // A backup matters without mirrors, too.
        |it| (it.regions[0].members, it.regions[0].readers) = (Vec::new(), 0),
    ];
    for change in changes {
        let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc")]);
        change(&mut status);
        assert_eq!(kinds(status), [Kind::NotReady]);
    }
}

#[test]
fn a_directory_is_full_before_it_exceeds_its_limit() {
    let judged = |kind, state_bytes| {
        let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc")]);
        status.pairs[0].members[1].sequence = 1;
        let primary = &mut status.pairs[0].members[0];
        primary.set_kind(kind);
        (primary.state_bytes, primary.max_state_bytes) = (state_bytes, 100);
        kinds(status)
    };
    assert_eq!(judged(v1::MemberKind::Program, 98), [Kind::PairNearlyFull]);
    assert_eq!(judged(v1::MemberKind::Program, 99), [Kind::DirectoryFull]);
    assert_eq!(judged(v1::MemberKind::KeyValue, 100), [Kind::PairNearlyFull]);
    assert_eq!(judged(v1::MemberKind::KeyValue, 101), [Kind::PairFull]);
}

#[test]
fn a_pair_whose_region_was_left_out_is_unknown() {
    let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc")]);
    (status.regions, status.region_count) = (Vec::new(), 1);
    assert_eq!(kinds(status), [Kind::Unknown]);
}

#[test]
fn a_pair_without_a_backup_names_the_member_that_has_failed() {
    for state in [v1::MemberState::Starting, v1::MemberState::Stopped] {
        let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc")]);
        let mut standby = status.pairs[0].members.remove(1);
        standby.set_state(state);
        standby.why = "No space left on device".to_owned();
        status.pairs[0].others.push(standby);
        let problem = problems(&status.into()).remove(0);
        assert_eq!(problem.kind, Kind::NoBackup);
        assert!(problem.text.contains("; b:1 ") && problem.text.ends_with("No space left on device"));
    }
}

#[test]
fn a_slow_write_is_not_blamed_on_the_disk_alone() {
    let unit = v1::UnitStatus {
        write_ms: 5_000,
        data_address: "b:7781".to_owned(),
        ..Default::default()
    };
    let problem = units::of_unit(&unit.into()).remove(0);
    assert!(problem.text.contains("the network to its data port b:7781"));
}

#[test]
fn a_unit_on_another_medium_is_missed_under_its_known_id() {
    let unit = |id: u8| {
        outlive::status::UnitView::from(v1::UnitStatus {
            id: vec![id],
            member: Some(v1::UnitMember {
                id: vec![1],
                ..Default::default()
            }),
            ..Default::default()
        })
    };
    let is_missed = |id| {
        units::of_unit(&unit(id))
            .iter()
            .any(|it| it.text.contains("another medium"))
    };
    assert_eq!([1, 2].map(is_missed), [false, true]);
    assert_eq!(unit(2).id, [1]);
}

#[test]
fn a_drain_that_lacks_room_says_so() {
    let note = |free_bytes| {
        let unit = |host: &str| v1::UnitStatus {
            id: host.into(),
            free_bytes,
            member: Some(v1::UnitMember {
                id: host.into(),
                host: host.to_owned(),
                draining: host == "a",
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut status = site(&[("a", "1", "abc")]);
        status.units = ["a", "b", "c", "d"].map(unit).into();
        (status.regions[0].size, status.regions[0].copies) = (8 << 20, 3);
        Health::of(&status.into()).notes.remove(0)
    };
    assert!(note(4 << 20).starts_with("region p cannot move"));
    assert!(note(16 << 20).contains("is being drained"));
}

#[test]
fn members_that_call_from_two_addresses_of_one_host_are_on_one_host() {
    let is_found = |kernel, networks: [u64; 2]| {
        let mut status = site(&[("127.0.0.1", "1", "abc"), ("192.0.2.1", kernel, "abc")]);
        for (member, network) in status.pairs[0].members.iter_mut().zip(networks) {
            member.network = network;
        }
        kinds(status).contains(&Kind::OneHost)
    };
    assert!(is_found("1", [7, 7]));
    assert!(!is_found("1", [7, 8]) && !is_found("2", [7, 7]) && !is_found("1", [0, 0]));
}

#[test]
fn containers_of_one_machine_are_one_host_where_the_site_has_several_machines() {
    let is_found = |backup, kernels: [&str; 2]| {
        let standby = |(address, kernel): (&str, &str)| v1::StandbyManager {
            process: Some(v1::ManagerProcess {
                instance: 1,
                address: address.to_owned(),
                host_name: String::new(),
            }),
            boot_id: kernel.to_owned(),
            ..Default::default()
        };
        let heard = ["b:1", "c:1"].into_iter().zip(kernels).map(standby).collect();
        let mut status = site(&[("x", "1", "abc"), ("y", backup, "abc")]);
        status.managers = Some(v1::ManagerGroup {
            active: Some(v1::ManagerProcess::default()),
            listed: Vec::new(),
        });
        status.units.push(v1::UnitStatus {
            standbys: Some(v1::StandbyManagers { heard }),
            ..Default::default()
        });
        kinds(status).contains(&Kind::OneHost)
    };
    assert!(is_found("1", ["2", "3"]));
    assert!(!is_found("2", ["2", "3"]) && !is_found("1", ["1", "1"]));
}

#[test]
fn a_service_whose_members_do_not_report_is_noted() {
    let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc")]);
    status.regions[0].owner = "a:1".to_owned();
    assert_eq!(owners::note(&status.clone().into()), None);
    status.pairs.clear();
    assert!(
        Health::of(&status.into())
            .notes
            .concat()
            .contains("p: no member of a pair reports")
    );
}

#[test]
fn no_command_is_offered_that_overwrites_a_restored_region() {
    let command = |generation| {
        let mut status = site(&[("a", "1", "abc")]);
        status.regions[0].generation = generation;
        let member = &mut status.pairs[0].members[0];
        member.set_state(v1::MemberState::Holding);
        member.held = Some(v1::HeldState {
            region: vec![1; 16],
            ..Default::default()
        });
        problems(&status.into()).remove(0).remedies.remove(0).command
    };
    assert_eq!(
        [command(0), command(1)],
        [Some("outlive rehome p".to_owned()), None]
    );
}

#[test]
fn a_member_whose_history_parts_is_named_and_no_command_overwrites_the_region() {
    for (members, kind) in [(1, Kind::Holding), (3, Kind::MemberWarning)] {
        let mut status = site(&[("a", "1", "abc"), ("b", "2", "abc"), ("c", "3", "abc")][..members]);
        let member = &mut status.pairs[0].members[members - 1];
        member.set_state(v1::MemberState::Holding);
        member.missing = format!("{}: it has more", outlive::status::Condition::Forked.words());
        member.conditions = only(v1::Condition::Forked);
        member.held = Some(v1::HeldState::default());
        let problem = problems(&status.into()).remove(0);
        assert!(
            problem.kind == kind && problem.text.contains("it has more"),
            "{problem}"
        );
        assert_eq!(problem.remedies[0].command, None);
    }
}

#[test]
fn a_unit_of_another_authority_is_not_taken_for_a_stopped_one() {
    let unit = v1::UnitStatus {
        member: Some(v1::UnitMember {
            away: "the server at a:1 cannot be trusted (UnknownIssuer): take the context file".to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let status = v1::StatusResponse {
        units: vec![unit, v1::UnitStatus::default()],
        ..Default::default()
    };
    let problems = problems(&status.into());
    assert!(problems.iter().any(|it| it.text.ends_with("another authority")));
}

#[test]
fn a_check_is_not_ok_before_members_can_have_reported() {
    for (listening_ms, is_ok) in [(100, false), (2_000, true)] {
        let status = StatusView::from(v1::StatusResponse {
            listening_ms: Some(listening_ms),
            ..Default::default()
        });
        let mut health = Health::of(&status);
        assert_eq!(health.require_reports(&status).is_none(), is_ok);
        assert_eq!(health.is_ok(), is_ok);
    }
}

#[test]
fn the_last_service_is_shown_only_for_a_member_that_reports_it() {
    let shown = |served_ago_ms, has_never_served| {
        let mut member = v1::MemberStatus {
            served_ago_ms,
            has_never_served,
            silent_ms: 500,
            ..Default::default()
        };
        member.set_state(v1::MemberState::Backup);
        super::views::last_served(&member.into())
    };
    assert_eq!(shown(Some(4_500), false).as_deref(), Some("5 s ago"));
    assert_eq!(shown(Some(7_200_000), false).as_deref(), Some("2 h ago"));
    assert_eq!(shown(None, true).as_deref(), Some("not yet"));
    assert_eq!(shown(None, false), None);
}

#[test]
fn an_idle_member_has_a_reason_only_if_it_gave_one() {
    for state in [v1::MemberState::Starting, v1::MemberState::Stopped] {
        let said = |why: &str| {
            let member = v1::MemberStatus {
                state: state.into(),
                why: why.to_owned(),
                ..Default::default()
            };
            pairs::why_idle(&member.into())
        };
        assert_eq!(said("it was told to"), said("") + ": it was told to");
    }
}

#[test]
fn a_program_shows_the_protection_of_its_primary_and_of_members_that_differ() {
    use v1::MemberState::{Backup, Gone, Primary};
    use v1::Protection::{Gate, TrustedSyncs, Unspecified, WaitingWrites};
    let member = |address: &str, state: v1::MemberState, protection: v1::Protection| v1::MemberStatus {
        address: address.to_owned(),
        state: state.into(),
        protection: protection.into(),
        ..Default::default()
    };
    let shown = |members| {
        let pair = v1::PairStatus {
            members,
            ..Default::default()
        };
        super::views::protections(&pair.into())
    };
    let busy = |recent_us| v1::MemberStatus {
        gate: Some(v1::GateWaits {
            packets: 9,
            held: 4,
            waited_us: 6000,
            recent_us,
        }),
        ..member("a", Primary, Gate)
    };
    let all = vec![
        member("b", Backup, WaitingWrites),
        busy(1200),
        member("c", Backup, Gate),
        member("d", Gone, TrustedSyncs),
    ];
    let expected = [
        "packets wait for earlier writes (4 of 9 packets held, lately for 1200 us)",
        "on b, each write waits for its commit",
    ];
    assert_eq!(shown(all), expected);
    assert_eq!(
        shown(vec![busy(0)]),
        ["packets wait for earlier writes (4 of 9 packets held)"]
    );
    assert_eq!(
        shown(vec![member("b", Backup, TrustedSyncs)]),
        ["only synced writes are safe"]
    );
    assert_eq!(
        shown(vec![
            member("a", Primary, WaitingWrites),
            member("b", Backup, Gate)
        ]),
        ["each write waits for its commit"]
    );
    assert!(shown(vec![member("a", Primary, Unspecified)]).is_empty());
}
