//! The target's side: its admission, its connections and their tables.

use std::collections::HashMap;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use outlive_fabric::testing::TestTarget;
use outlive_fabric::{
    Admission, Admitted, CloseReason, Connection, ConnectionId, Exposure, PersistMethod, Refusal, RemoteKey,
    Ticket, TicketId,
};

use super::Bug;

pub(super) struct Lying {
    pub(super) bug: Bug,
    pub(super) target: Arc<TestTarget>,
    /// Tickets that were used once.
    pub(super) twice: Mutex<HashMap<TicketId, Ticket>>,
    pub(super) open: Arc<Mutex<Vec<Arc<dyn Connection>>>>,
}

impl Lying {
    /// The secret that the target uses in its challenge. An impostor makes one up.
    pub(super) fn challenged(&self, ticket: &Ticket) -> outlive_fabric::TicketSecret {
        struct Nobody;
        impl Connection for Nobody {
            fn id(&self) -> ConnectionId {
                ConnectionId(0)
            }
            fn peer(&self) -> String {
                String::new()
            }
            fn stop(&self, _: Refusal) {}
            fn await_stopped(&self, _: Duration) -> bool {
                true
            }
        }
        let held = self.target.challenge(ticket.id, &Nobody);
        held.map_or_else(|_| ticket.secret.clone(), |held| held.secret)
    }
}

impl Admission for Lying {
    fn challenge(&self, ticket: TicketId, connection: &dyn Connection) -> Result<Ticket, Refusal> {
        let used = self.twice.lock().unwrap_or_else(PoisonError::into_inner);
        match used.get(&ticket) {
            Some(used) if self.bug == Bug::TicketsAreGoodTwice => Ok(used.clone()),
            _ => self.target.challenge(ticket, connection),
        }
    }

    fn failed(&self, ticket: TicketId, connection: &dyn Connection) {
        self.target.failed(ticket, connection);
    }

    fn admit(&self, ticket: &Ticket, connection: Arc<dyn Connection>) -> Result<Admitted, Refusal> {
        self.open
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(Arc::clone(&connection));
        let connection: Arc<dyn Connection> = Arc::new(LyingConnection {
            inner: connection,
            bug: self.bug,
            open: Arc::clone(&self.open),
        });
        let mut used = self.twice.lock().unwrap_or_else(PoisonError::into_inner);
        let is_used = used.insert(ticket.id, ticket.clone()).is_some();
        let shown = if is_used && self.bug == Bug::TicketsAreGoodTwice {
            self.target.issue(ticket.terms.rights)
        } else {
            ticket.clone()
        };
        let mut admitted = self.target.admit(&shown, connection)?;
        admitted.exposure = Arc::new(LyingTable {
            persist: admitted.session.persist,
            limit: admitted.session.access[0].len,
            key: admitted.session.access[0].key,
            inner: admitted.exposure,
            bug: self.bug,
            writes: AtomicU64::new(0),
            words: Mutex::default(),
        });
        if self.bug == Bug::PromisesPersistence {
            admitted.session.persist = Some(PersistMethod::TargetFlush);
        }
        Ok(admitted)
    }

    fn closed(&self, connection: ConnectionId, reason: CloseReason) {
        self.target.closed(connection, reason);
    }
}

struct LyingConnection {
    inner: Arc<dyn Connection>,
    bug: Bug,
    open: Arc<Mutex<Vec<Arc<dyn Connection>>>>,
}

impl Connection for LyingConnection {
    fn id(&self) -> ConnectionId {
        self.inner.id()
    }

    fn peer(&self) -> String {
        self.inner.peer()
    }

    fn stop(&self, reason: Refusal) {
        match self.bug {
            Bug::ConfirmsStopsEarly => {
                let inner = Arc::clone(&self.inner);
                std::thread::spawn(move || {
                    std::thread::sleep(Duration::from_millis(300));
                    inner.stop(reason);
                });
            }
            Bug::StopsEverybody => {
                let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
                open.iter().for_each(|connection| connection.stop(reason.clone()));
            }
            _ => self.inner.stop(reason),
        }
    }

    fn await_stopped(&self, timeout: Duration) -> bool {
        self.bug == Bug::ConfirmsStopsEarly || self.inner.await_stopped(timeout)
    }
}

struct LyingTable {
    inner: Arc<dyn Exposure>,
    bug: Bug,
    limit: u64,
    key: RemoteKey,
    persist: Option<PersistMethod>,
    writes: AtomicU64,
    /// The connection's last copy of each word.
    words: Mutex<HashMap<u64, [u8; 8]>>,
}

impl LyingTable {
    /// The key, offset and length that are checked instead of the requested ones.
    fn bent(&self, key: RemoteKey, offset: u64, len: u64) -> (RemoteKey, u64, u64) {
        let end = offset.checked_add(len);
        match self.bug {
            Bug::AcceptsAnyKey => (self.key, offset, len),
            Bug::BoundsAreOneTooWide if end == Some(self.limit + 1) => (key, offset.saturating_sub(1), len),
            Bug::BoundsAreOneTooNarrow if end == Some(self.limit) && len > 0 => (key, offset + 1, len),
            _ => (key, offset, len),
        }
    }

    fn write_words(&self, key: RemoteKey, offset: u64, bytes: &[u8]) -> Result<(), Refusal> {
        let mut words = self.words.lock().unwrap_or_else(PoisonError::into_inner);
        for (at, byte) in (offset..).zip(bytes) {
            let begin = at / 8 * 8;
            if begin + 8 > self.limit {
                self.inner.write(key, at, &[*byte])?;
                continue;
            }
            let mut word = [0; 8];
            self.inner.read(key, begin, &mut word)?;
            let word = words.entry(begin).or_insert(word);
            word[usize::try_from(at - begin).expect("below 8")] = *byte;
            self.inner.write(key, begin, word)?;
        }
        Ok(())
    }
}

impl Exposure for LyingTable {
    fn check_write(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let (key, offset, len) = self.bent(key, offset, len);
        match self.inner.check_write(key, offset, len) {
            Err(Refusal::ReadOnly) if self.bug == Bug::ReadersMayWrite => Ok(()),
            checked => checked,
        }
    }

    fn write(&self, key: RemoteKey, offset: u64, bytes: &[u8]) -> Result<(), Refusal> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        let (key, offset, len) = self.bent(key, offset, bytes.len() as u64);
        let beside = self.bug == Bug::PlacesBesideIt && offset % 2 == 1 && len % 2 == 0;
        let written = if beside && offset + len < self.limit {
            self.inner.write(key, offset + 1, bytes)
        } else if self.bug == Bug::WritesWholeWords {
            self.write_words(key, offset, bytes)
        } else {
            self.inner.write(key, offset, bytes)
        };
        match written {
            Err(Refusal::ReadOnly) if self.bug == Bug::ReadersMayWrite => Ok(()),
            Err(Refusal::Media(_)) if self.bug == Bug::HidesFailedMedia => Ok(()),
            written => written,
        }
    }

    fn receive(
        &self,
        _: RemoteKey,
        _: u64,
        _: u64,
        _: BorrowedFd<'_>,
    ) -> Result<Option<std::io::Result<usize>>, Refusal> {
        Ok(None)
    }

    fn read(&self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal> {
        let (key, offset, _) = self.bent(key, offset, into.len() as u64);
        self.inner.read(key, offset, into)
    }

    fn persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let (key, offset, len) = self.bent(key, offset, len);
        match self.bug {
            Bug::PersistsNothing => return self.inner.check_persist(key, offset, len),
            Bug::PersistsTooLittle => {
                self.inner.check_persist(key, offset, len)?;
                return self.inner.persist(key, offset, len.min(32 << 10));
            }
            Bug::PromisesPersistence if self.persist.is_none() => return Ok(()),
            _ => {}
        }
        match self.inner.persist(key, offset, len) {
            Err(Refusal::Media(_)) if matches!(self.bug, Bug::HidesFailedMedia | Bug::HidesFailedFlushes) => {
                Ok(())
            }
            persisted => persisted,
        }
    }
}
