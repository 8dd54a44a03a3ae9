//! Lets workers store a job again that they have taken out, although the pair refuses new data.
//!
//! Celery pops a job and then stores it among the unacknowledged ones. Sidekiq does the same with a
//! retry, and with a scheduled job that is due. They use any connection of a pool for that, so the
//! credit belongs to all workers together. It is no part of the state.

use outlive_pair::Turn;

use crate::commands::{Call, Handler, Manner};
use crate::limits::MAX_EFFECT_BYTES;
use crate::step::CONSUMERS_ROOM_BYTES;
use crate::transaction::Transaction;

/// More than a member has clients by default. A worker that shares its place returns with each job.
const PLACES: usize = 1 << 14;
/// The writes that put a job aside, and not into a queue.
const KEEPERS: [&str; 4] = ["hset", "hmset", "hsetnx", "zadd"];

#[derive(Clone, Debug, Default)]
pub(crate) struct Credit {
    /// The connection whose request is being carried out.
    pub caller: Option<u64>,
    /// The connections that have taken jobs, each at the place that its number gives. Empty until
    /// the first one does.
    workers: Vec<Option<u64>>,
    /// Any client has taken a job, perhaps at an earlier primary.
    has_workers: bool,
    /// What workers have added since the pair last had room, less what was removed since.
    owed_bytes: usize,
    /// What other connections have added since then. Removals do not repay it, or producers could
    /// keep the pair full.
    lent_bytes: usize,
    is_in_use: bool,
}

impl Credit {
    /// Notes that the caller takes a job, or waits for one.
    #[inline]
    pub(crate) fn note_worker(&mut self) {
        self.has_workers = true;
        if let Some(caller) = self.caller {
            self.workers.resize(PLACES, None);
            self.workers[place(caller)] = Some(caller);
        }
    }

    /// Whether [`grant`](Self::grant) can succeed at all.
    pub(crate) fn has_workers(&self) -> bool {
        self.has_workers
    }

    /// The data has shrunk by so many bytes.
    #[inline]
    pub(crate) fn repay(&mut self, bytes: usize) {
        self.owed_bytes = self.owed_bytes.saturating_sub(bytes);
    }

    /// The pair has room for every client.
    #[inline]
    pub(crate) fn reset(&mut self) {
        (self.owed_bytes, self.lent_bytes, self.is_in_use) = (0, 0, false);
    }

    /// Whether a request of so many bytes may add data.
    pub(crate) fn grant(&mut self, call: &Call<'_>, bytes: usize, turn: &Turn) -> bool {
        let is_known = |caller| self.workers.get(place(caller)) == Some(&Some(caller));
        let (is_worker, limit) = (self.caller.is_some_and(is_known), limit_bytes(turn));
        let is_store = |call: &Call<'_>| match call.command.manner {
            _ if !call.adds() => true,
            Manner::Moves => is_worker,
            // A command with several keys can make much more than its request holds.
            _ if is_worker => call.keys().count() == 1,
            // This may be a worker's first write on that connection.
            _ => KEEPERS.contains(&call.command.name),
        };
        let stores = match call.command.handler {
            Handler::Transaction | Handler::Guarded => {
                Transaction::parse(call).is_ok_and(|whole| whole.calls.iter().all(is_store))
            }
            _ => call.adds() && is_store(call),
        };
        let leaves_room = !turn.is_full || turn.room_bytes >= bytes + CONSUMERS_ROOM_BYTES.min(limit / 8);
        let (used, most) = match is_worker {
            true => (&mut self.owed_bytes, limit),
            false => (&mut self.lent_bytes, limit / 2),
        };
        let is_granted = self.has_workers && stores && leaves_room && *used + bytes <= most;
        if is_granted {
            *used += bytes;
            self.is_in_use = true;
        }
        is_granted
    }

    /// Whether the call would hand out a job that the journal may soon be unable to take back.
    pub(crate) fn withholds(&self, call: &Call<'_>, turn: &Turn) -> bool {
        turn.is_full
            && self.is_in_use
            && matches!(call.command.manner, Manner::Takes)
            && turn.room_bytes < limit_bytes(turn) / 2
    }
}

/// The workers' credit: as much as the longest request.
fn limit_bytes(turn: &Turn) -> usize {
    turn.most_room_bytes.min(MAX_EFFECT_BYTES)
}

fn place(caller: u64) -> usize {
    usize::try_from(caller % PLACES as u64).expect("it is small")
}
