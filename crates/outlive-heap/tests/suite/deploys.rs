//! A build with other types is refused, or migrates the heap.

use outlive_testing::Server;

use crate::*;

/// An owner of layout 0.
fn old_build(session: &Session) -> Heap {
    let mut heap = own(session, &options("old"));
    *heap.value::<u32>("count").unwrap() = 7;
    *heap.value::<u64>("kept").unwrap() = 8;
    commit(&mut heap);
    heap
}

fn new_build() -> Options {
    let mut options = options("new").expect::<f64>("count", 1);
    (options.layout, options.migrates_from) = (1, vec![0]);
    options
}

fn widen(heap: &mut Heap, layout: u64) -> Result<(), Error> {
    assert_eq!(layout, 0);
    let old = heap.take_slice::<u32>("count", 1)?;
    *heap.value::<f64>("count")? = old[0].into();
    Ok(())
}

#[test]
fn a_declared_type_is_refused_before_the_fence_and_any_other_at_its_root() {
    let server = Server::in_memory("16MiB");
    let (session, changed) = (server.session(), options("new").expect::<f32>("count", 1));
    let early = Heap::open(&session, "h", &changed).unwrap();
    old_build(&session).close().unwrap();
    for error in [Heap::open(&session, "h", &changed).err(), early.own().err()] {
        assert!(error.unwrap().to_string().contains("holds u32"));
    }
    assert_eq!(session.describe("h").unwrap().generation, 1);

    let mut heap = own(&session, &options("undeclared"));
    assert!(heap.value::<f32>("count").is_err());
    assert_eq!(heap.slice::<u8>("count", 4).unwrap(), 7_u32.to_le_bytes());
    assert_eq!(*heap.value::<u32>("count").unwrap(), 7);
}

#[test]
fn a_root_without_a_type_gets_one_with_the_next_commit_until_the_layout_changes() {
    let server = Server::in_memory("16MiB");
    let (session, mut options) = (server.session(), options("a"));
    let mut heap = own(&session, &options);
    heap.root("count", 4, 0).unwrap();
    commit(&mut heap);
    heap.value::<u32>("count").unwrap();
    assert!(!heap.has_changes().unwrap());
    commit(&mut heap);
    heap.close().unwrap();

    let mut heap = own(&session, &options);
    assert!(heap.value::<f32>("count").is_err());
    heap.set_layout(1);
    commit(&mut heap);
    heap.close().unwrap();
    options.layout = 1;
    own(&session, &options).value::<f32>("count").unwrap();
}

#[test]
fn standbys_of_the_new_build_follow_a_migration_and_a_rollback_keeps_later_commits() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let old = old_build(&session);
    let [first, mut second] = [(); 2].map(|()| Heap::open(&session, "h", &new_build()).unwrap());
    follow(&mut second);
    old.close().unwrap();
    let mut heap = first.own().unwrap();
    assert!(heap.commit().is_err() && heap.value::<u64>("kept").is_err());
    heap.migrate(widen).unwrap();
    *heap.value::<f64>("count").unwrap() += 0.5;
    commit(&mut heap);
    heap.close().unwrap();

    let mut heap = second.own().unwrap();
    heap.migrate(widen).unwrap();
    assert!(heap.value::<f64>("kept").is_err() && heap.take_slice::<u64>("kept", 1).is_err());
    heap.close().unwrap();

    let mut back = options("back");
    back.migrates_from = vec![1];
    let narrow = |heap: &mut Heap, _| {
        assert_eq!(heap.take_slice::<f64>("count", 1)?, [7.5]);
        heap.value::<u32>("count").map(|count| *count = 9)
    };
    let mut heap = own(&session, &back);
    heap.migrate(narrow).unwrap();
    commit(&mut heap);
    heap.close().unwrap();
    let mut heap = own(&session, &options("old"));
    assert_eq!(*heap.value::<u32>("count").unwrap(), 9);
    assert_eq!(*heap.value::<u64>("kept").unwrap(), 8);
}

#[test]
fn a_migration_that_fails_or_leaves_a_root_out_commits_nothing() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    old_build(&session).close().unwrap();
    for commits_early in [true, false] {
        let mut heap = own(&session, &new_build());
        let migrated = heap.migrate(|heap, layout| match commits_early {
            true => widen(heap, layout).and_then(|()| heap.commit().map(drop)),
            false => Ok(()),
        });
        assert!(migrated.is_err() && heap.commit().is_err());
        assert_eq!(*own(&session, &options("old")).value::<u32>("count").unwrap(), 7);
    }
}

#[test]
fn the_old_build_can_return_until_a_commit_or_a_confirmation_stores_the_migration() {
    let confirm = |heap: &mut Heap| heap.confirm().unwrap().wait().unwrap();
    for acknowledge in [commit as fn(&mut Heap), confirm] {
        let server = Server::in_memory("16MiB");
        let session = server.session();
        old_build(&session).close().unwrap();
        let migrated = || {
            let mut heap = own(&session, &new_build());
            heap.migrate(widen).unwrap();
            *heap.value::<f64>("count").unwrap() = -1.0;
            heap.rollback().unwrap();
            assert!(heap.has_changes().unwrap());
            heap
        };
        migrated().close().unwrap();
        let mut old = own(&session, &options("old"));
        *old.value::<u32>("count").unwrap() += 1;
        commit(&mut old);
        old.close().unwrap();

        let (mut heap, standby) = (migrated(), Heap::open(&session, "h", &new_build()).unwrap());
        acknowledge(&mut heap);
        assert!(matches!(
            Heap::open(&session, "h", &options("old")),
            Err(Error::Layout { .. })
        ));
        *heap.value::<f64>("count").unwrap() += 0.5;
        commit(&mut heap);
        heap.close().unwrap();
        assert_eq!(standby.own().unwrap().slice::<f64>("count", 1).unwrap(), [8.5]);
    }
}
