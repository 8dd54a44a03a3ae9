//! Follows a region as [`Backup::read_new`] does, into a stash.

use outlive::reading::Step;
use outlive::{Backup, Error, Fresh, Result, SetKind};
use outlive_layout::Position;

use super::{Collector, Item, Stash, Wanted, read_steps};

/// Use it with one backup, whose cursor nothing else moves.
pub(crate) struct Follower {
    /// The state that must be read whole before the journal can be followed.
    due: Option<Wanted>,
    /// Generation and sequence of the last set that the caller has.
    last: (u64, u64),
}

impl Follower {
    pub(crate) fn new() -> Self {
        Self {
            due: Some(Wanted::Current),
            last: (0, 0),
        }
    }

    /// See [`Backup::resume`].
    pub(crate) fn resumed(backup: &mut Backup, stored: &[u8]) -> Result<Self> {
        backup.resume(stored)?;
        let last = cursor(backup);
        Ok(Self { due: None, last })
    }

    /// Adds the new sets to the stash. The result has only their gaps, and says whether to call
    /// again. After an error of the region, nothing was added.
    pub(crate) fn read_new(&mut self, backup: &mut Backup, stash: &mut Stash<'_>) -> Result<Fresh> {
        let (start, mut fresh, mut whole) = (stash.end(), Fresh::default(), None);
        if self.due.is_some() {
            backup.restart_steps();
        }
        let read = read_steps(backup, |step| self.take(step, &mut whole, stash, &mut fresh));
        match read {
            Ok(more) => {
                (fresh.more, self.due, self.last) = (more, None, cursor(backup));
                if let Some(Collector {
                    wanted: Wanted::After(_),
                    state,
                    start: end,
                    ..
                }) = whole
                    && let Some(snapshot) = state.snapshot
                {
                    stash.hide_after(snapshot.sequence, start..end)?;
                }
            }
            Err(error) => {
                whole.map(|whole| stash.truncate(whole.start)).transpose()?;
                if stash.end() == start || matches!(error, Error::Limit { .. }) {
                    return Err(error);
                }
                // The cursor is past these sets, so the caller gets them before another try.
                fresh.more = true;
            }
        }
        Ok(fresh)
    }

    /// Updates go straight into the stash, until a step begins a `whole` state.
    fn take(
        &mut self,
        step: Step<'_>,
        whole: &mut Option<Collector>,
        stash: &mut Stash<'_>,
        fresh: &mut Fresh,
    ) -> Result<()> {
        if let Some(whole) = whole {
            return whole.take(step, stash);
        }
        let wanted = match &step {
            Step::Updates(sets) => {
                self.last = sets
                    .last()
                    .map_or(self.last, |set| (set.generation, set.sequence));
                return sets
                    .iter()
                    .try_for_each(|set| stash.push(&set.into(), &set.bytes));
            }
            Step::Snapshot(_) => Wanted::After(self.last.1),
            Step::Restart(why) => {
                (fresh.overrun, fresh.diverged) = (why.overrun, why.diverged);
                self.due.unwrap_or(Wanted::Replacing(clear_at(self.last)))
            }
        };
        self.due = Some(wanted);
        whole.insert(Collector::new(wanted, stash)).take(step, stash)
    }
}

fn cursor(backup: &Backup) -> (u64, u64) {
    let position = backup.position().and_then(|bytes| Position::decode(&bytes).ok());
    position.map_or((0, 0), |it| it.cursor.order())
}

/// A clear that empties the state which was read up to this set.
fn clear_at((generation, sequence): (u64, u64)) -> Item {
    Item {
        kind: SetKind::Clear,
        generation,
        sequence,
        unix_ms: 0,
        bytes: 0,
    }
}
