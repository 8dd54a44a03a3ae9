//! The unit comes back with an older copy of its medium, while a standby runs.

use std::os::unix::fs::FileExt;

use outlive::Session;
use outlive_testing::Server;

use crate::*;

/// Commits so many bytes of this value as a new owner.
fn fill(session: &Session, owner: &str, bytes: usize, value: u8) -> Heap {
    let mut heap = own(session, &options(owner));
    data(&mut heap)[..bytes].fill(value);
    commit(&mut heap);
    heap
}

fn copy_medium(server: &mut Server) -> Vec<u8> {
    server.stop();
    let copy = std::fs::read(server.medium()).unwrap();
    server.resume();
    copy
}

fn restore_medium(server: &mut Server, copy: &[u8]) {
    server.stop();
    std::fs::write(server.medium(), copy).unwrap();
    server.resume();
}

#[test]
fn a_standby_continues_from_its_own_state_whatever_generation_the_medium_has() {
    for generation in 0..3 {
        let mut server = Server::on_file("16MiB");
        let session = server.session();
        create(&session);
        (0..generation).for_each(|_| fill(&session, "a", 1, 1).close().unwrap());
        let copy = copy_medium(&mut server);
        fill(&session, "b", 1, 2).close().unwrap();
        let heap = fill(&session, "c", 1, 3);
        let mut standby = open(&session, "standby");
        heap.close().unwrap();
        restore_medium(&mut server, &copy);
        let mut heap = standby.own_within(Duration::from_secs(60)).unwrap();
        assert!(heap.doubt().unwrap().contains("older medium"));
        assert_eq!(data(&mut heap)[0], 3);
        heap.close().unwrap();
        assert_eq!(data(&mut own(&session, &options("d")))[0], 3);
    }
}

#[test]
fn a_standby_whose_load_was_interrupted_says_what_is_lost() {
    let mut server = Server::on_file("16MiB");
    let session = server.session();
    create(&session);
    fill(&session, "a", 1, 1).close().unwrap();
    let copy = copy_medium(&mut server);
    let mut heap = fill(&session, "b", 1, 2);
    let mut standby = open(&session, "standby");
    data(&mut heap).fill(3);
    data(&mut heap)[DATA - 8..].copy_from_slice(b"the last");
    commit(&mut heap);
    heap.close().unwrap();
    // Damage ends the load at a known place.
    let bytes = std::fs::read(server.medium()).unwrap();
    let at = bytes.windows(8).position(|it| it == b"the last").unwrap();
    let medium = std::fs::File::options().write(true).open(server.medium());
    medium.unwrap().write_all_at(&[0], at as u64).unwrap();
    assert_eq!(
        standby
            .own_within(Duration::from_secs(60))
            .err()
            .unwrap()
            .exit_code(),
        11
    );
    restore_medium(&mut server, &copy);
    let mut heap = standby.own().unwrap();
    assert_eq!(data(&mut heap)[..2], [1, 0]);
    assert!(heap.doubt().unwrap().contains("has gone back"));
}

#[test]
fn a_standby_from_before_a_restored_medium_keeps_the_commits_made_on_it() {
    let mut server = Server::on_file("16MiB");
    let session = server.session();
    create(&session);
    fill(&session, "a", 1, 1).close().unwrap();
    let copy = copy_medium(&mut server);
    let heap = fill(&session, "a", 60_000, 2);
    let standby = open(&session, "away");
    heap.close().unwrap();
    restore_medium(&mut server, &copy);
    // It gets the generation that the standby has followed, and writes less.
    fill(&session, "b", 1, 3).close().unwrap();
    assert_eq!(data(&mut standby.own().unwrap())[..2], [3, 0]);
}

#[test]
fn a_standby_sets_its_image_aside_if_another_owner_came_first() {
    let mut server = Server::on_file("32MiB");
    let session = server.session();
    create(&session);
    fill(&session, "a", 1, 1).close().unwrap();
    let copy = copy_medium(&mut server);
    fill(&session, "a", 2, 2).close().unwrap();
    let standby = open(&session, "away");
    restore_medium(&mut server, &copy);
    fill(&session, "b", 1, 3).close().unwrap();

    let mut heap = standby.own().unwrap();
    assert_eq!(data(&mut heap)[..2], [3, 0]);
    let aside = session
        .regions()
        .unwrap()
        .into_iter()
        .find(|it| it.name != "h")
        .unwrap()
        .name;
    assert!(
        heap.doubt()
            .unwrap()
            .contains(&format!("outlive copy {aside} h --replace"))
    );
    let mut kept = Heap::open(&session, &aside, &options("c"))
        .unwrap()
        .own()
        .unwrap();
    assert_eq!(data(&mut kept)[..2], [2, 2]);
}

#[test]
fn an_owner_writes_its_image_back_before_it_fails() {
    for changes_hands in [false, true] {
        let mut server = Server::on_file("16MiB");
        let session = server.session();
        create(&session);
        let mut heap = fill(&session, "a", 1, 1);
        let lagging = open(&session, "lagging");
        let copy = copy_medium(&mut server);
        if changes_hands {
            heap.close().unwrap();
            heap = own(&session, &options("b"));
        }
        data(&mut heap)[0] = 2;
        commit(&mut heap);
        restore_medium(&mut server, &copy);
        assert!(heap.commit().and_then(|commit| Ok(commit.wait()?)).is_err());
        drop(heap);
        let mut heap = lagging.own().unwrap();
        assert_eq!((data(&mut heap)[0], heap.doubt()), (2, None));
    }
}
