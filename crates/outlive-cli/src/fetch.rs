//! Reads a region's sets into a [`Stash`], for commands that must not hold a state in memory.
//!
//! A state is read to its end before any of it is used. So damage leaves no partial output, a read
//! that a writer overtakes can begin again, and a slow consumer cannot make a read fail.

mod following;
mod last;
mod stash;

use outlive::reading::Step;
use outlive::{Backup, BackupOptions, LoadOptions, Result, Session, SetKind};
use outlive_layout::set::SET_HEADER_BYTES;

pub(crate) use self::following::Follower;
pub(crate) use self::last::last;
pub(crate) use self::stash::{Item, Payload, Stash, failed};
use crate::failure::Failure;
use crate::open_args;

/// Bytes of the journal in one read.
const BATCH_BYTES: u64 = 8 << 20;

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
}

/// Opens a region for the reads of this module.
pub(crate) fn open(session: &Session, name: &str) -> std::result::Result<Backup, Failure> {
    let options = BackupOptions {
        batch_bytes: BATCH_BYTES,
        ..BackupOptions::default()
    };
    open_args::backup_with(session, name, &options)
}

/// Adds a whole state to the stash, or nothing. Moves the cursor, also if it fails.
pub(crate) fn state(backup: &mut Backup, wanted: Wanted, stash: &mut Stash<'_>) -> Result<State> {
    backup.restart_steps();
    let mut collector = Collector::new(wanted, stash);
    match read_steps(backup, |step| collector.take(step, stash)) {
        Ok(_) => Ok(collector.state),
        Err(error) => stash.truncate(collector.start).and(Err(error)),
    }
}

/// Adds one set that the region keeps. After an error, the stash is of no use.
pub(crate) fn set(backup: &mut Backup, sequence: u64, stash: &mut Stash<'_>) -> Result<()> {
    if let Some(info) = backup.snapshots()?.iter().find(|it| it.sequence == sequence) {
        return backup.stream_snapshot(info, |bytes| stash.push_from(&info.into(), bytes))?;
    }
    let sets = backup.load(&LoadOptions {
        sequence: Some(sequence),
        ..LoadOptions::default()
    })?;
    sets.iter()
        .try_for_each(|set| stash.push(&set.into(), &set.bytes))
}

/// Passes the next steps to `take`, and returns whether more are ready. It stops after more updates
/// than the region holds, since a writer may be as fast as this reader.
fn read_steps(backup: &mut Backup, mut take: impl FnMut(Step<'_>) -> Result<()>) -> Result<bool> {
    let (most_bytes, mut bytes) = (backup.region().size, 0);
    while let Some(step) = backup.next_step()? {
        if let Step::Updates(sets) = &step {
            bytes += sets
                .iter()
                .map(|set| (SET_HEADER_BYTES + set.bytes.len()) as u64)
                .sum::<u64>();
        }
        take(step)?;
        if bytes > most_bytes {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Puts the steps of one state at the end of a stash.
struct Collector {
    wanted: Wanted,
    /// The stash's end before this state.
    start: u64,
    state: State,
    /// The cleared state has met its clear.
    is_complete: bool,
}

impl Collector {
    fn new(wanted: Wanted, stash: &Stash<'_>) -> Self {
        Self {
            wanted,
            start: stash.end(),
            state: State::default(),
            is_complete: false,
        }
    }

    fn take(&mut self, step: Step<'_>, stash: &mut Stash<'_>) -> Result<()> {
        match step {
            Step::Restart(_) => self.empty(stash),
            Step::Snapshot(mut snapshot) => {
                let item = Item::from(snapshot.info());
                stash.truncate(self.start)?;
                self.is_complete = false;
                self.state = State {
                    snapshot: Some(item),
                    updated_ms: None,
                    last_sequence: item.sequence,
                };
                // A restart follows if it was overwritten.
                snapshot
                    .read(|bytes| stash.push_from(&item, bytes))?
                    .unwrap_or(Ok(()))
            }
            Step::Updates(sets) => sets
                .iter()
                .try_for_each(|set| self.add(set.into(), &set.bytes, stash)),
        }
    }

    fn empty(&mut self, stash: &mut Stash<'_>) -> Result<()> {
        (self.state, self.is_complete) = Default::default();
        stash.truncate(self.start)?;
        match self.wanted {
            Wanted::Replacing(clear) => stash.push(&clear, &[]),
            _ => Ok(()),
        }
    }

    fn add(&mut self, item: Item, payload: &[u8], stash: &mut Stash<'_>) -> Result<()> {
        let is_clear = item.kind == SetKind::Clear;
        self.is_complete |= is_clear && matches!(self.wanted, Wanted::Cleared);
        if self.is_complete {
            return Ok(());
        }
        if is_clear {
            self.empty(stash)?;
        } else {
            let earliest = self.state.updated_ms.get_or_insert(item.unix_ms);
            *earliest = item.unix_ms.min(*earliest);
            self.state.last_sequence = item.sequence;
        }
        let is_wanted = match self.wanted {
            Wanted::After(known) => self.state.snapshot.is_some() || item.sequence > known,
            _ => !is_clear,
        };
        if is_wanted {
            stash.push(&item, payload)
        } else {
            Ok(())
        }
    }
}
