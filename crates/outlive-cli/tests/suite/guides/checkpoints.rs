//! The code of "Checkpoints without a pair" in `docs/guides/rust-service.md`, and of the README.

use std::time::Duration;

use outlive::{Error, OpenOptions, RegionSpec, Set, TakeoverOptions};
use outlive_testing::Server;

#[test]
fn a_backup_continues_from_the_checkpoint_of_a_killed_primary() -> Result<(), Error> {
    let server = Server::in_memory("16MiB");
    let first = server.process();
    let session = first.session();
    session.create("payments", &RegionSpec::checkpoint(4 << 20))?;
    let primary = session.primary("payments", &OpenOptions::default())?;
    primary.save(b"the whole state".to_vec())?.wait()?;
    primary.append(b"what changed")?.wait()?;
    first.kill();

    let session = server.session();
    let mut backup = session.backup("payments")?;
    let state = backup.read_all()?;
    if backup.await_failure(Duration::from_secs(60))?.is_some() {
        let taken = backup.takeover(&TakeoverOptions::owner("10.0.0.2:7000"))?;
        taken.primary.append(b"carrying on")?.wait()?;
    }

    assert_eq!(state.snapshot.unwrap().bytes, b"the whole state");
    assert_eq!(state.updates[0].bytes, b"what changed");
    let after = session.backup("payments")?.read_all()?;
    assert_eq!(after.updates.last().unwrap().bytes, b"carrying on");
    Ok(())
}

#[test]
fn the_readmes_backup_applies_the_checkpoint_and_takes_over() -> Result<(), Error> {
    let server = Server::in_memory("16MiB");
    let first = server.process();
    let session = first.session();
    session.create("orders", &RegionSpec::checkpoint(4 << 20))?;
    let primary = session.primary("orders", &OpenOptions::default())?;
    primary.save(b"the whole state".to_vec())?.wait()?;
    primary.append(b"what changed")?.wait()?;
    first.kill();

    let mut applied: Vec<Vec<u8>> = Vec::new();
    let mut apply = |sets: Vec<Set>| applied.extend(sets.into_iter().map(|set| set.bytes));
    let session = server.session();
    let mut backup = session.backup("orders")?;
    apply(backup.read_new()?.sets);
    while backup.await_failure(Duration::from_millis(10))?.is_none() {
        apply(backup.read_new()?.sets);
    }
    let taken = backup.takeover(&TakeoverOptions::owner("10.0.0.2:7000"))?;
    apply(taken.unread);
    taken.primary.append(b"carrying on")?.wait()?;

    assert_eq!(applied, [b"the whole state".to_vec(), b"what changed".to_vec()]);
    let after = session.backup("orders")?.read_all()?;
    assert_eq!(after.updates.last().unwrap().bytes, b"carrying on");
    Ok(())
}
