//! The code of "Checkpoints without a pair" in `docs/guides/rust-service.md`.

use std::time::Duration;

use outlive::{Error, OpenOptions, RegionSpec, TakeoverOptions};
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
