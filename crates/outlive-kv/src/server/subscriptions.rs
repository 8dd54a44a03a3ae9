//! What a connection has subscribed to, and the messages that it gets.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};

use super::events;
use super::shared::Shared;
use crate::channels::{Channels, Cursor, Kind, Mail, Mailbox, Message};
use crate::reply::Reply;

/// Bytes that a subscription counts for, beside its name.
const SUBSCRIPTION_BYTES: usize = 512;

/// What one connection has subscribed to. Dropping it ends the subscriptions.
pub(super) struct Subscriptions {
    /// For each [`Kind`].
    names: [BTreeSet<Bytes>; 3],
    bytes: usize,
    data: Channels,
    events: Channels,
    mailbox: Arc<Mailbox>,
    pub(super) inbox: mpsc::UnboundedReceiver<Mail>,
    needs_primary: bool,
    is_proxied: bool,
    /// The client came through a proxy and expects data, so a renewal must prove that it has
    /// missed nothing.
    needs_cursor: bool,
}

impl Subscriptions {
    pub(super) fn new(shared: &Shared, client: u64, kill: Arc<Notify>, is_proxied: bool) -> Self {
        let (mailbox, inbox) = Mailbox::open(client, kill);
        Self {
            names: Default::default(),
            bytes: 0,
            data: shared.local.channels.clone(),
            events: shared.events.clone(),
            mailbox,
            inbox,
            needs_primary: false,
            is_proxied,
            needs_cursor: false,
        }
    }

    pub(super) fn of(&self, kind: Kind) -> &BTreeSet<Bytes> {
        &self.names[kind as usize]
    }

    /// About how much memory the subscriptions take.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the client expects messages of other clients, which only the primary has.
    pub(super) fn needs_primary(&self) -> bool {
        self.needs_primary
    }

    /// Without `sees_data`, the subscription never enters the table in which `PUBLISH` looks.
    /// `is_renewed`: a proxy has brought it, and it enters that table with [`renew`](Self::renew).
    pub(super) fn add(&mut self, kind: Kind, name: &[u8], sees_data: bool, is_renewed: bool) {
        let name = Bytes::copy_from_slice(name);
        if self.names[kind as usize].insert(name.clone()) {
            self.bytes += weight(&name);
        }
        if !sees_data || events::may_be_event(&name) {
            self.events.add(kind, name.clone(), &self.mailbox);
        }
        if !sees_data {
            return;
        }
        self.needs_primary |= self.is_proxied || kind == Kind::Shard || !events::is_event(&name);
        let had_cursor = std::mem::replace(&mut self.needs_cursor, self.is_proxied);
        if is_renewed {
            return;
        }
        if self.needs_cursor && !had_cursor {
            self.data.add_proxied(&self.mailbox);
        }
        self.data.add(kind, name, &self.mailbox);
    }

    /// Goes on behind the cursor of an earlier connection. Returns whether no message is missed.
    pub(super) fn renew(&self, cursor: Option<Cursor>) -> bool {
        !self.needs_cursor || cursor.is_some_and(|cursor| self.data.renew(&self.names, cursor, &self.mailbox))
    }

    pub(super) fn needs_tick(&self) -> bool {
        self.needs_cursor && self.data.needs_tick()
    }

    /// Where a renewal can go on, once the client has all mail that was taken.
    pub(super) fn cursor(&self) -> Option<Cursor> {
        self.needs_cursor.then(|| self.data.cursor(&self.mailbox))?
    }

    /// `first`, which the caller has received, or else the next mail.
    pub(super) fn take(&mut self, first: Option<Mail>) -> Option<Mail> {
        let mail = first.or_else(|| self.inbox.try_recv().ok());
        mail.inspect(|mail| self.mailbox.note_taken(mail))
    }

    pub(super) fn remove(&mut self, kind: Kind, name: &[u8]) {
        if self.names[kind as usize].remove(name) {
            self.bytes -= weight(name);
            self.data.remove(kind, name, &self.mailbox);
            self.events.remove(kind, name, &self.mailbox);
        }
    }

    /// A message as the client gets it. `None` if it has unsubscribed since the publication.
    pub(super) fn receive(&mut self, message: &Message, pattern: Option<Bytes>) -> Option<Reply> {
        // This shows that `*` was not meant for a sentinel alone.
        self.needs_primary |= message.is_data;
        let head = match pattern {
            None if !self.of(message.kind).contains(&message.channel) => return None,
            None if message.kind == Kind::Shard => vec!["smessage".into()],
            None => vec!["message".into()],
            Some(pattern) if self.of(Kind::Pattern).contains(&pattern) => vec!["pmessage".into(), pattern],
            _ => return None,
        };
        let words = head
            .into_iter()
            .chain([message.channel.clone(), message.text.clone()]);
        Some(Reply::Array(words.map(Reply::Bulk).collect()))
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.data.remove_proxied(&self.mailbox);
        for kind in Kind::ALL {
            while let Some(name) = self.of(kind).first().cloned() {
                self.remove(kind, &name);
            }
        }
    }
}

/// Bytes that a subscription to this name counts for.
pub(super) fn weight(name: &[u8]) -> usize {
    name.len() + SUBSCRIPTION_BYTES
}
