//! A heap grows while it is in use.

use outlive_testing::Server;

use crate::orders::eventually;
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

fn newest_snapshot(session: &Session) -> u64 {
    session
        .backup("h")
        .unwrap()
        .newest_snapshot()
        .unwrap()
        .unwrap()
        .sequence
}

/// Grows the heap with a root whose last byte is 7. Returns the bytes of the commit.
fn outgrow(heap: &mut Heap, root: &str, bytes: usize) -> u64 {
    let size = heap.status().unwrap().size;
    heap.slice::<u8>(root, bytes).unwrap()[bytes - 1] = 7;
    assert!(heap.status().unwrap().size > size);
    heap.commit().unwrap().wait().unwrap().bytes
}

#[test]
fn a_growth_costs_what_changed() {
    let server = Server::in_memory("96MiB");
    let session = server.session();
    let mut heap = own(&session, &options("a"));
    outgrow(&mut heap, "before", 1 << 20);
    let (mut standby, snapshot) = (open(&session, "b"), newest_snapshot(&session));
    assert!(outgrow(&mut heap, "after", 2 << 20) < 1000);
    commit(&mut heap);
    let updates = session.backup("h").unwrap().read_all().unwrap().updates;
    assert_eq!(
        Vec::from_iter(updates.iter().map(|set| set.bytes[6])),
        [2, 2, 1],
        "versions"
    );
    follow(&mut standby);
    let size = heap.status().unwrap().size;
    heap.close().unwrap();
    for standby in [standby, open(&session, "c")] {
        let mut heap = standby.own().unwrap();
        assert_eq!(heap.slice::<u8>("after", 2 << 20).unwrap().last(), Some(&7));
        assert_eq!(heap.status().unwrap().size, size);
        // The successor must find its own writes to the new part.
        heap.slice::<u8>("after", 2 << 20).unwrap()[(2 << 20) - 2] += 1;
        assert!(heap.has_changes().unwrap());
    }
    assert_eq!(newest_snapshot(&session), snapshot);
}

#[test]
fn an_owner_with_a_larger_size_saves_no_snapshot() {
    let (server, mut larger) = (Server::in_memory("32MiB"), options("b"));
    let session = server.session();
    own(&session, &options("a")).close().unwrap();
    let snapshot = newest_snapshot(&session);
    larger.size = 2 << 20;
    own(&session, &larger).close().unwrap();
    assert_eq!(own(&session, &options("c")).status().unwrap().size, larger.size);
    assert_eq!(newest_snapshot(&session), snapshot);
}

#[test]
fn a_standby_that_cannot_grow_in_place_moves() {
    let server = Server::in_memory("32MiB");
    let (session, mut options) = (server.session(), options("a"));
    let open = |name, options: &Options| Heap::open(&session, name, options).unwrap();
    let first = open("hemmed", &options).own().unwrap();
    let (place, next) = (first.local().addr().get(), open("hemmed", &options));
    first.close().unwrap();
    let mut heap = next.own().unwrap();
    // This one gets the first place, which is free again.
    let standby = open("hemmed", &options);
    options.address = outlive_heap::Address::At(place + (768 << 10));
    let _above = open("above", &options).own().unwrap();
    outgrow(&mut heap, "more", 1 << 20);
    heap.close().unwrap();
    let mut heap = standby.own().unwrap();
    assert_ne!(heap.local().addr().get(), place);
    assert_eq!(heap.slice::<u8>("more", 1 << 20).unwrap().last(), Some(&7));
}

#[test]
fn a_filling_heap_has_its_space_before_it_needs_it() {
    let (server, mut options) = (Server::in_memory("96MiB"), options("a"));
    let session = server.session();
    let region_bytes = || session.describe("h").unwrap().size;
    options.size = 8 << 20;
    own(&session, &options).close().unwrap();
    // The heap has outgrown the size that this owner asks for.
    options.size = 4 << 20;
    let mut heap = own(&session, &options);
    let first = region_bytes();
    for _ in 0..19 {
        heap.allocate(DATA, 8).unwrap();
    }
    commit(&mut heap);
    assert_eq!(region_bytes(), first, "a start-up reserves nothing");
    heap.allocate(DATA, 8).unwrap();
    eventually(|| region_bytes() > first);
    let extended = region_bytes();
    assert_eq!(heap.status().unwrap().size, 8 << 20);
    outgrow(&mut heap, "more", DATA);
    assert_eq!(region_bytes(), extended);
}

#[test]
fn a_heap_within_its_size_reserves_nothing_and_leaves_it_in_short_steps() {
    let (server, mut options) = (Server::in_memory("160MiB"), options("a"));
    let session = server.session();
    let region_mib = || session.describe("h").unwrap().size >> 20;
    options.size = 16 << 20;
    let mut heap = own(&session, &options);
    let mut add_mib = |count| {
        for _ in 0..count {
            heap.allocate(1 << 20, 8).unwrap();
            commit(&mut heap);
        }
        heap.status().unwrap().size >> 20
    };
    assert_eq!((add_mib(15), region_mib()), (16, 40));
    // A growth waits for the space that is being prepared, so none was.
    assert_eq!(add_mib(1), 18);
    // Each next step is short enough to be prepared while the program fills this one.
    for (fill_mib, size_mib, prepared_mib) in [(1, 18, 52), (3, 21, 63)] {
        assert_eq!(add_mib(fill_mib), size_mib);
        eventually(|| region_mib() == prepared_mib);
    }
}

#[test]
fn a_large_heap_grows_by_a_quarter() {
    let (server, mut options) = (Server::on_file("224MiB"), options("a"));
    options.size = 64 << 20;
    let mut heap = own(&server.session(), &options);
    heap.allocate(options.size, 8).unwrap();
    assert_eq!(heap.status().unwrap().size, 80 << 20);
    assert_eq!(server.session().describe("h").unwrap().size >> 20, 200);
}
