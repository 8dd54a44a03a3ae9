//! The heaps of a group's ranks resume at the same step, whichever rank dies when.

use outlive::group::{Group, JoinOptions, Rank};
use outlive_heap::{Error, Heap, Options};
use outlive_testing::Server;
use outlive_testing::job::{join, on_each, peers};

use crate::{DATA, data, each_finder};

fn heap_of(rank: &Rank) -> Heap {
    Heap::of_rank(rank, &Options::new(512 << 10)).unwrap()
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
            let mut rank = group.join(peers, &JoinOptions::default()).ok()?;
            let (mut heap, resumed) = (Heap::of_rank(&rank, &options).unwrap(), rank.step().unwrap_or(0));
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
    let mut rank = join(&Group::new(&server.session(), "g"), 1).remove(0);
    let mut heap = heap_of(&rank);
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
    let mut rank = join(&group, 1).remove(0);
    let mut heap = heap_of(&rank);
    data(&mut heap)[0] = 1;
    heap.commit_with(&mut rank, 1).unwrap();
    for step in [2, 3] {
        heap.slice::<u64>("more", 250_000).unwrap()[249_999] = step;
        heap.commit_with(&mut rank, step).unwrap();
        data(&mut heap)[0] = 9;
        heap.rollback().unwrap();
    }
    let mut next = heap_of(&join(&group, 1)[0]);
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
fn a_changed_type_is_refused_and_a_migration_counts_with_the_next_commit() {
    let server = Server::in_memory("16MiB");
    let mut rank = join(&Group::new(&server.session(), "g"), 1).remove(0);
    let mut old = heap_of(&rank);
    *old.value::<u32>("count").unwrap() = 7;
    old.commit_with(&mut rank, 1).unwrap();
    let mut options = Options::new(0).expect::<u64>("count", 1);
    assert!(Heap::of_rank(&rank, &options).is_err());
    (options.layout, options.migrates_from) = (1, vec![0]);
    let mut new = Heap::of_rank(&rank, &options).unwrap();
    let convert = |heap: &mut Heap, _| {
        *heap.value::<u64>("count")? = heap.take_slice::<u32>("count", 1)?[0].into();
        Ok::<_, Error>(())
    };
    new.migrate(convert).unwrap();
    assert_eq!(*heap_of(&rank).value::<u32>("count").unwrap(), 7);
    new.commit_with(&mut rank, 2).unwrap();
    assert!(
        old.commit_with(&mut rank, 3).is_err(),
        "a second heap replaces the first"
    );
    assert_eq!(
        *Heap::of_rank(&rank, &options)
            .unwrap()
            .value::<u64>("count")
            .unwrap(),
        7
    );
}
