//! Primaries and backups that run in processes of their own until they are killed.

use std::time::Duration;

use outlive::reading::Follow;
use outlive::{BackupOptions, Fresh, OpenOptions, Session};

use super::raw::AROUND_SET_BYTES;
use super::rig::make_room;
use super::takeover::HEARTBEAT;
use crate::Failure;

const PAYLOAD_BYTES: usize = 64;
/// Interval between the primary's writes.
const WRITE_EVERY: Duration = Duration::from_millis(1);
/// Interval between a backup's reads. A pair's backup uses the same while there is something new.
pub(super) const FOLLOW_EVERY: Duration = Duration::from_millis(5);

/// A primary that writes a little at intervals. It also holds memory that the kernel must free
/// before it closes the process's connections.
pub fn own(
    session: &Session,
    region: &str,
    resident_bytes: usize,
    ready: impl FnOnce(),
) -> Result<(), Failure> {
    let memory = vec![1_u8; resident_bytes];
    let options = OpenOptions {
        owner: "outlive bench".to_owned(),
        heartbeat: HEARTBEAT,
        ..OpenOptions::default()
    };
    let primary = session.primary(region, &options)?;
    ready();
    loop {
        make_room(&primary, AROUND_SET_BYTES + PAYLOAD_BYTES)?;
        primary.append([1; PAYLOAD_BYTES])?.wait()?;
        std::hint::black_box(&memory);
        std::thread::sleep(WRITE_EVERY);
    }
}

/// Backups that apply every update, each on a thread of its own.
pub fn follow(session: &Session, region: &str, backups: usize, ready: impl FnOnce()) -> Result<(), Failure> {
    let options = BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    };
    let mut followers = Vec::new();
    for _ in 0..backups {
        let mut backup = session.backup_with(region, &options)?;
        backup.read_all()?;
        followers.push(backup);
    }
    ready();
    std::thread::scope(|scope| {
        for mut backup in followers {
            scope.spawn(move || {
                let mut fresh = Fresh::default();
                loop {
                    // At full rate, sets may be overwritten before they are read, again and again.
                    // The backup then starts over.
                    if let Err(error) = backup.read_new_into(&mut fresh) {
                        tracing::debug!(%error, "a backup did not keep up");
                    }
                    std::thread::sleep(FOLLOW_EVERY);
                }
            });
        }
    });
    Ok(())
}
