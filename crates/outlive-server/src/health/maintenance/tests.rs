use std::net::IpAddr;

use outlive_proto::v1;

use super::*;

/// The hosts a, b and c with a unit each, the only manager on c, and a pair on a and b.
fn site() -> v1::StatusResponse {
    let unit = |host: &str| v1::UnitStatus {
        id: host.into(),
        media_bytes: 100,
        free_bytes: 100,
        member: Some(v1::UnitMember {
            id: host.into(),
            address: format!("{host}.test:7782"),
            host: format!("{host}.test"),
            ..Default::default()
        }),
        ..Default::default()
    };
    let copy = |host: &str| v1::RegionMember {
        unit: host.into(),
        host: format!("{host}.test"),
        reachable: true,
        state: v1::CopyState::InSync.into(),
        ..Default::default()
    };
    let member = |number: u8, state: v1::MemberState| v1::MemberStatus {
        state: state.into(),
        address: format!("member-{number}"),
        host: format!("192.0.2.{number}"),
        host_name: format!("machine-{number}"),
        ..Default::default()
    };
    v1::StatusResponse {
        units: ["a", "b", "c"].map(unit).into(),
        managers: Some(v1::ManagerGroup {
            active: Some(v1::ManagerProcess {
                address: "c.test:7780".to_owned(),
                ..Default::default()
            }),
            listed: Vec::new(),
        }),
        regions: vec![v1::Region {
            name: "p".to_owned(),
            owner_alive: true,
            readers: 1,
            copies: 3,
            min_copies: 2,
            members: ["a", "b", "c"].map(copy).into(),
            ..Default::default()
        }],
        pairs: vec![v1::PairStatus {
            name: "p".to_owned(),
            members: vec![
                member(1, v1::MemberState::Primary),
                member(2, v1::MemberState::Backup),
            ],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn resolve(name: &str) -> Vec<IpAddr> {
    let known = ["a.test", "b.test", "c.test"].into_iter().zip(1..);
    let found = known.filter(|(it, _)| *it == name);
    found.map(|(_, number)| [192, 0, 2, number].into()).collect()
}

fn judge(name: &str, change: impl FnOnce(&mut v1::StatusResponse)) -> Maintenance {
    let mut status = site();
    change(&mut status);
    let status = StatusView::from(status);
    let host = Host::find(&status, name, resolve).unwrap();
    Maintenance::of(&status, &host, &status.regions, &[])
}

#[track_caller]
fn assert_prevented(judged: &Maintenance, words: &str) {
    assert!(
        judged.obstacles.iter().any(|it| it.text.contains(words)),
        "{judged:?}"
    );
    assert!(judged.moves.is_empty(), "{judged:?}");
}

#[test]
fn each_name_of_a_host_finds_its_primary() {
    for name in ["a.test", "A.test", "192.0.2.1", "machine-1"] {
        let judged = judge(name, |_| {});
        assert_eq!(judged.moves, [("p".to_owned(), "member-2".to_owned())], "{name}");
        assert!(!judged.obstacles.is_empty());
    }
    assert!(Host::find(&site().into(), "d.test", resolve).is_none());
}

#[test]
fn machines_behind_one_gateway_stay_apart() {
    let judged = judge("machine-1", |it| {
        it.pairs[0]
            .members
            .iter_mut()
            .for_each(|it| it.host = "192.0.2.9".to_owned());
    });
    assert_eq!(judged.moves.len(), 1, "{judged:?}");
}

#[test]
fn a_backup_may_go_down_whatever_it_warns_of_and_also_during_a_pause() {
    let judged = judge("b.test", |it| {
        it.pairs[0].members[1].warning = "it has an older program".to_owned();
        it.pairs[0].paused = true;
    });
    assert_eq!(judged.obstacles, []);
    assert!(judged.has_backups && judged.notes[0].contains("--prefer"));
}

#[test]
fn a_service_is_not_moved_during_a_pause_or_without_a_fit_backup() {
    assert_prevented(&judge("a.test", |it| it.pairs[0].paused = true), "is paused");
    assert_prevented(
        &judge("a.test", |it| it.pairs[0].members.truncate(1)),
        "no backup",
    );
    let stuck = judge("a.test", |it| {
        it.pairs[0].members[1].why = "it is stuck".to_owned()
    });
    assert_prevented(&stuck, "it is stuck");
}

#[test]
fn a_host_stays_while_data_a_quorum_or_a_service_may_depend_on_it() {
    let prevented =
        |words, change: fn(&mut v1::StatusResponse)| assert_prevented(&judge("b.test", change), words);
    prevented("commits only with its mirror", |it| it.regions[0].min_copies = 3);
    prevented("region p", |it| it.regions[0].members[2].reachable = false);
    prevented("not known that member-1 serves", |it| {
        it.pairs[0].members[0].silent_ms = 2000
    });
    prevented("has just begun", |it| {
        (it.listening_ms, it.manager_generation) = (Some(1), 2)
    });
    prevented("etcd has no majority", |it| {
        it.etcd.get_or_insert_default().endpoints = vec!["https://b.test:2379".to_owned()];
    });
    assert_prevented(&judge("c.test", |_| {}), "no other host has a manager");
}

#[test]
fn an_only_copy_counts_on_its_host_and_while_it_is_in_use() {
    let single = |host: &str, owner_alive| {
        let region = v1::Region {
            name: "r".to_owned(),
            owner_alive,
            single_copy: Some(v1::SingleCopy {
                host: host.to_owned(),
                is_intended: true,
            }),
            ..Default::default()
        };
        judge("b.test", |it| it.regions.push(region))
    };
    assert_prevented(
        &single("b.test", true),
        "the only copy of region r is on this host",
    );
    assert_eq!(single("a.test", true).obstacles, []);
    let unused = single("b.test", false);
    assert!(unused.obstacles.is_empty() && unused.notes[0].contains("nothing uses it"));
}

#[test]
fn an_owner_that_is_no_member_keeps_its_host_up() {
    let status = StatusView::from(site());
    let host = Host::find(&status, "b.test", resolve).unwrap();
    let from = |peer: &str| {
        Maintenance::of(
            &status,
            &host,
            &status.regions,
            &[("p".to_owned(), peer.to_owned())],
        )
    };
    assert_prevented(&from("192.0.2.2:4000"), "writes to region p");
    assert_eq!(from("192.0.2.3:4000").obstacles, []);
}
