//! The clients that wait in a [blocking command](crate::commands::blocking).
//!
//! A wait ends when its entry is removed from the table, which happens once and under the lock. A
//! step pops only for an entry that it has removed. So a client either times out or leaves, and
//! takes nothing, or is served, and its connection awaits the commit.
//!
//! This table is not part of the replicated state.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use crate::commands::blocking::{Blocking, Family, Plain};
use crate::commands::{DATABASES, Outcome};
use crate::error::CommandError;
use crate::presence::Presence;
use crate::reply::Reply;
use crate::step::Step;
use crate::watches::Name;

/// The table that the service and the connections share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waiters(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Number of clients in the queues. Lets writes skip the lock if there are none.
    queued: AtomicUsize,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    last_turn: u64,
    /// By the client's id.
    waiters: HashMap<u64, Waiter>,
    queues: [HashMap<Box<[u8]>, Queue>; DATABASES],
}

/// The clients that wait for one key, by what they expect and by their turn.
type Queue = BTreeMap<Place, u64>;
type Place = (Family, u64);
/// The command that ends a wait, or the error.
type Ending = Result<Plain, CommandError>;

#[derive(Debug)]
struct Waiter {
    presence: Presence,
    database: usize,
    command: Box<Blocking>,
    /// Its place in the queues. `None` until its first attempt has found nothing.
    turn: Option<u64>,
    reply: oneshot::Sender<Reply>,
}

/// One client's entry in the table. Dropping it cancels the wait.
pub(crate) struct Wait {
    client: u64,
    waiters: Waiters,
}

impl Waiters {
    /// Announces a client's command, before its [first attempt](Self::attempt). The receiver fails
    /// if the wait is cancelled, or if this member stops being primary.
    pub(crate) fn open(
        &self,
        client: u64,
        presence: Presence,
        database: usize,
        command: Box<Blocking>,
    ) -> (Wait, oneshot::Receiver<Reply>) {
        let (reply, receiver) = oneshot::channel();
        let waiter = Waiter {
            presence,
            database,
            command,
            turn: None,
            reply,
        };
        self.lock().waiters.insert(client, waiter);
        let waiters = self.clone();
        (Wait { client, waiters }, receiver)
    }

    /// Carries out the client's command if a key is ready. Otherwise queues the client, unless it
    /// has gone, and returns `None`.
    pub(crate) fn attempt(&self, step: &mut Step<'_>, client: u64) -> Option<Outcome> {
        let mut table = self.lock();
        table.last_turn += 1;
        let turn = table.last_turn;
        let Table { waiters, queues, .. } = &mut *table;
        let waiter = waiters.get_mut(&client)?;
        let database = waiter.database;
        if let Some(plain) = waiter.command.attempt(step.view(database)).transpose() {
            let waiter = waiters.remove(&client)?;
            drop(table);
            return waiter.take(step, plain);
        }
        waiter.turn = Some(turn);
        for key in &waiter.command.keys {
            let queue = queues[database].entry(key.clone()).or_default();
            queue.insert((waiter.command.family.clone(), turn), client);
        }
        self.0.queued.fetch_add(1, Ordering::Relaxed);
        None
    }

    /// Serves the clients whose keys the step has written, the longest waiting first.
    pub(crate) fn serve(&self, step: &mut Step<'_>) {
        while let Some(name) = step.take_ready() {
            let mut from = (Family::List, 0);
            while let Some((waiter, plain)) = self.take_next(step, &name, &mut from) {
                if let Some(outcome) = waiter.take(step, plain) {
                    let reply = outcome.unwrap_or_else(Reply::from);
                    // If the connection breaks meanwhile, this reply is lost like any other.
                    step.after_commit(move || drop(waiter.reply.send(reply)));
                }
            }
        }
    }

    /// Removes the next client that the key can serve.
    fn take_next(&self, step: &Step<'_>, name: &Name, from: &mut Place) -> Option<(Waiter, Ending)> {
        let (mut table, view) = (self.lock(), step.view(name.database));
        let (client, plain) = first_ready(table.queues[name.database].get(&name.key)?, from, |client| {
            let command = &table.waiters.get(&client)?.command;
            Some((client, command.wake(view, &name.key).transpose()?))
        })?;
        Some((self.remove(&mut table, client)?, plain))
    }

    /// Ends a queued client's wait with this reply. Returns whether it was queued.
    pub(crate) fn release(&self, client: u64, reply: Reply) -> bool {
        let mut table = self.lock();
        table.is_queued(client)
            && self
                .remove(&mut table, client)
                .is_some_and(|waiter| waiter.reply.send(reply).is_ok())
    }

    /// Ends a client's wait without a reply. Returns false if it has ended already.
    pub(crate) fn cancel(&self, client: u64) -> bool {
        self.remove(&mut self.lock(), client).is_some()
    }

    /// Cancels every wait, because this member is no longer primary.
    pub(crate) fn dismiss(&self) {
        let mut table = self.lock();
        *table = Table::default();
        self.0.queued.store(0, Ordering::Relaxed);
    }

    /// Number of queued clients.
    pub(crate) fn len(&self) -> usize {
        self.0.queued.load(Ordering::Relaxed)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn is_queued(&self, client: u64) -> bool {
        self.lock().is_queued(client)
    }

    /// See [`Blocking::stream_ids`]. `None` if the wait has ended.
    pub(crate) fn stream_ids(&self, client: u64) -> Option<Vec<Vec<u8>>> {
        Some(self.lock().waiters.get(&client)?.command.stream_ids())
    }

    /// Whether a client waits for this key.
    pub(crate) fn awaits(&self, database: usize, key: &[u8]) -> bool {
        self.lock().queues[database].contains_key(key)
    }

    /// Every key that a client waits for.
    pub(crate) fn all(&self) -> Vec<Name> {
        let table = self.lock();
        let databases = table.queues.iter().enumerate();
        databases
            .flat_map(|(database, queues)| queues.keys().map(move |key| Name::new(database, key)))
            .collect()
    }

    fn remove(&self, table: &mut Table, client: u64) -> Option<Waiter> {
        let waiter = table.waiters.remove(&client)?;
        if let Some(turn) = waiter.turn {
            let queues = &mut table.queues[waiter.database];
            for key in &waiter.command.keys {
                if let Some(queue) = queues.get_mut(key) {
                    queue.remove(&(waiter.command.family.clone(), turn));
                    if queue.is_empty() {
                        queues.remove(key);
                    }
                }
            }
            self.0.queued.fetch_sub(1, Ordering::Relaxed);
        }
        Some(waiter)
    }

    /// Ignores lock poisoning: the store is read only while the table is consistent.
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiter {
    /// Carries out what serves the client, unless it has gone or its proxy has connected anew.
    fn take(&self, step: &mut Step<'_>, plain: Ending) -> Option<Outcome> {
        let tag = self.command.tag;
        let is_current = tag.is_none_or(|tag| step.admits(&tag));
        (is_current && !self.presence.has_gone()).then(|| plain?.run(step, self.database, tag))
    }
}

impl Table {
    fn is_queued(&self, client: u64) -> bool {
        self.waiters
            .get(&client)
            .is_some_and(|waiter| waiter.turn.is_some())
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.waiters.cancel(self.client);
    }
}

/// Asks the clients from a place on until one is ready, and moves the place behind the others.
fn first_ready<T>(queue: &Queue, from: &mut Place, mut ask: impl FnMut(u64) -> Option<T>) -> Option<T> {
    loop {
        let ((family, turn), client) = queue.range(from.clone()..).next()?;
        *from = match (ask(*client), family) {
            (Some(ready), _) => return Some(ready),
            (None, Family::Stream(None)) => (family.clone(), turn + 1),
            // The later clients of this family wait for the same.
            (None, _) => (family.clone(), u64::MAX),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reader_is_asked_but_only_the_first_consumer_of_a_group() {
        let [one, other] = [b"g", b"h"].map(|name| Family::Stream(Some(name[..].into())));
        let families = [Family::List, Family::Stream(None), one, other]
            .into_iter()
            .cycle();
        let (queue, mut asked) = (families.zip(0..12).zip(0..).collect(), Vec::new());
        first_ready(&queue, &mut (Family::List, 0), |client| {
            asked.push(client);
            None::<()>
        });
        assert_eq!(asked, [0, 1, 5, 9, 2, 3]);
    }
}
