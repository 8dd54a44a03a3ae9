//! The state of one connection.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use outlive_pair::{CallError, SessionId};

use super::clients::{Activity, Handle};
use super::subscriptions::Subscriptions;
use super::transaction::Transaction;
use crate::channels::{Cursor, Kind};

/// The role that a connection sees, which depends on the address that the client chose.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Face {
    /// A Redis server.
    Member,
    /// A Redis sentinel: reports the primary's address and holds no data.
    Sentinel,
}

/// The state of one connection.
pub(super) struct Peer {
    /// Unique in this process.
    pub(super) id: u64,
    pub(super) face: Face,
    /// The client session of its numbered requests.
    pub(super) session: Option<SessionId>,
    /// Whether the client asked for RESP3.
    pub(super) resp3: bool,
    /// How many commands get no reply, from the current one on (`CLIENT REPLY`).
    pub(super) muted: u64,
    /// The database that it has selected.
    pub(super) database: usize,
    pub(super) transaction: Transaction,
    /// `None` while there are none.
    pub(super) subscriptions: Option<Subscriptions>,
    /// The name of its latest command.
    pub(super) command: Option<&'static str>,
    pub(super) handle: Handle,
    pub(super) standing: Standing,
    /// Whether it has given the password, if there is one.
    pub(super) is_authenticated: bool,
    /// Whether a proxy has attached the client.
    pub(super) is_proxied: bool,
    /// The password of such a client, which its proxy needs for the next primary.
    pub(super) password: Option<Vec<u8>>,
    /// The proxy is restoring what the client had over an earlier link.
    pub(super) is_renewing: bool,
    /// What the proxy knows of the messages that its subscriber has received.
    pub(super) cursor: Option<Cursor>,
}

impl Peer {
    pub(super) fn new(id: u64, face: Face, handle: Handle) -> Self {
        Self {
            id,
            face,
            session: None,
            resp3: false,
            muted: 0,
            database: 0,
            transaction: Transaction::default(),
            subscriptions: None,
            command: None,
            handle,
            standing: Standing::default(),
            is_authenticated: false,
            is_proxied: false,
            password: None,
            is_renewing: false,
            cursor: None,
        }
    }

    /// The number of its subscriptions of each [`Kind`].
    pub(super) fn subscribed(&self) -> [usize; 3] {
        let subscriptions = self.subscriptions.as_ref();
        Kind::ALL.map(|kind| subscriptions.map_or(0, |it| it.of(kind).len()))
    }

    /// Whether the current command gets no reply. Call it once for each command.
    pub(super) fn take_muted(&mut self) -> bool {
        self.muted.checked_sub(1).map(|left| self.muted = left).is_some()
    }

    /// Whether the client has sent `CLIENT REPLY OFF`.
    pub(super) fn is_muted_for_good(&self) -> bool {
        self.muted > u64::MAX / 2
    }

    /// Brings up to date what `CLIENT LIST` shows of this connection.
    pub(super) fn show(&self) {
        *self.handle.activity() = Activity {
            at: Some(Instant::now()),
            command: self.command,
            database: self.database,
            resp3: self.resp3,
            subscribed: self.subscribed(),
            queued: self.transaction.queued(),
        };
    }

    /// Forgets everything that the client has set (`RESET`). The commands in progress keep their
    /// `standing`.
    pub(super) fn reset(&mut self) {
        *self = Self {
            standing: std::mem::take(&mut self.standing),
            is_proxied: self.is_proxied,
            command: self.command,
            ..Self::new(self.id, self.face, self.handle.clone())
        };
    }
}

/// Whether the client has to look for another member. The commands in progress share it.
#[derive(Clone, Default)]
pub(super) struct Standing {
    /// Whether this member was primary since the client connected.
    pub(super) was_served: bool,
    is_dismissed: Arc<AtomicBool>,
    /// When a command first got `READONLY`, if this member never served the client.
    refused_at: OnceLock<Instant>,
}

impl Standing {
    /// Whether a command that was refused with this error ends the connection: a client that this
    /// member served as primary has to look for the new one.
    pub(super) fn is_ended_by(&self, error: &CallError) -> bool {
        let is_refused = matches!(error, CallError::NotPrimary { .. });
        if is_refused && !self.was_served {
            self.refused_at.get_or_init(Instant::now);
        }
        let is_ended = is_refused && self.was_served;
        self.is_dismissed.fetch_or(is_ended, Ordering::Relaxed);
        is_ended
    }

    /// Since when the client has wanted data from this member, and has got only `READONLY`.
    pub(super) fn refused_since(&self) -> Option<Instant> {
        self.refused_at.get().copied().filter(|_| !self.was_served)
    }

    /// Whether a command has ended the connection. No later one may be carried out, even if this
    /// member is primary again.
    pub(super) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Relaxed)
    }
}
