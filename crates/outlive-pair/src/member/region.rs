//! Opens and reads the pair's region, and translates its errors for the member.

use std::time::Duration;

use outlive::reading::Follow;
use outlive::writing::JournalUsage;
use outlive::{Backup, BackupOptions, Error, OpenOptions, Primary, Session, Set, SetKind, TakeoverOptions};

use crate::PairConfig;
use crate::machine::{Event, Fed, Journal};

/// How long a backup retries an unreachable unit before it handles other work. It tries again
/// afterwards.
const BACKUP_RETRY: Duration = Duration::from_millis(200);

/// Most bytes that a backup reads in one batch, so that it can handle other events during a long
/// catch-up.
const READ_BYTES: u64 = 16 << 20;

/// Size of the largest region whose state a takeover may read into memory again.
const REREAD_BYTES: u64 = 64 << 20;

/// Opens the region as backup.
pub(super) fn open_backup(session: &Session, config: &PairConfig) -> Result<Backup, Error> {
    let options = BackupOptions {
        follow: Follow::Updates,
        suspect_after: config.suspect_after,
        heartbeat: config.heartbeat,
        grace: config.restart_grace,
        retry_for: Some(BACKUP_RETRY),
        stand_by: Some(open_options(config)),
        batch_bytes: READ_BYTES,
    };
    let mut backup = session.backup_with(&config.pair, &options)?;
    backup.keep_state();
    backup.reread_at_most(REREAD_BYTES);
    Ok(backup)
}

/// Opens the region to read its state once.
pub(super) fn open_reader(session: &Session, config: &PairConfig) -> Result<Backup, Error> {
    let options = BackupOptions {
        batch_bytes: READ_BYTES,
        ..BackupOptions::default()
    };
    session.backup_with(&config.pair, &options)
}

/// The options with which this member takes over.
pub(super) fn takeover_options(config: &PairConfig) -> TakeoverOptions {
    TakeoverOptions {
        open: open_options(config),
        ..TakeoverOptions::default()
    }
}

/// Translates the error of a failed takeover.
pub(super) fn takeover_failed(error: &Error) -> Event {
    match error {
        Error::LostRace { .. } => Event::LostRace,
        _ => Event::TakeoverFailed {
            why: error.to_string(),
            fatal: is_fatal(error),
        },
    }
}

/// Whether a retry is pointless. A missing region is not fatal here: each attempt checks it again,
/// see `machine::standing`.
pub(super) fn is_fatal(error: &Error) -> bool {
    matches!(
        error,
        Error::NotCheckpoint { .. }
            | Error::Corrupt { .. }
            | Error::Lost { .. }
            | Error::Level { .. }
            | Error::NoAccess { .. }
            | Error::NoSpace { .. }
            | Error::Invalid { .. }
            | Error::OtherContent { .. }
    )
}

/// A set in the node's form. `None` for takeover marks, which the node does not need.
pub(super) fn fed(set: Set) -> Option<Fed> {
    match set.kind {
        SetKind::Snapshot => Some(Fed::Snapshot(set.bytes)),
        SetKind::Update => Some(Fed::Update(set.bytes)),
        SetKind::Clear => Some(Fed::Clear),
        _ => None,
    }
}

/// The region's fill level and limits, for the node.
pub(super) fn journal(primary: &Primary) -> Journal {
    let JournalUsage { used, capacity } = primary.usage();
    Journal {
        used,
        capacity,
        max_snapshot: primary.max_snapshot(),
    }
}

pub(super) fn open_options(config: &PairConfig) -> OpenOptions {
    OpenOptions {
        owner: config.advertise.clone(),
        level: config.level,
        heartbeat: config.heartbeat,
        ..OpenOptions::default()
    }
}

/// Translates the error of a region that could not be opened.
pub(super) fn open_failed(error: &Error) -> Event {
    match error {
        Error::Owned { .. } => Event::Owned,
        error => Event::OpenFailed {
            fatal: is_fatal(error),
            why: error.to_string(),
        },
    }
}
