//! Keeps the lines of standard input. The first process is the primary. A second one follows it,
//! and takes over when you kill the first.
//!
//! Start `outlive serve`, and then `cargo run -p outlive --example follow_and_take_over` in two
//! terminals.

use std::io::stdin;
use std::time::Duration;

use outlive::reading::{Set, SetKind};
use outlive::{Context, Error, OpenOptions, Primary, RegionSpec, Session, TakeoverOptions};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let session = Session::connect(&Context::discover(None)?)?;
    match session.create("lines", &RegionSpec::checkpoint(1 << 20)) {
        Ok(_) | Err(Error::RegionExists { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    let primary = match session.primary("lines", &OpenOptions::default()) {
        Ok(primary) => {
            apply(&primary.read_all()?.updates);
            primary
        }
        Err(Error::Owned { .. }) => follow(&session)?,
        Err(error) => return Err(error.into()),
    };
    println!("primary");

    // A real program also saves a snapshot now and then, which frees the journal.
    for line in stdin().lines() {
        let line = line?;
        primary.append(&line)?.wait()?;
        println!("committed {line}");
    }
    Ok(primary.close()?)
}

/// Reads what the primary commits until it fails or ends, and then takes its place.
fn follow(session: &Session) -> outlive::Result<Primary> {
    let mut backup = session.backup("lines")?;
    println!("backup");
    loop {
        apply(&backup.read_new()?.sets);
        if backup.await_failure(Duration::from_millis(10))?.is_none() {
            continue;
        }
        // The unit fences the old primary, so it can commit nothing more even if it still runs.
        match backup.takeover(&TakeoverOptions::default()) {
            Ok(taken) => {
                apply(&taken.unread);
                println!("{}", taken.certificate);
                return Ok(taken.primary);
            }
            // Another backup was faster, and this one now follows it.
            Err(Error::LostRace { .. }) => {}
            Err(error) => return Err(error),
        }
    }
}

fn apply(sets: &[Set]) {
    for update in sets.iter().filter(|set| set.kind == SetKind::Update) {
        println!("read {}", String::from_utf8_lossy(&update.bytes));
    }
}
