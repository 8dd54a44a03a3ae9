//! The ranks of a job commit together or fail together, and a new job replaces the old one.

use outlive::group::{Group, JoinOptions, Rank};
use outlive_testing::Server;
use outlive_testing::job::{join, on_each, peers};

/// The exit code of each rank.
fn save(job: &mut [Rank], step: u8) -> Vec<u8> {
    on_each(job, |rank| code(rank.save(step.into(), &[&[step]])))
}

fn code<T>(outcome: outlive::Result<T>) -> u8 {
    outcome.map_or_else(|error| error.exit_code(), |_| 0)
}

/// The shards of all ranks that have saved.
fn stored(rank: &Rank) -> Vec<u8> {
    let shards = (0..rank.saved_ranks()).flat_map(|of| rank.shards(of).expect("a whole commit"));
    shards
        .flat_map(|mut it| it.read_all().expect("a whole commit"))
        .collect()
}

#[test]
fn survivors_of_a_replaced_job_neither_commit_nor_fence() {
    let server = Server::in_memory("32MiB");
    let group = Group::new(&server.session(), "g");
    let (mut unsaved, mut old) = (join(&group, 2), join(&group, 2));
    assert_eq!(save(&mut old, 1), [0, 0]);
    let mut new = join(&group, 2);
    // The old ranks still own their regions, and try more often than those have slots.
    (2..8).for_each(|step| assert_eq!(save(&mut old, step), [8, 8]));
    assert_eq!(stored(&new[1]), [1, 1]);
    assert_eq!(save(&mut new, 2), [0, 0]);
    assert_eq!(save(&mut unsaved, 9), [8, 8]);
    assert_eq!(save(&mut new, 3), [0, 0]);
    assert_eq!(stored(&join(&group, 2)[0]), [3, 3]);
}

#[test]
fn a_rank_that_is_ahead_or_has_no_room_fails_all_and_overwrites_nothing() {
    let server = Server::in_memory("32MiB");
    let group = Group::new(&server.session(), "g");
    let mut job = join(&group, 2);
    assert_eq!(save(&mut job, 1), [0, 0]);
    for _ in 0..5 {
        let ahead = |rank: &mut Rank| code(rank.save(2 + u64::from(rank.number()), &[b"x"]));
        assert_eq!(on_each(&mut job, ahead), [2, 2]);
    }
    let large = |rank: &mut Rank| code(rank.save(2, &[&vec![0; (rank.number() as usize) << 23]]));
    assert_eq!(on_each(&mut job, large), [6, 6]);
    assert_eq!(stored(&job[0]), [1, 1]);
    assert_eq!(save(&mut job, 2), [0, 0]);
}

#[test]
fn another_number_of_ranks_fences_nothing_unless_it_reshards() {
    let server = Server::in_memory("32MiB");
    let group = Group::new(&server.session(), "g");
    let (mut three, mut options) = (join(&group, 3), JoinOptions::default());
    assert_eq!(save(&mut three, 1), [0; 3]);
    assert_eq!(
        on_each(peers(2, None), |it| code(group.join(it, &options))),
        [2, 2]
    );
    assert_eq!(save(&mut three, 2), [0; 3]);
    drop(three);
    options.reshards = true;
    let mut two = on_each(peers(2, None), |it| group.join(it, &options).unwrap());
    assert_eq!((two[1].step(), stored(&two[1])), (Some(2), vec![2; 3]));
    assert_eq!(save(&mut two, 3), [0, 0]);
    assert_eq!(group.member_regions().unwrap().len(), 2);
}

#[test]
fn a_job_commits_after_a_restart_of_the_unit_and_without_a_manager() {
    let mut server = Server::on_file("32MiB");
    let group = Group::new(&server.session(), "g");
    let mut job = join(&group, 2);
    assert_eq!(save(&mut job, 1), [0, 0]);
    server.restart();
    assert_eq!(save(&mut job, 2), [0, 0]);
    server.stop_manager();
    assert_eq!(save(&mut job, 3), [0, 0]);
    server.resume_manager();
    assert_eq!(stored(&job[0]), [3, 3]);
}

#[test]
fn a_missing_region_fails_all_ranks_instead_of_starting_one_anew() {
    let server = Server::in_memory("32MiB");
    let group = Group::new(&server.session(), "g");
    assert_eq!(save(&mut join(&group, 2), 1), [0, 0]);
    server.session().delete("g.1").unwrap();
    assert_eq!(
        on_each(peers(2, None), |it| code(group.join(it, &JoinOptions::default()))),
        [3, 3]
    );
}
