//! A region is expanded under its owner: nothing is copied, and no save or reader is disturbed.

use std::io::Write;

use outlive::{Bytes, Error, Growth, OpenOptions, Primary, RegionSpec, TakeoverOptions};
use outlive_fabric::testing::noise;

use crate::support::{Server, primary_of};

fn expand(primary: &Primary, more: u64) {
    let now = primary.room();
    let size = now.size + 4 * more + primary.taken_of_raw_part().count() as u64;
    let growth = Growth::new(size, now.max_snapshot + more, now.journal + more);
    primary.extender().expand(&growth).expect("there is room");
}

fn largest_state(primary: &Primary, seed: u64) -> Vec<u8> {
    noise(seed, primary.max_snapshot().try_into().expect("it is small"))
}

#[test]
fn an_expansion_writes_nothing_but_the_head() {
    let server = Server::in_memory("32MiB");
    let (session, primary) = primary_of(&server, "r");
    for seed in 0..3 {
        primary
            .save(largest_state(&primary, seed))
            .unwrap()
            .wait()
            .unwrap();
        let update = noise(seed, (primary.max_update() / 4 * 3).try_into().unwrap());
        primary.append(update).unwrap().wait().unwrap();
    }
    let behind_head = || {
        let mut region = session.raw_reader("r").unwrap();
        let mut bytes = vec![0; usize::try_from(region.size()).unwrap() - 12288];
        region.read(12288, &mut bytes).unwrap();
        bytes
    };
    let (mut expected, sets) = (behind_head(), primary.read_all().unwrap());
    expand(&primary, 1 << 20);
    expected.resize(expected.len() + (4 << 20), 0);
    assert!(behind_head() == expected);
    assert!(primary.read_all().unwrap() == sets);
}

#[test]
fn snapshots_sets_and_a_raw_part_span_extents_also_after_a_move_and_a_restart() {
    for raw_part in [0, 256 << 10] {
        let mut server = Server::on_file("64MiB");
        let session = server.session();
        session
            .create("r", &RegionSpec::checkpoint(512 << 10).raw_part(raw_part))
            .unwrap();
        let mut primary = session.primary("r", &OpenOptions::default()).unwrap();
        let mut backup = session.backup("r").unwrap();
        let mut raw = Vec::new();
        for round in 1..=6 {
            if round == 4 {
                let now = primary.room();
                primary
                    .grow(&Growth::new(3 * now.size, 3 * now.max_snapshot, now.journal))
                    .unwrap();
            }
            let before = primary.read_all().unwrap();
            expand(&primary, 100_001);
            assert!(backup.read_all().unwrap() == before);

            let more = noise(
                round,
                usize::try_from(primary.raw_part_bytes()).unwrap() - raw.len(),
            );
            if raw_part > 0 {
                let mut saving = primary.begin_save().unwrap();
                saving.write_raw(raw.len() as u64, more.clone()).unwrap();
                saving.commit().unwrap().wait().unwrap();
                raw.extend(more);
                let mut found = vec![0; raw.len()];
                backup.raw_part().unwrap().read(0, &mut found).unwrap();
                assert!(found == raw);
            }
            let state = largest_state(&primary, round);
            let saved = primary.save_parts(state.chunks(30_000).map(Bytes::copy_from_slice));
            let sequence = saved.unwrap().wait().unwrap().sequence;
            assert!(backup.read_all().unwrap().snapshot.unwrap().bytes == state);
            let mut end = [0; 9];
            backup
                .read_range(sequence, state.len() as u64 - 9, &mut end)
                .unwrap();
            assert!(state.ends_with(&end));

            let updates: Vec<_> = (0..primary.room().journal / 100_000)
                .map(|seed| noise(seed, 70_001))
                .collect();
            for update in &updates {
                primary.append(update).unwrap().wait().unwrap();
            }
            if round == 5 {
                server.restart();
            }
            let taken = backup.takeover(&TakeoverOptions::owner("next")).unwrap();
            assert!(taken.unread.iter().map(|set| &set.bytes).eq(&updates));
            (primary, backup) = (taken.primary, session.backup("r").unwrap());
        }
    }
}

#[test]
fn a_save_in_progress_neither_delays_an_expansion_nor_misses_its_room() {
    let server = Server::on_file("64MiB");
    let session = server.session();
    session.create("r", &RegionSpec::checkpoint(5 << 20)).unwrap();
    let primary = session.primary("r", &OpenOptions::default()).unwrap();
    primary.save("in the first slot").unwrap().wait().unwrap();
    let (state, mut saving) = (noise(1, 7 << 20), primary.begin_save().unwrap());
    for part in state.chunks(1 << 20) {
        saving.write_all(part).unwrap();
        expand(&primary, 1 << 20);
        primary.append(b"beside it").unwrap().wait().unwrap();
    }
    saving.commit().unwrap().wait().unwrap();
    let sets = primary.read_all().unwrap();
    assert!(sets.snapshot.unwrap().bytes == state && sets.updates.len() == 7);
}

#[test]
fn a_reader_that_has_opened_a_raw_part_in_the_middle_of_an_expansion_finds_its_new_bytes() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(2 << 20).raw_part(1 << 20))
        .unwrap();
    let primary = session.primary("r", &OpenOptions::default()).unwrap();
    primary.extender().extend(6 << 20).unwrap();
    let mut early = primary.raw_part().unwrap();
    expand(&primary, 1 << 20);
    let mut saving = primary.begin_save().unwrap();
    saving.write_raw(1 << 20, "new").unwrap();
    saving.commit().unwrap().wait().unwrap();
    assert!(
        early
            .read_verified(1 << 20, &mut [0; 3], |found| found == b"new")
            .unwrap()
    );
}

#[test]
fn too_small_an_expansion_takes_no_space_and_the_primary_goes_on() {
    let server = Server::in_memory("32MiB");
    let (session, primary) = primary_of(&server, "r");
    let now = primary.room();
    let refused = primary
        .extender()
        .expand(&Growth::new(now.size + 4096, 2 * now.max_snapshot, 0));
    assert!(matches!(refused, Err(Error::Invalid { .. })), "{refused:?}");
    assert_eq!(session.describe("r").unwrap().size, now.size);
    primary.append(b"it goes on").unwrap().wait().unwrap();
}

#[test]
fn a_close_beside_expansions_keeps_every_commit() {
    let server = Server::in_memory("32MiB");
    let (session, primary) = primary_of(&server, "r");
    let (extender, (tell, expanded)) = (primary.extender(), std::sync::mpsc::channel());
    let expanding = std::thread::spawn(move || {
        while extender
            .expand(&extender.room().expanded_to(0, extender.room().journal + 4096, 2))
            .is_ok()
        {
            tell.send(()).unwrap();
        }
    });
    let (mut appended, mut expansions) = (0, 0);
    while expansions < 5 && appended < 3000 {
        primary.append(b"x").unwrap().wait().unwrap();
        (appended, expansions) = (appended + 1, expansions + expanded.try_iter().count());
    }
    primary.close().unwrap();
    expanding.join().unwrap();
    assert_eq!(
        session.backup("r").unwrap().read_all().unwrap().updates.len(),
        appended
    );
}
