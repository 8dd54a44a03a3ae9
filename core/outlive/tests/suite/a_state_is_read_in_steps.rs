//! A backup returns a state of any size as a restart, a snapshot's stream and batches of updates.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use outlive::reading::{Follow, Step};
use outlive::{Backup, BackupOptions, Error, OpenOptions, Primary, RegionSpec, Session, TakeoverOptions};

use crate::support::Server;

fn owner(session: &Session) -> Primary {
    session.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    session.primary("r", &OpenOptions::default()).unwrap()
}

fn save(primary: &Primary, state: &'static str) {
    primary.save(state).unwrap().wait().unwrap();
}

fn append(primary: &Primary, update: impl AsRef<[u8]>) {
    primary.append(update).unwrap().wait().unwrap();
}

/// The steps up to the journal's end, with a word for each restart, snapshot and set.
fn steps(backup: &mut Backup) -> outlive::Result<Vec<String>> {
    let mut words = Vec::new();
    while let Some(step) = backup.next_step()? {
        match step {
            Step::Restart(why) if why.overrun.is_some() => words.push("overrun".to_owned()),
            Step::Restart(why) if why.diverged.is_some() => words.push("diverged".to_owned()),
            Step::Restart(_) => words.push("restart".to_owned()),
            Step::Snapshot(mut snapshot) => {
                let state = snapshot.read(|bytes| std::io::read_to_string(bytes).unwrap())?;
                words.push(format!("[{}]", state.unwrap()));
            }
            Step::Updates(sets) => {
                words.extend(sets.drain(..).map(|set| String::from_utf8(set.bytes).unwrap()))
            }
        }
    }
    Ok(words)
}

#[test]
fn later_snapshots_come_as_the_options_say_and_a_takeover_continues_after_the_last_step() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let primary = owner(&session);
    let options = BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    };
    let mut watcher = session.backup("r").unwrap();
    let mut standby = session.backup_with("r", &options).unwrap();
    save(&primary, "first");
    append(&primary, "a");
    for backup in [&mut watcher, &mut standby] {
        assert_eq!(steps(backup).unwrap(), ["restart", "[first]", "a"]);
        assert!(steps(backup).unwrap().is_empty());
    }
    save(&primary, "second");
    append(&primary, "b");
    assert_eq!(steps(&mut watcher).unwrap(), ["b", "[second]", "b"]);
    assert_eq!(steps(&mut standby).unwrap(), ["b"]);
    append(&primary, "c");
    assert_eq!(standby.aside(steps).unwrap(), ["restart", "[second]", "b", "c"]);
    primary.close().unwrap();
    let unread = standby.takeover(&TakeoverOptions::default()).unwrap().unread;
    assert_eq!(Vec::from_iter(unread.iter().map(|set| &set.bytes[..])), [b"c"]);
}

#[test]
fn updates_come_in_batches_and_the_end_is_reached_beside_a_writer() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let primary = owner(&session);
    let options = BackupOptions {
        batch_bytes: 20_000,
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).unwrap();
    (0..20).for_each(|_| append(&primary, [7; 10_000]));
    let mut count = 0;
    while let Some(step) = backup.next_step().unwrap() {
        if let Step::Updates(sets) = step {
            assert!(sets.iter().map(|set| set.bytes.len()).sum::<usize>() <= 30_000);
            count += sets.iter().filter(|set| set.bytes.len() > 1).count();
            append(&primary, "x");
        }
    }
    assert_eq!(count, 20);
}

#[test]
fn a_reader_that_is_overtaken_restarts() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let (primary, mut backup) = (owner(&session), session.backup("r").unwrap());
    save(&primary, "first");
    backup.next_step().unwrap();
    let Some(Step::Snapshot(mut snapshot)) = backup.next_step().unwrap() else {
        panic!("a snapshot follows the restart");
    };
    save(&primary, "second");
    save(&primary, "third");
    assert_eq!(snapshot.read(|_| ()).unwrap(), None);
    assert_eq!(steps(&mut backup).unwrap(), ["restart", "[third]"]);
    for _ in 0..8 {
        append(&primary, vec![7; 100_000]);
        save(&primary, "later");
    }
    assert_eq!(steps(&mut backup).unwrap(), ["overrun", "[later]"]);
}

#[test]
fn a_region_that_has_gone_back_is_followed_or_refused_as_the_reader_has_chosen() {
    let mut server = Server::on_file("32MiB");
    let session = server.session();
    let primary = owner(&session);
    save(&primary, "old");
    let older = std::fs::read(server.medium()).unwrap();
    append(&primary, "new");
    primary.close().unwrap();
    let [mut viewer, mut keeper, mut reloader] = [(); 3].map(|()| session.backup("r").unwrap());
    viewer.follow_losses();
    keeper.keep_state();
    reloader.keep_state();
    for backup in [&mut viewer, &mut keeper, &mut reloader] {
        assert_eq!(steps(backup).unwrap(), ["restart", "[old]", "new"]);
    }
    server.stop();
    std::fs::write(server.medium(), older).unwrap();
    server.resume();
    assert_eq!(steps(&mut viewer).unwrap(), ["diverged", "[old]"]);
    reloader.restart_steps();
    for backup in [&mut keeper, &mut reloader] {
        (0..20).for_each(|_| assert!(matches!(steps(backup), Err(Error::WentBack { .. }))));
    }
}
