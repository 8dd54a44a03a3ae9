//! The heaps of a group's ranks resume at the same step, whichever rank dies when.

use outlive::group::{Group, JoinOptions, Peers, Rank};
use outlive_heap::{Error, Heap, Options};
use outlive_testing::Server;
use outlive_testing::job::{on_each, peers};

use crate::{DATA, data, each_finder};

/// Starts a job of one rank.
fn start(group: &Group) -> (Rank, Heap) {
    start_with(group, &Options::new(512 << 10))
}

fn start_with(group: &Group, options: &Options) -> (Rank, Heap) {
    Heap::join(group, peers(1, None).remove(0), &JoinOptions::default(), options).unwrap()
}

/// Most steps change little. The ranks need their new bases at different steps.
fn advance(data: &mut [u8], rank: u32, step: u64) {
    let mut random = fastrand::Rng::with_seed(step << 8 | u64::from(rank));
    let bytes = if random.u8(..5) == 0 { DATA } else { 9000 };
    data[random.usize(..=DATA - bytes)..][..bytes].fill(random.u8(1..));
}

#[test]
fn a_rank_may_die_at_each_exchange_of_a_resume_and_of_its_commits() {
    let server = Server::in_memory("32MiB");
    let group = Group::new(&server.session(), "g");
    let finders: Vec<_> = each_finder().map(|it| it.finder).collect();
    let mut acknowledged = 0;
    // A join has three exchanges, and a commit has two.
    for (survived, finder) in (0..14).chain(0..5).zip(finders.iter().cycle()) {
        let mut options = Options::new(512 << 10);
        options.finder = *finder;
        let steps = on_each(peers(2, Some((survived / 2 % 2, survived))), |peers| {
            let (mut rank, mut heap) = Heap::join(&group, peers, &JoinOptions::default(), &options).ok()?;
            let resumed = rank.step().unwrap_or(0);
            let mut expected = vec![0; DATA];
            (1..=resumed).for_each(|step| advance(&mut expected, rank.number(), step));
            assert!(
                data(&mut heap) == expected,
                "rank {} is not at step {resumed}",
                rank.number()
            );
            let failed = (resumed + 1..u64::MAX).find(|step| {
                advance(data(&mut heap), rank.number(), *step);
                let start = data(&mut heap).as_ptr();
                heap.touch(start, DATA).unwrap();
                heap.commit_with(&mut rank, *step).is_err()
            });
            Some((resumed, failed? - 1))
        });
        assert_eq!(steps[0], steps[1]);
        if let Some((resumed, reached)) = steps[0] {
            assert!((acknowledged..=acknowledged + 1).contains(&resumed));
            acknowledged = reached;
        }
    }
    assert!(acknowledged >= 25);
}

#[test]
fn a_commit_sends_the_changed_pages_until_a_new_base_is_cheaper() {
    let server = Server::in_memory("16MiB");
    let (mut rank, mut heap) = start(&Group::new(&server.session(), "g"));
    let mut pages_sent = |step: u8, page: u8| {
        data(&mut heap)[usize::from(page) * 4096] = step;
        heap.commit_with(&mut rank, step.into()).unwrap();
        rank.shards(0).unwrap().last().unwrap().bytes() / 4096
    };
    assert_eq!(pages_sent(1, 0), 112);
    assert!((2..10).all(|step| pages_sent(step, 0) == 1));
    let moving: Vec<_> = (10..26).map(|step| pages_sent(step, step)).collect();
    assert_eq!(moving, (2..16).chain([112, 1]).collect::<Vec<_>>());
}

#[test]
fn a_heap_grows_beyond_its_region_and_rolls_back() {
    let server = Server::in_memory("32MiB");
    let group = Group::new(&server.session(), "g");
    let (mut rank, mut heap) = start(&group);
    data(&mut heap)[0] = 1;
    heap.commit_with(&mut rank, 1).unwrap();
    for step in [2, 3] {
        heap.slice::<u64>("more", 250_000).unwrap()[249_999] = step;
        heap.commit_with(&mut rank, step).unwrap();
        data(&mut heap)[0] = 9;
        heap.rollback().unwrap();
    }
    let mut next = start(&group).1;
    assert_eq!(
        (
            data(&mut next)[0],
            next.slice::<u64>("more", 250_000).unwrap()[249_999]
        ),
        (1, 3)
    );
    assert_eq!(group.member_regions().unwrap()[0].name, "g.0-1");
}

#[test]
fn a_changed_type_or_layout_on_one_rank_fails_all_before_the_fence() {
    let server = Server::in_memory("32MiB");
    let (group, same) = (Group::new(&server.session(), "g"), Options::new(512 << 10));
    let job = |second: &Options| {
        on_each(
            peers(2, None).into_iter().zip([&same, second]),
            |(peers, options)| Heap::join(&group, peers, &JoinOptions::default(), options),
        )
    };
    let mut running: Vec<_> = job(&same).into_iter().map(Result::unwrap).collect();
    let mut commit = |step: u32| {
        on_each(&mut running, |(rank, heap)| {
            *heap.value::<u32>("count").unwrap() = step;
            heap.commit_with(rank, step.into()).unwrap();
        });
    };
    commit(1);
    let (retyped, mut renumbered) = (same.clone().expect::<f32>("count", 1), same.clone());
    renumbered.layout = 1;
    for (step, changed, cause) in [(2, retyped, "holds u32"), (3, renumbered, "has layout 0")] {
        for refused in job(&changed) {
            assert!(refused.err().unwrap().to_string().contains(cause));
        }
        commit(step);
    }
}

#[test]
fn a_commit_between_the_check_and_the_fence_is_resumed() {
    let server = Server::in_memory("16MiB");
    let group = Group::new(&server.session(), "g");
    let (mut rank, mut heap) = start(&group);
    heap.commit_with(&mut rank, 1).unwrap();
    let mut former = Some((rank, heap));
    let alone = Peers::new(0, 1, move |own, all| {
        if let Some((mut rank, mut heap)) = former.take() {
            data(&mut heap)[0] = 2;
            heap.commit_with(&mut rank, 2).unwrap();
        }
        all.copy_from_slice(own);
        Ok(())
    });
    let (rank, mut heap) = Heap::join(&group, alone, &JoinOptions::default(), &Options::new(0)).unwrap();
    assert_eq!((rank.step(), data(&mut heap)[0]), (Some(2), 2));
}

#[test]
fn a_migration_counts_with_the_next_commit() {
    let server = Server::in_memory("16MiB");
    let group = Group::new(&server.session(), "g");
    let (mut rank, mut old) = start(&group);
    *old.value::<u32>("count").unwrap() = 7;
    old.commit_with(&mut rank, 1).unwrap();
    let mut options = Options::new(0).expect::<u64>("count", 1);
    (options.layout, options.migrates_from) = (1, vec![0]);
    let convert = |heap: &mut Heap, _| {
        *heap.value::<u64>("count")? = heap.take_slice::<u32>("count", 1)?[0].into();
        Ok::<_, Error>(())
    };
    start_with(&group, &options).1.migrate(convert).unwrap();
    assert_eq!(*start(&group).1.value::<u32>("count").unwrap(), 7);
    let (mut rank, mut new) = start_with(&group, &options);
    new.migrate(convert).unwrap();
    new.rollback().unwrap();
    new.commit_with(&mut rank, 2).unwrap();
    assert!(
        old.commit_with(&mut rank, 3).is_err(),
        "a second heap replaces the first"
    );
    assert_eq!(*start_with(&group, &options).1.value::<u64>("count").unwrap(), 7);
}
