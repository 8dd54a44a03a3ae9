//! A heap grows while it is in use.

use outlive_testing::Server;

use crate::*;

fn part(heap: &mut Heap, number: u8) -> &mut [u8] {
    heap.slice(&number.to_string(), DATA).unwrap()
}

#[test]
fn nothing_moves_and_the_standby_follows() {
    for options in each_finder() {
        let server = Server::in_memory("64MiB");
        let (session, process) = (server.session(), server.process());
        let mut heap = own(&process.session(), &options);
        let mut standby = open(&session, "b");
        let start = part(&mut heap, 0).as_ptr();
        for number in 0..8 {
            part(&mut heap, number).fill(number + 1);
            // Every other part is uncommitted when the next one is allocated.
            if number % 2 == 1 {
                commit(&mut heap);
                follow(&mut standby);
            }
        }
        assert_eq!(part(&mut heap, 0).as_ptr(), start);
        process.kill();
        for mut heap in [standby, open(&session, "c")]
            .into_iter()
            .map(|it| it.own().unwrap())
        {
            assert!((0..8).all(|number| part(&mut heap, number) == [number + 1; DATA]));
            assert_eq!(heap.status().unwrap().used / DATA, 8);
        }
    }
}

#[test]
fn a_rollback_keeps_the_new_size_and_clears_the_new_pages() {
    for options in each_finder() {
        let server = Server::in_memory("32MiB");
        let mut heap = own(&server.session(), &options);
        let empty = heap.status().unwrap();
        for _ in 0..3 {
            heap.allocate(DATA, 8).unwrap();
        }
        heap.rollback().unwrap();
        let status = heap.status().unwrap();
        assert!(status.size > 3 * DATA && status.used == empty.used);
        assert!(
            heap.slice::<u8>("all", 3 * DATA)
                .unwrap()
                .iter()
                .all(|byte| *byte == 0)
        );
        commit(&mut heap);
    }
}

#[test]
fn a_heap_that_cannot_grow_says_why_and_goes_on() {
    for (max_size, why) in [(None, "its unit has no more room"), (Some(1 << 20), "max_size")] {
        let (server, mut options) = (Server::in_memory("20MiB"), options("a"));
        options.max_size = max_size;
        let mut heap = own(&server.session(), &options);
        assert!(heap.allocate(usize::MAX, 8).is_err() && !heap.status().unwrap().is_full);
        let blocks = Vec::from_iter(std::iter::from_fn(|| heap.allocate(50_000, 8).ok()));
        let full = heap.allocate(50_000, 8).unwrap_err();
        assert!(heap.explain(&full).contains(why), "{}", heap.explain(&full));
        assert!(blocks.len() >= 20 && heap.status().unwrap().is_full);
        heap.free(blocks[3]).unwrap();
        assert!(!heap.status().unwrap().is_full);
        commit(&mut heap);
    }
}

#[test]
fn a_heap_does_not_grow_into_another_one() {
    let (server, mut options) = (Server::in_memory("32MiB"), options("a"));
    options.address = outlive_heap::Address::At(0x1f_0000_0000);
    let mut heap = own(&server.session(), &options);
    options.address = outlive_heap::Address::At(0x1f_000a_0000);
    let above = Heap::open(&server.session(), "above", &options)
        .unwrap()
        .own()
        .unwrap();
    part(&mut heap, 0);
    let full = heap.allocate(DATA, 8).unwrap_err();
    assert!(matches!(full, Error::Full { .. }));
    assert!(heap.explain(&full).contains("another heap"));
    above.close().unwrap();
    heap.allocate(DATA, 8).unwrap();
    commit(&mut heap);
}

#[test]
fn a_first_block_may_be_larger_than_the_heap_but_not_by_far() {
    let server = Server::in_memory("64MiB");
    let mut heap = own(&server.session(), &options("a"));
    assert!(matches!(heap.allocate(3 << 20, 8), Err(Error::Full { .. })));
    heap.allocate(2 << 20, 8).unwrap();
    commit(&mut heap);
}
