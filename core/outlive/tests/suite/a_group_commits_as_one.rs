//! A reader of a group gets all shards of one step, whatever dies when.

use outlive::group::{Group, Member, Shard};
use outlive::{Error, Session};
use outlive_media::simulated::Random;

use crate::support::{Server, primary_of};

fn save(member: &mut Member, step: u8) -> outlive::Result<Shard> {
    member.save([vec![step; 100].into()])
}

/// The first byte of the note, and of each shard.
fn steps(session: &Session, group: &Group) -> Vec<u8> {
    let manifest = group.manifest().expect("a whole commit").expect("a whole commit");
    let step = |shard: &Shard| {
        let (mut backup, mut step) = (session.backup(&shard.region).expect("a whole commit"), [0]);
        backup
            .read_range(shard.sequence, 0, &mut step)
            .expect("a whole commit");
        step[0]
    };
    [manifest.note[0]]
        .into_iter()
        .chain(manifest.shards.iter().map(step))
        .collect()
}

#[test]
fn the_last_commit_stays_whole_however_often_a_step_fails() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let group = Group::new(&session, "g");
    assert_eq!(group.manifest().unwrap(), None);
    let mut random = Random::new(1);
    let mut committed = 0;
    for step in 0..20 {
        // Each step is a new job, which knows only what the regions say.
        let mut coordinator = group.coordinator().unwrap();
        let mut shards = vec![save(&mut group.member(0), step).unwrap()];
        if step % 8 == 0 || random.below(2) == 0 {
            shards.push(save(&mut group.member(1), step).unwrap());
        }
        if step % 8 == 0 {
            coordinator.commit(shards, [step]).unwrap();
            committed = step;
        }
        assert_eq!(steps(&session, &group), [committed; 3]);
    }
}

#[test]
fn a_member_that_runs_ahead_overwrites_nothing_that_can_be_committed() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let group = Group::new(&session, "g");
    let (mut coordinator, mut member) = (group.coordinator().unwrap(), group.member(0));
    let [first, second, third, _] = [1, 2, 3, 4].map(|step| save(&mut member, step).unwrap());
    assert!(matches!(save(&mut member, 5), Err(Error::Limit { .. })));
    coordinator.commit(vec![second.clone()], [2]).unwrap();
    save(&mut member, 5).unwrap();
    let foreign = Shard {
        region: "other.0".into(),
        ..third.clone()
    };
    for shards in [vec![first], vec![foreign], vec![second, third.clone()]] {
        assert!(matches!(
            coordinator.commit(shards, [0]),
            Err(Error::Invalid { .. })
        ));
    }
    coordinator.abandon().unwrap();
    save(&mut member, 6).unwrap();
    assert!(matches!(
        coordinator.commit(vec![third], [3]),
        Err(Error::Invalid { .. })
    ));
    assert_eq!(steps(&session, &group), [2, 2]);
}

#[test]
fn a_job_that_was_replaced_changes_nothing() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let group = Group::new(&session, "g");
    let (mut old, mut old_member) = (group.coordinator().unwrap(), group.member(0));
    let late = save(&mut old_member, 1).unwrap();
    let mut new = group.coordinator().unwrap();
    new.commit(vec![save(&mut group.member(0), 2).unwrap()], [2])
        .unwrap();
    assert!(old.commit(vec![late], [1]).unwrap_err().is_fenced());
    assert!(old.abandon().unwrap_err().is_fenced());
    assert!(
        old_member
            .save([vec![3; 2 << 20].into()])
            .unwrap_err()
            .is_fenced()
    );
    assert_eq!(steps(&session, &group), [2, 2]);
}

#[test]
fn shards_and_notes_grow_and_regions_that_are_not_needed_go() {
    let server = Server::in_memory("64MiB");
    let session = server.session();
    let group = Group::new(&session, "g");
    let (mut coordinator, mut member) = (group.coordinator().unwrap(), group.member(0));
    coordinator
        .commit(vec![save(&mut member, 1).unwrap()], [1])
        .unwrap();
    let large = member.save([vec![2; 2 << 20].into()]).unwrap();
    assert_eq!(steps(&session, &group), [1, 1]);
    coordinator.commit(vec![large], vec![2; 2 << 20]).unwrap();
    assert_eq!(steps(&session, &group), [2, 2]);
    coordinator
        .commit(vec![save(&mut group.member(0), 3).unwrap()], [3])
        .unwrap();
    let names: Vec<_> = session
        .regions()
        .unwrap()
        .into_iter()
        .map(|region| region.name)
        .collect();
    assert_eq!(names, ["g", "g.0-1"]);
}

#[test]
fn a_region_with_something_else_is_left_to_its_owner() {
    let server = Server::in_memory("16MiB");
    let (session, primary) = primary_of(&server, "orders");
    primary.append("order 17").unwrap().wait().unwrap();
    let opened = Group::new(&session, "orders").coordinator();
    assert!(matches!(opened, Err(Error::Invalid { .. })));
    primary.append("order 18").unwrap().wait().unwrap();
}
