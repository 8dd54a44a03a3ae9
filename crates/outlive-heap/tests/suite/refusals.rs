//! A heap that cannot be used is refused, and its region's owner goes on.

use outlive::{OpenOptions, RegionSpec};
use outlive_heap::Address;
use outlive_testing::Server;

use crate::*;

#[test]
fn another_layout_is_refused_before_the_fence() {
    let server = Server::in_memory("16MiB");
    let (session, mut newer) = (server.session(), options("newer"));
    newer.layout = 2;
    let mut heap = own(&session, &options("a"));
    assert!(matches!(
        Heap::open(&session, "h", &newer),
        Err(Error::Layout { found: 0, .. })
    ));

    let older = open(&session, "older");
    data(&mut heap)[0] = 2;
    heap.set_layout(2);
    commit(&mut heap);
    heap.close().unwrap();
    let generation = session.describe("h").unwrap().generation;
    assert!(matches!(older.own(), Err(Error::Layout { found: 2, .. })));
    assert_eq!(session.describe("h").unwrap().generation, generation);
    assert_eq!(data(&mut own(&session, &newer))[0], 2);
}

#[test]
fn regions_of_other_owners_are_left_alone() {
    let server = Server::in_memory("16MiB");
    let (session, spec) = (server.session(), RegionSpec::checkpoint(1 << 20));
    session.create("files", &spec.clone().raw_part(1 << 19)).unwrap();
    for name in ["saved", "appended"] {
        session.create(name, &spec).unwrap();
        let primary = session.primary(name, &OpenOptions::default()).unwrap();
        let set = if name == "saved" {
            primary.save("x")
        } else {
            primary.append("x")
        };
        set.unwrap().wait().unwrap();
    }
    for name in ["files", "saved", "appended"] {
        assert!(
            matches!(
                Heap::open(&session, name, &options("a")),
                Err(Error::NotAHeap { .. })
            ),
            "{name}"
        );
    }
}

#[test]
fn a_standby_does_not_build_on_a_foreign_snapshot() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let heap = own(&session, &options("a"));
    let standby = open(&session, "b");
    heap.close().unwrap();
    assert!(session.primary("h", &OpenOptions::default()).is_err());
    let other = session
        .declaring(outlive::layers::Declaration::maintenance())
        .primary("h", &OpenOptions::default())
        .unwrap();
    other.save("something else").unwrap().wait().unwrap();
    other.close().unwrap();
    assert!(matches!(standby.own(), Err(Error::NotAHeap { .. })));
}

#[test]
fn a_missing_commit_is_an_error() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let mut heap = own(&session, &options("a"));
    (0..2).for_each(|_| commit(&mut heap));
    heap.close().unwrap();
    let other = session
        .declaring(outlive::layers::Declaration::maintenance())
        .primary("h", &OpenOptions::default())
        .unwrap();
    let sets = other.read_all().unwrap();
    other.save(sets.snapshot.unwrap().bytes).unwrap().wait().unwrap();
    other.append(&sets.updates[1].bytes).unwrap().wait().unwrap();
    other.close().unwrap();
    assert!(matches!(open(&session, "b").own(), Err(Error::Unusable { .. })));
}

#[test]
fn a_taken_address_and_another_type_are_refused() {
    let (server, mut options) = (Server::in_memory("16MiB"), options("a"));
    options.address = Address::Fixed;
    let mut heap = own(&server.session(), &options);
    assert!(matches!(
        Heap::open(&server.session(), "h", &options),
        Err(Error::System { .. })
    ));
    let root = heap.root("r", 8, 1).unwrap();
    assert!(heap.root("r", 16, 1).is_err() && heap.root("r", 8, 2).is_err());
    commit(&mut heap);
    heap.close().unwrap();
    let again = own(&server.session(), &options).root("r", 8, 0).unwrap();
    assert_eq!((again.start, again.is_new), (root.start, false));
}

#[test]
fn an_identity_that_may_only_read_does_not_become_a_standby() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let _heap = own(&session, &options("a"));
    let alice = Session::connect(&server.context_with(server.credentials("alice"))).unwrap();
    session
        .grant("h", "alice", outlive::admin::AccessRight::Reader)
        .unwrap();
    let error = Heap::open(&alice, "h", &options("b")).err().unwrap();
    assert!(error.to_string().contains("--owner alice"), "{error}");
    session
        .grant("h", "alice", outlive::admin::AccessRight::Owner)
        .unwrap();
    follow(&mut open(&alice, "b"));
}

#[test]
fn no_empty_heap_takes_the_name_of_one_that_is_being_restored() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    session
        .create("h+restoring", &RegionSpec::checkpoint(1 << 20))
        .unwrap();
    let restore = session.primary("h+restoring", &OpenOptions::default()).unwrap();
    let error = Heap::open(&session, "h", &options("a")).err().unwrap();
    assert!(error.to_string().contains("being restored"), "{error}");
    restore.close().unwrap();
    commit(&mut own(&session, &options("a")));
}
