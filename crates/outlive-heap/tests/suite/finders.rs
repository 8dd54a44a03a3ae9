//! What finders see, and what happens to the rest.

use std::io::{Read, Write};

use outlive_heap::Address;
use outlive_testing::Server;

use crate::*;

#[test]
fn writes_of_the_kernel_and_of_other_threads_are_found() {
    find_writes(None);
    if Finder::fastest().is_ok() {
        find_writes(Some(Finder::Pagemap));
    }
}

fn find_writes(finder: Option<Finder>) {
    let (server, mut options) = (Server::in_memory("16MiB"), options("a"));
    options.finder = finder;
    let mut heap = own(&server.session(), &options);
    data(&mut heap);
    commit(&mut heap);
    let (mut reader, mut writer) = std::io::pipe().unwrap();
    for page in 1..90 {
        let bytes = &mut data(&mut heap)[page * 4096..][..4];
        if page % 2 == 0 {
            writer.write_all(b"read").unwrap();
            reader.read_exact(bytes).unwrap();
        } else {
            std::thread::scope(|scope| drop(scope.spawn(|| bytes.fill(1))));
        }
        let sent = heap.commit().unwrap().wait().unwrap().bytes;
        assert!(
            (74..=76).contains(&sent),
            "a header and one word, not {sent} bytes"
        );
    }
    let owner = server.session().describe("h").unwrap().owner;
    assert!(
        owner.starts_with(&format!("a (heap by {}, ", heap.finder())),
        "{owner}"
    );
}

#[test]
fn checking_names_a_missed_change_and_keeps_it() {
    let (server, mut options) = (Server::in_memory("16MiB"), options("a"));
    (options.finder, options.checks) = (Some(Finder::Touch), true);
    let mut heap = own(&server.session(), &options);
    data(&mut heap);
    commit(&mut heap);
    data(&mut heap)[70_001] = 1;
    assert!(heap.trim().is_err());
    let error = heap.commit().err().unwrap().to_string();
    assert!(error.contains("byte 70001 of root \"data\""), "{error}");
    commit(&mut heap);
    heap.close().unwrap();
    assert_eq!(data(&mut own(&server.session(), &options))[70_001], 1);
}

#[test]
fn a_rollback_undoes_a_write_that_was_not_touched_yet() {
    let (server, mut options) = (Server::in_memory("16MiB"), options("a"));
    options.finder = Some(Finder::Touch);
    let mut heap = own(&server.session(), &options);
    data(&mut heap);
    commit(&mut heap);
    data(&mut heap)[70_001] = 1;
    heap.rollback().unwrap();
    assert_eq!(data(&mut heap)[70_001], 0);
}

#[test]
fn checking_names_pointers_that_lead_outside() {
    let (server, mut options) = (Server::in_memory("16MiB"), options("a"));
    options.address = Address::Fixed;
    let mut heap = Heap::open(&server.session(), "pointers", &options)
        .unwrap()
        .own()
        .unwrap();
    let (inside, local) = (
        heap.allocate(8, 8).unwrap().addr().get(),
        heap.local().addr().get(),
    );
    let (literal, allocated) = ("literal".as_ptr().addr(), options.owner.as_ptr().addr());
    *heap.value("p").unwrap() = [inside, local, literal, allocated, (commit as *const ()).addr()];
    let found = heap
        .check()
        .unwrap()
        .pointers
        .into_iter()
        .map(|(at, _)| at.root.unwrap().1);
    assert_eq!(found.collect::<Vec<_>>(), [16, 24, 32]);
}

#[test]
fn a_rollback_undoes_allocations_but_removes_no_root() {
    for options in each_finder() {
        let server = Server::in_memory("16MiB");
        let mut heap = own(&server.session(), &options);
        let blocks = [200_000, 8].map(|bytes| heap.allocate(bytes, 8).unwrap());
        heap.free(blocks[0]).unwrap();
        heap.rollback().unwrap();
        assert!(heap.free(blocks[1]).is_err());
        assert!(data(&mut heap).iter().all(|byte| *byte == 0));
        assert!(
            heap.rollback()
                .unwrap_err()
                .to_string()
                .contains("new root \"data\"")
        );
    }
}
