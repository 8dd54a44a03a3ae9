//! Reads a region's sets into a [`Stash`], for commands that must not hold a state in memory.
//!
//! A state is read to its end before any of it is used. So damage leaves no partial output, a read
//! that a writer overtakes can begin again, and a slow consumer cannot make a read fail.

mod direct;
mod following;
mod stash;

use outlive::{Backup, BackupOptions, Error, Follow, Fresh, LoadOptions, Result, Session, SetKind};
use outlive_layout::Position;
use outlive_layout::reader::MAX_ATTEMPTS;

use self::direct::{BeyondEnd, Found, Last, Snapshot};
pub(crate) use self::following::Follower;
pub(crate) use self::stash::{Item, Payload, Stash, failed};
use crate::failure::Failure;
use crate::open_args;

/// Bytes of the journal in one read.
const BATCH_BYTES: u64 = 8 << 20;
/// Bytes of a snapshot in one read.
pub(crate) const WINDOW_BYTES: u64 = 16 << 20;

/// Which state to read, and what the caller has already.
#[derive(Clone, Copy)]
pub(crate) enum Wanted {
    Current,
    /// The state that a clear has hidden.
    Cleared,
    /// The current state, in place of another one. Without a snapshot, it begins with this clear.
    Replacing(Item),
    /// The current state, for a caller that has the journal up to this sequence. If the snapshot
    /// was cleared, the caller gets only the later sets.
    After(u64),
}

/// What a state consists of, whether or not the stash has kept it.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) snapshot: Option<Item>,
    /// The earliest time of its updates.
    pub(crate) updated_ms: Option<u64>,
    /// The sequence of its last snapshot or update, or 0.
    pub(crate) last_sequence: u64,
    /// Generation and sequence of the newest snapshot, even if it was cleared.
    newest: (u64, u64),
}

/// Opens a region for the reads of this module.
pub(crate) fn open(session: &Session, name: &str) -> std::result::Result<Backup, Failure> {
    let options = BackupOptions {
        follow: Follow::Updates,
        batch_bytes: BATCH_BYTES,
        ..BackupOptions::default()
    };
    open_args::backup_with(session, name, &options)
}

/// Adds a whole state to the stash, or nothing. Moves the cursor, also if it fails.
pub(crate) fn state(backup: &mut Backup, wanted: Wanted, stash: &mut Stash<'_>) -> Result<State> {
    let start = stash.end();
    for _ in 0..MAX_ATTEMPTS {
        let read = try_state(backup, wanted, stash);
        if let Ok(Some(state)) = read {
            return Ok(state);
        }
        stash.truncate(start)?;
        read?;
    }
    let (region, tries) = (backup.region().name, MAX_ATTEMPTS);
    Err(Error::Overwritten { region, tries })
}

/// Adds one set that the region keeps. After an error, the stash is of no use.
pub(crate) fn set(backup: &mut Backup, sequence: u64, stash: &mut Stash<'_>) -> Result<()> {
    match snapshot(backup, Some(sequence), stash)? {
        Found::Whole(_) => Ok(()),
        Found::Overwritten => {
            let region = backup.region().name;
            Err(Error::NoSuchSet { region, sequence })
        }
        Found::Nothing => {
            let sets = backup.load(&LoadOptions {
                sequence: Some(sequence),
                ..LoadOptions::default()
            })?;
            sets.iter()
                .try_for_each(|set| stash.push(&set.into(), &set.bytes))
        }
    }
}

/// The last of the sets and marks that verify and that `is_wanted` accepts.
pub(crate) fn last(backup: &mut Backup, is_wanted: &dyn Fn(&Item) -> bool) -> Result<Option<Item>> {
    backup.read_directly(Last(is_wanted))
}

fn snapshot(backup: &mut Backup, sequence: Option<u64>, stash: &mut Stash<'_>) -> Result<Found> {
    let start = stash.end();
    backup.read_directly(Snapshot {
        sequence,
        stash,
        start,
    })?
}

/// `None` if a writer has overtaken the read.
fn try_state(backup: &mut Backup, wanted: Wanted, stash: &mut Stash<'_>) -> Result<Option<State>> {
    let (start, mut state) = (stash.end(), State::default());
    let rewound = backup.rewind()?.map_or((0, 0), |it| (it.generation, it.sequence));
    // The snapshot may be newer than the cursor. The sets between the two are skipped.
    match (snapshot(backup, None, stash)?, wanted) {
        (Found::Whole(item), _) => {
            (state.snapshot, state.last_sequence) = (Some(item), item.sequence);
            state.newest = (item.generation, item.sequence);
        }
        (Found::Nothing, Wanted::Replacing(clear)) => stash.push(&clear, &[])?,
        (Found::Nothing, _) => {}
        (Found::Overwritten, _) => return Ok(None),
    }
    if state.newest < rewound {
        // The unit has come back with an older medium.
        return Ok(None);
    }
    let (newest, mut is_complete) = (state.newest, false);
    let mut add = |item: Item, payload: &[u8]| {
        if is_complete || (item.generation, item.sequence) <= newest {
            return Ok(());
        }
        match (item.kind, wanted) {
            (SetKind::Clear, Wanted::Cleared) => is_complete = true,
            (SetKind::Clear, _) => {
                state = State {
                    newest,
                    ..State::default()
                };
                stash.truncate(start)?;
            }
            _ => {
                state.updated_ms = Some(item.unix_ms.min(state.updated_ms.unwrap_or(u64::MAX)));
                state.last_sequence = item.sequence;
            }
        }
        match (item.kind, wanted) {
            (_, Wanted::After(known)) if state.snapshot.is_none() && item.sequence <= known => Ok(()),
            (SetKind::Clear, Wanted::Replacing(clear)) => stash.push(&clear, &[]),
            (SetKind::Clear, Wanted::Current | Wanted::Cleared) => Ok(()),
            _ => stash.push(&item, payload),
        }
    };
    let end = journal(backup, &mut add)?;
    if end.overrun.or(end.diverged).is_some() {
        return Ok(None);
    }
    if !end.more {
        beyond_end(backup, &mut add)?;
    }
    Ok(Some(state))
}

/// Lends the sets after the cursor to `add`, and returns the last batch. It stops at a gap, and
/// after more bytes than the region holds, since a writer may be as fast as this reader.
fn journal(backup: &mut Backup, add: &mut dyn FnMut(Item, &[u8]) -> Result<()>) -> Result<Fresh> {
    let (mut fresh, mut bytes) = (Fresh::default(), 0);
    loop {
        backup.read_updates_into(&mut fresh)?;
        for set in &fresh.sets {
            add(set.into(), &set.bytes)?;
            bytes += (outlive_layout::set::SET_HEADER_BYTES + set.bytes.len()) as u64;
        }
        if !fresh.more || bytes > backup.region().size {
            return Ok(fresh);
        }
    }
}

/// Adds the last sets of a dead owner, if they are damaged in one mirror. A living owner names them
/// as committed with its next heartbeat, and other reads then repair them.
fn beyond_end(backup: &mut Backup, add: &mut dyn FnMut(Item, &[u8]) -> Result<()>) -> Result<()> {
    while let region = backup.region()
        && !region.members.is_empty()
        && !region.owner_alive
        && let Some(end) = position(backup)
    {
        let (sets, cursor) = match backup.read_directly(BeyondEnd(end.cursor.clone())) {
            Ok((sets, cursor)) if !sets.is_empty() => (sets, cursor),
            Ok(_) | Err(Error::NoSuchSet { .. }) => break,
            Err(error) => return Err(error),
        };
        sets.iter().try_for_each(|(item, payload)| add(*item, payload))?;
        // The position names an epoch, which belongs to one generation.
        let incarnation = match cursor.generation() == end.cursor.generation() {
            true => end.incarnation,
            false => backup.incarnation(),
        };
        backup.resume(
            &Position {
                cursor,
                incarnation,
                ..end
            }
            .encode(),
        )?;
    }
    Ok(())
}

fn position(backup: &Backup) -> Option<Position> {
    Position::decode(&backup.position()?).ok()
}
