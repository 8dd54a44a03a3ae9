//! Snapshots are listed with their labels, and ranges of them are read and verified without the
//! rest.

use outlive::writing::SaveOptions;
use outlive::{Bytes, Error, OpenOptions, Primary, RegionSpec, Session};
use outlive_media::simulated::Random;

use crate::support::{Interrupted, Server, find_in, overwrite, primary_of};

fn state(bytes: usize) -> Bytes {
    let mut state = (0..=250).collect::<Vec<u8>>().repeat(bytes / 251 + 1);
    state.truncate(bytes);
    state.into()
}

fn owner(session: &Session, bytes: usize) -> Primary {
    let spec = RegionSpec::checkpoint(2 * bytes as u64 + (1 << 20)).max_snapshot(bytes as u64);
    session.create("r", &spec).expect("created");
    session.primary("r", &OpenOptions::default()).expect("opened")
}

fn save(primary: &Primary, state: impl Into<Bytes>, label: &str) -> u64 {
    let commit = primary.save_with([state.into()], &SaveOptions::default().label(label));
    commit.expect("begun").wait().expect("saved").sequence
}

#[test]
fn a_label_stays_with_its_snapshot_and_goes_with_it() {
    let mut server = Server::on_file("16MiB");
    let (session, primary) = primary_of(&server, "r");
    let longest = "é".repeat(128);
    save(&primary, "same", "step 1");
    save(&primary, "", &longest);
    let options = SaveOptions::default().label(format!("{longest}!"));
    assert!(matches!(
        primary.save_with([], &options),
        Err(Error::Invalid { .. })
    ));
    server.restart();
    let labels = || -> Vec<String> {
        let kept = session.backup("r").unwrap().snapshots().unwrap();
        kept.into_iter().map(|snapshot| snapshot.label).collect()
    };
    assert_eq!(labels(), ["step 1", &longest]);
    save(&primary, "same", "");
    assert_eq!(labels(), [&longest, ""]);
}

#[test]
fn any_ranges_arrive_with_and_without_an_annex() {
    let server = Server::in_memory("16MiB");
    let (session, state) = (server.session(), state((3 << 20) + 77));
    let primary = owner(&session, state.len());
    let mut backup = session.backup("r").unwrap();
    let mut random = Random::new(1);
    let mut length = || {
        let bits = random.below(22);
        usize::try_from(random.below(1 << bits)).unwrap()
    };
    for label in ["", "with an annex"] {
        let sequence = save(&primary, state.clone(), label);
        for _ in 0..30 {
            let (mut at, mut ranges) = (length(), Vec::new());
            while at < state.len() {
                let len = length().min(state.len() - at);
                ranges.push((at, vec![0xff; len]));
                at += len + length();
            }
            let buffers = ranges
                .iter_mut()
                .rev()
                .map(|(at, into)| (*at as u64, &mut into[..]));
            backup.load_into(sequence, buffers).unwrap();
            for (at, found) in ranges {
                assert!(
                    found == state[at..][..found.len()],
                    "{} bytes at {at}",
                    found.len()
                );
            }
        }
    }
}

#[test]
fn a_large_snapshot_arrives_in_stripes_and_a_small_range_costs_little() {
    let server = Server::in_memory("160MiB");
    let (session, state) = (server.session(), state((70 << 20) + 5));
    let sequence = save(&owner(&session, state.len()), state.clone(), "");
    let mut backup = session.backup("r").unwrap();
    let mut found = vec![0; state.len()];
    let (first, second) = found.split_at_mut(32 << 20);
    backup
        .load_into(sequence, [(0, first), (32 << 20, second)])
        .unwrap();
    assert!(found == state);

    let read = || session.status().unwrap().units[0].bytes_read;
    let before = read();
    assert_eq!(backup.outline().unwrap().snapshot.unwrap().sequence, sequence);
    backup.read_range(sequence, 40_000_000, &mut [0; 100]).unwrap();
    assert!((100..2 << 20).contains(&(read() - before)));
}

#[test]
fn damage_fails_the_ranges_of_its_section_and_no_others() {
    let mut server = Server::on_file("16MiB");
    let session = server.session();
    let state = [&state(1 << 20)[..], b"to be damaged", &state(1 << 20)].concat();
    let sequence = save(&owner(&session, state.len()), state, "with an annex");
    server.stop();
    overwrite(
        &server.medium(),
        find_in(&server.medium(), b"to be damaged"),
        b"T",
    );
    server.resume();
    let mut backup = session.backup("r").unwrap();
    let mut read = |offset| backup.read_range(sequence, offset, &mut [0; 4]);
    assert!(matches!(read(1 << 20), Err(Error::Corrupt { .. })));
    assert!(matches!(read(1_500_000), Err(Error::Corrupt { .. })));
    read(0).unwrap();
    read(2 << 20).unwrap();
}

#[test]
fn a_snapshot_that_is_overwritten_meanwhile_is_gone_and_not_corrupt() {
    let server = Server::in_memory("16MiB");
    let (_, primary) = primary_of(&server, "r");
    let sequence = save(&primary, "old", "");
    let (session, interruption) = Interrupted::session(&server);
    let mut backup = session.backup("r").unwrap();
    // The first read is that of the seals.
    interruption.before(2, move || {
        save(&primary, "new", "");
        save(&primary, "new", "");
        Ok(())
    });
    let read = backup.read_range(sequence, 0, &mut [0; 3]);
    assert!(matches!(read, Err(Error::NoSuchSet { .. })), "{read:?}");
}

#[test]
fn impossible_ranges_are_refused_and_a_clear_hides_the_snapshot() {
    let server = Server::in_memory("16MiB");
    let (session, primary) = primary_of(&server, "r");
    let sequence = save(&primary, "state", "");
    let mut backup = session.backup("r").unwrap();
    for offset in [1, 4, u64::MAX] {
        let read = backup.load_into(sequence, [(0, &mut [0; 2][..]), (offset, &mut [0; 2][..])]);
        assert!(matches!(read, Err(Error::Range { .. })), "{read:?}");
    }
    primary.clear().unwrap().wait().unwrap();
    primary.append("later").unwrap().wait().unwrap();
    let outline = backup.outline().unwrap();
    assert_eq!((outline.snapshot, outline.updates.len()), (None, 1));
}
