use outlive_proto::v1;

use super::*;
use crate::health::Health;

fn process(host: &str) -> v1::ManagerProcess {
    v1::ManagerProcess {
        instance: host.bytes().map(u64::from).sum(),
        address: format!("{host}:1"),
        host_name: host.to_owned(),
    }
}

fn standby(host: &str) -> v1::StandbyManager {
    v1::StandbyManager {
        process: Some(process(host)),
        units: 3,
        reached_units: 3,
        ..Default::default()
    }
}

/// Units and configured managers on a, b and c. The manager on a is active.
fn site(heard: &[v1::StandbyManager]) -> v1::StatusResponse {
    let unit = |host: &str| v1::UnitStatus {
        member: Some(v1::UnitMember {
            host: host.to_owned(),
            ..Default::default()
        }),
        standbys: Some(v1::StandbyManagers {
            heard: heard.to_vec(),
        }),
        ..Default::default()
    };
    v1::StatusResponse {
        units: ["a", "b", "c"].map(unit).into(),
        managers: Some(v1::ManagerGroup {
            active: Some(process("a")),
            listed: ["a:1", "b:1", "c:1"].map(str::to_owned).into(),
        }),
        ..Default::default()
    }
}

fn kinds(status: v1::StatusResponse) -> Vec<Kind> {
    let problems = Health::of(&status.into()).problems;
    problems.iter().map(|problem| problem.kind).collect()
}

#[test]
fn one_standby_is_enough_and_the_lack_of_another_is_a_notice() {
    assert_eq!(kinds(site(&[standby("b"), standby("c")])), []);
    let one = site(&[standby("c")]);
    let roles: Vec<_> = list(&one.clone().into()).iter().map(|it| it.role).collect();
    assert_eq!(roles, [Role::Active, Role::Standby, Role::Missing]);
    assert!(Health::of(&one.clone().into()).is_ok());
    assert_eq!(kinds(one), [Kind::StandbyLost]);
    assert_eq!(kinds(site(&[])), [Kind::NoStandby]);
}

#[test]
fn a_standby_counts_only_if_it_could_take_over_after_the_loss_of_the_active_host() {
    let flaws: [fn(&mut v1::StandbyManager); 7] = [
        |it| it.obstacle = "its certificate has expired".to_owned(),
        |it| it.silent_ms = 1_000,
        |it| it.reached_units = 2,
        // A replaced unit was taken out of its list, and the new one was not put in.
        |it| (it.reached_units, it.units) = (2, 2),
        |it| it.lacks_etcd = true,
        |it| it.process.as_mut().unwrap().address = "a:2".to_owned(),
        |it| it.process.as_mut().unwrap().instance = process("a").instance,
    ];
    for flaw in flaws {
        let mut standby = standby("b");
        flaw(&mut standby);
        assert_eq!(kinds(site(&[standby.clone()])), [Kind::NoStandby], "{standby:?}");
    }
}

#[test]
fn a_member_must_reach_each_manager_and_unit_that_runs() {
    let is_named = |mut status: v1::StatusResponse, port: &str| {
        status.pairs.push(v1::PairStatus {
            members: vec![v1::MemberStatus {
                state: v1::MemberState::Backup.into(),
                missed: vec![port.to_owned()],
                ..Default::default()
            }],
            ..Default::default()
        });
        let mut problems = Health::of(&status.into()).problems.into_iter();
        problems.any(|it| it.kind == Kind::NotReady && it.text.ends_with(port))
    };
    assert!(is_named(site(&[standby("b"), standby("c")]), "b:1"));
    assert!(!is_named(site(&[standby("c")]), "b:1"));
    let mut status = with_units("abc", 3);
    assert!(is_named(status.clone(), "b:2"));
    status.units[1].member.as_mut().unwrap().away = "refused".to_owned();
    assert!(!is_named(status, "b:2"));
}

#[test]
fn a_members_clock_must_be_near_the_managers() {
    let is_named = |clock_skew_ms| {
        let mut status = site(&[]);
        let member = v1::MemberStatus {
            state: v1::MemberState::Backup.into(),
            clock_skew_ms,
            ..Default::default()
        };
        status.pairs.push(v1::PairStatus {
            members: vec![member],
            ..Default::default()
        });
        let mut problems = Health::of(&status.into()).problems.into_iter();
        problems.any(|it| it.kind == Kind::NotReady && it.text.contains("differs from the manager's"))
    };
    assert_eq!([299_000, 300_000].map(is_named), [false, true]);
}

#[test]
fn a_members_clock_must_fit_the_certificate_of_each_standby() {
    let is_named = |unix_ms, has_expired: bool| {
        let mut new = standby("c");
        (new.valid_from_unix_ms, new.valid_until_unix_ms) = (1_000, 3_000);
        let mut status = site(&[standby("b"), new]);
        status.certificates.push(v1::CertificateEnd {
            holder: v1::CertificateHolder::Standby.into(),
            name: "c:1".to_owned(),
            left_ms: (!has_expired).into(),
            ..Default::default()
        });
        let state = v1::MemberState::Backup.into();
        let members = vec![v1::MemberStatus {
            state,
            unix_ms,
            ..Default::default()
        }];
        status.pairs.push(v1::PairStatus {
            members,
            ..Default::default()
        });
        let mut problems = Health::of(&status.into()).problems.into_iter();
        problems.any(|it| it.kind == Kind::NotReady && it.text.ends_with("would not trust c:1"))
    };
    assert_eq!(
        [0, 999, 2_000, u64::MAX].map(|unix_ms| is_named(unix_ms, false)),
        [false, true, false, true]
    );
    assert!(!is_named(u64::MAX, true), "the manager's clock agrees");
}

#[test]
fn a_standby_does_not_vouch_for_the_ports_of_its_own_host() {
    let judged = |missed: usize| {
        let mut unfit = standby("b");
        (unfit.reached_units, unfit.missed) = (2, "unit:2: its data port is closed".to_owned());
        let mut status = site(&[unfit, standby("c")]);
        status.units[missed].member.as_mut().unwrap().address = "unit:2".to_owned();
        kinds(status)
    };
    assert_eq!(judged(0), [Kind::StandbyLost]);
    assert_eq!(judged(2), [Kind::NoStandby, Kind::StandbyLost]);
}

#[test]
fn an_active_manager_without_the_list_is_blamed_for_its_unprobed_standbys() {
    let mut unprobed = standby("b");
    unprobed.obstacle = "the active manager does not reach it at an address in --manager".to_owned();
    unprobed.has_list = Some(true);
    let mut status = site(&[unprobed]);
    status.managers.as_mut().unwrap().listed.clear();
    let problem = Health::of(&status.into()).problems.remove(0);
    assert_eq!(problem.kind, Kind::NoStandby);
    assert!(problem.text.ends_with("a:1 runs without --manager"));
}

/// A site with units on these hosts, of which the standbys reach so many.
fn with_units(hosts: &str, reached_units: u32) -> v1::StatusResponse {
    let heard = ["b", "c"].map(|host| v1::StandbyManager {
        units: hosts.len().try_into().unwrap(),
        reached_units,
        ..standby(host)
    });
    let mut status = site(&heard);
    status.units.resize(hosts.len(), status.units[0].clone());
    for (unit, host) in status.units.iter_mut().zip(hosts.chars()) {
        unit.member.as_mut().unwrap().host = host.into();
        unit.data_address = format!("{host}:2");
    }
    status
}

#[test]
fn the_remedy_for_an_unfit_standby_fits_the_cause() {
    let advice = |status: v1::StatusResponse| problems(&status.into())[0].remedies[0].advice;
    let mut unit_down = with_units("abc", 2);
    assert!(advice(unit_down.clone()).contains("data port"));
    unit_down.units[2].member.as_mut().unwrap().away = "refused".to_owned();
    assert_eq!(advice(unit_down), "Start the unreachable units");
    let mut crowded = with_units("aabc", 4);
    let mut beside = standby("a");
    beside.process.as_mut().unwrap().instance = 0;
    crowded.units[0].standbys.as_mut().unwrap().heard.push(beside);
    assert_eq!(advice(crowded), SPREAD_UNITS);
}

#[test]
fn a_standby_must_reach_every_unit_and_no_host_may_have_half_of_them() {
    assert_eq!(kinds(with_units("abcde", 5)), []);
    assert_eq!(kinds(with_units("abcde", 4)), [Kind::NoStandby]);
    assert_eq!(kinds(with_units("abbcc", 5)), []);
    assert_eq!(kinds(with_units("abbc", 4)), [Kind::OneHost]);
}

#[test]
fn a_standby_cannot_replace_a_host_with_a_unit_unless_three_have_one() {
    assert_eq!(kinds(with_units("ab", 2)), [Kind::NoStandby]);
    assert_eq!(kinds(with_units("b", 1)), [Kind::NoStandby]);
    assert_eq!(kinds(with_units("u", 1)), []);
}

#[test]
fn standbys_that_do_not_know_their_listed_address_are_not_missed() {
    assert_eq!(kinds(site(&[standby("inner-b"), standby("inner-c")])), []);
}

#[test]
fn units_of_an_earlier_build_leave_the_standbys_unknown() {
    let mut status = site(&[standby("b"), standby("c")]);
    (status.units[0].standbys, status.units[1].standbys) = (None, None);
    assert_eq!(kinds(status.clone()), []);
    status.units[2].standbys = None;
    assert_eq!(kinds(status), [Kind::Unknown]);
}

#[test]
fn a_single_manager_is_a_note() {
    let mut status = site(&[]);
    status.managers.as_mut().unwrap().listed.clear();
    let health = Health::of(&status.into());
    assert!(health.problems.is_empty() && health.notes[0].starts_with("one manager"));
}

#[test]
fn etcd_needs_a_member_to_spare() {
    let with = |members, silent| {
        let mut status = site(&[standby("b"), standby("c")]);
        status.etcd = Some(v1::EtcdStatus {
            endpoints: vec![String::new(); members],
            silent: vec![String::new(); silent],
            ..Default::default()
        });
        kinds(status)
    };
    assert_eq!([with(3, 0), with(5, 1), with(1, 0)], [[]; 3]);
    assert_eq!([with(3, 1), with(5, 2)], [[Kind::EtcdNoSpare]; 2]);
    let on = |endpoints: [&str; 3]| {
        let mut status = site(&[standby("b"), standby("c")]);
        status.etcd = Some(v1::EtcdStatus {
            endpoints: endpoints.map(str::to_owned).into(),
            ..Default::default()
        });
        kinds(status)
    };
    assert_eq!(on(["http://a:1", "http://b:1", "http://c:1"]), []);
    assert_eq!(
        on(["http://a:1", "http://a:2", "http://c:1"]),
        [Kind::EtcdNoSpare]
    );
}

#[test]
fn the_members_of_etcd_must_reach_each_other() {
    let mut status = site(&[standby("b"), standby("c")]);
    status.etcd = Some(v1::EtcdStatus {
        endpoints: vec![String::new(); 3],
        unlinked: vec!["b and c".to_owned()],
        ..Default::default()
    });
    assert_eq!(kinds(status), [Kind::EtcdNoSpare]);
}

#[test]
fn a_single_etcd_must_not_share_a_host_with_the_site() {
    let at = |url: &str| {
        let mut status = site(&[standby("b"), standby("c")]);
        status.etcd = Some(v1::EtcdStatus {
            endpoints: vec![url.to_owned()],
            ..Default::default()
        });
        kinds(status)
    };
    assert_eq!(
        [at("http://b:1"), at("http://localhost:1")],
        [[Kind::EtcdNoSpare]; 2]
    );
    assert_eq!(at("http://elsewhere:1"), []);
}
