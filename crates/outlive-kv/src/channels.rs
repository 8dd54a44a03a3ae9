//! Which clients have subscribed to which channels, and the messages on their way to them.
//!
//! Neither is part of the replicated state.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};

pub(crate) use self::history::{Cursor, Note};
use self::history::{History, Planned};
use crate::glob;

mod history;

/// The effect `publish CHANNEL NOTE` journals a [`Note`]. Every release since 0.2.0 passes over it.
pub(crate) const NOTE: &str = "publish";
/// The request that journals a [`Note::Tick`].
pub(crate) const TICK: &str = "outlive.tick";

/// Most bytes of messages that wait for one subscriber. Beyond it, the subscriber is disconnected,
/// because a publisher must not wait for it. Redis's default.
const MAX_BACKLOG_BYTES: usize = 32 << 20;
/// Bytes that a message counts for, beside its strings.
const MESSAGE_BYTES: usize = 128;

/// A table of subscriptions, which publishers and connections share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Channels(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    /// The subscribers of each name, for each [`Kind`].
    names: [HashMap<Bytes, Subscribers>; 3],
    history: History,
    /// The subscribers of proxies, who keep a cursor.
    proxied: HashMap<u64, Arc<Mailbox>>,
    renewals: u64,
    /// Wakes the task that sends a [`TICK`].
    tick: Arc<Notify>,
}

/// By the client's id. Copy-on-write, because a publication keeps them until its commit.
type Subscribers = Arc<BTreeMap<u64, Arc<Mailbox>>>;

/// The journal holds its number in a [`Note`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Channel,
    Pattern,
    /// A channel of `SPUBLISH`. A pair is one shard, so only its names are separate.
    Shard,
}

impl Kind {
    pub(crate) const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];
}

/// The sending end of one subscriber's queue.
#[derive(Debug)]
pub(crate) struct Mailbox {
    client: u64,
    queue: mpsc::UnboundedSender<Mail>,
    /// A permit for each byte that the queue can still take.
    room: Arc<Semaphore>,
    /// Ends the client's connection.
    kill: Arc<Notify>,
    /// The messages in the queue.
    messages: AtomicUsize,
    /// The queue holds a [`Mail::Progress`].
    has_progress: AtomicBool,
    /// The last cursor of a proxy's subscriber, once it is dismissed.
    end: OnceLock<Option<Cursor>>,
}

pub(crate) enum Mail {
    Message {
        message: Arc<Message>,
        /// The pattern that matched, unless the client subscribed to the channel itself.
        pattern: Option<Bytes>,
        room: OwnedSemaphorePermit,
    },
    /// This member has stopped being primary, so the client may miss messages from here on.
    Dismissal,
    /// The client's proxy needs a new cursor.
    Progress,
}

#[derive(Debug)]
pub(crate) struct Message {
    /// That of its channel, so not a pattern.
    pub kind: Kind,
    pub channel: Bytes,
    pub text: Bytes,
    /// Whether a client published it, and not the sentinel.
    pub is_data: bool,
}

/// A message with the subscribers that it had when it was published.
pub(crate) struct Publication {
    message: Arc<Message>,
    to: Receivers,
    channels: Channels,
    planned: Planned,
    /// The table's count at that time.
    renewals: u64,
}

/// The subscribers of a channel, and those of each pattern that matches it.
type Receivers = Vec<(Option<Bytes>, Subscribers)>;

impl Channels {
    pub(crate) fn add(&self, kind: Kind, name: Bytes, mailbox: &Arc<Mailbox>) {
        self.lock().add(kind, name, mailbox);
    }

    /// Adds the subscriptions that a proxy has brought from another connection, and sends their
    /// messages after its cursor. Returns false, and does neither, if one of those may be lost.
    pub(crate) fn renew(&self, names: &[BTreeSet<Bytes>; 3], cursor: Cursor, mailbox: &Arc<Mailbox>) -> bool {
        let mut table = self.lock();
        let is_named = |kind: Kind, channel: &[u8]| names[kind as usize].contains(channel);
        let patterns = |kind, channel: &[u8]| -> Vec<Bytes> {
            let all = names[Kind::Pattern as usize].iter();
            all.filter(|pattern| matches(pattern, kind, channel))
                .cloned()
                .collect()
        };
        let is_wanted = |kind, channel: &[u8]| is_named(kind, channel) || !patterns(kind, channel).is_empty();
        let Some(missed) = table.history.after(cursor, is_wanted) else {
            return false;
        };
        for message in missed {
            if is_named(message.kind, &message.channel) {
                mailbox.deliver(message, None);
            }
            for pattern in patterns(message.kind, &message.channel) {
                mailbox.deliver(message, Some(pattern));
            }
        }
        for kind in Kind::ALL {
            names[kind as usize]
                .iter()
                .for_each(|name| table.add(kind, name.clone(), mailbox));
        }
        table.proxied.insert(mailbox.client, mailbox.clone());
        table.renewals += 1;
        mailbox.announce();
        true
    }

    /// Keeps a new subscriber's cursor from getting old, until it [leaves](Self::remove_proxied).
    pub(crate) fn add_proxied(&self, mailbox: &Arc<Mailbox>) {
        self.lock().proxied.insert(mailbox.client, mailbox.clone());
    }

    pub(crate) fn remove_proxied(&self, mailbox: &Mailbox) {
        self.lock().proxied.remove(&mailbox.client);
    }

    /// The cursor of a subscriber that has all messages which were taken from its mailbox. `None`
    /// while others wait there.
    pub(crate) fn cursor(&self, mailbox: &Mailbox) -> Option<Cursor> {
        let table = self.lock();
        let cursor = mailbox.end.get().copied().unwrap_or(table.history.cursor());
        cursor.filter(|_| mailbox.messages.load(SeqCst) == 0 && !mailbox.room.is_closed())
    }

    /// Whether a new subscriber needs a [`TICK`], so that a successor knows its cursor.
    pub(crate) fn needs_tick(&self) -> bool {
        let history = &self.lock().history;
        history.needs_tick() || history.cursor().is_none()
    }

    /// Waits until the present subscribers need one.
    pub(crate) async fn await_tick(&self) {
        let tick = self.lock().tick.clone();
        tick.notified().await;
    }

    pub(crate) fn plan_tick(&self, is_full: bool) -> Option<Planned> {
        self.lock().history.plan_tick(is_full)
    }

    pub(crate) fn commit_tick(&self, tick: Planned) {
        self.lock().commit(tick, None);
    }

    pub(crate) fn note_snapshot(&self) {
        let mut table = self.lock();
        if table.history.note_snapshot() {
            table.tick.notify_one();
        }
    }

    /// Applies a note of the journal. One that this release cannot read counts as a gap.
    pub(crate) fn follow(&self, note: Option<Note>, channel: &[u8]) {
        self.lock().history.follow(note.unwrap_or(Note::Gap), channel);
    }

    /// Forgets all messages, because the state was replaced.
    pub(crate) fn forget(&self) {
        self.lock().history.clear();
    }

    pub(crate) fn remove(&self, kind: Kind, name: &[u8], mailbox: &Mailbox) {
        let names = &mut self.lock().names[kind as usize];
        if let Some(subscribers) = names.get_mut(name) {
            Arc::make_mut(subscribers).remove(&mailbox.client);
            if subscribers.is_empty() {
                names.remove(name);
            }
        }
    }

    /// Finds the subscribers of a message, but sends nothing yet.
    pub(crate) fn address(&self, message: Message, is_full: bool) -> Publication {
        let mut table = self.lock();
        Publication {
            to: table.receivers(&message),
            planned: table.history.plan_message(message.kind, is_full),
            message: Arc::new(message),
            channels: self.clone(),
            renewals: table.renewals,
        }
    }

    /// Tells each subscriber that this member is no longer primary.
    pub(crate) fn dismiss(&self) {
        let mut table = self.lock();
        for mailbox in table.proxied.values() {
            mailbox.end.get_or_init(|| table.history.cursor());
        }
        table.history.step_down();
        let subscribers = table.names.iter().flat_map(HashMap::values);
        let distinct: HashMap<_, _> = subscribers.flat_map(|all| all.iter()).collect();
        distinct
            .values()
            .for_each(|mailbox| mailbox.send(Mail::Dismissal));
    }

    /// Number of channels, or of patterns, that have a subscriber.
    pub(crate) fn count(&self, kind: Kind) -> usize {
        self.lock().names[kind as usize].len()
    }

    /// The channels that have a subscriber and match the pattern.
    pub(crate) fn matching(&self, kind: Kind, pattern: &[u8]) -> Vec<Bytes> {
        let channels = &self.lock().names[kind as usize];
        let names = channels.keys().filter(|name| glob::matches(pattern, name));
        names.cloned().collect()
    }

    /// Number of subscribers of a channel, without those of patterns.
    pub(crate) fn subscribers(&self, kind: Kind, channel: &[u8]) -> usize {
        let channels = &self.lock().names[kind as usize];
        channels.get(channel).map_or(0, |all| all.len())
    }

    /// Ignores lock poisoning: no change of the table can fail halfway.
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn add(&mut self, kind: Kind, name: Bytes, mailbox: &Arc<Mailbox>) {
        let subscribers = self.names[kind as usize].entry(name).or_default();
        Arc::make_mut(subscribers).insert(mailbox.client, mailbox.clone());
    }

    fn receivers(&self, message: &Message) -> Receivers {
        let direct = self.names[message.kind as usize].get(&message.channel);
        let direct = direct.map(|all| (None, all.clone()));
        let matching = self.names[Kind::Pattern as usize]
            .iter()
            .filter(|(pattern, _)| matches(pattern, message.kind, &message.channel))
            .map(|(pattern, all)| (Some(pattern.clone()), all.clone()));
        direct.into_iter().chain(matching).collect()
    }

    fn commit(&mut self, planned: Planned, message: Option<Arc<Message>>) {
        if self.history.commit(planned, message) {
            self.proxied.values().for_each(|mailbox| mailbox.announce());
        }
    }
}

impl Publication {
    /// Number of subscriptions that get the message.
    pub(crate) fn receivers(&self) -> usize {
        self.to.iter().map(|(_, all)| all.len()).sum()
    }

    /// About how much memory it holds.
    pub(crate) fn bytes(&self) -> usize {
        self.message.bytes() + size_of_val(&self.to[..])
    }

    /// What the journal must get with it.
    pub(crate) fn note(&self) -> Option<Note> {
        self.planned.note
    }

    /// Queues the message for each subscriber, without waiting for any.
    pub(crate) fn deliver(mut self) {
        // No subscriber may get a cursor that is ahead of its mailbox, or behind it.
        let mut table = self.channels.lock();
        if self.renewals != table.renewals {
            // A subscriber that was renewed meanwhile has been subscribed all along.
            self.to = table.receivers(&self.message);
        }
        for (pattern, all) in &self.to {
            all.values()
                .for_each(|mailbox| mailbox.deliver(&self.message, pattern.clone()));
        }
        table.commit(self.planned, Some(self.message));
    }
}

fn matches(pattern: &[u8], kind: Kind, channel: &[u8]) -> bool {
    kind == Kind::Channel && glob::matches(pattern, channel)
}

impl Message {
    fn bytes(&self) -> usize {
        self.channel.len() + self.text.len() + MESSAGE_BYTES
    }
}

impl Mailbox {
    pub(crate) fn open(client: u64, kill: Arc<Notify>) -> (Arc<Self>, mpsc::UnboundedReceiver<Mail>) {
        let (queue, receiver) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(MAX_BACKLOG_BYTES));
        let mailbox = Self {
            client,
            queue,
            room,
            kill,
            messages: AtomicUsize::new(0),
            has_progress: AtomicBool::new(false),
            end: OnceLock::new(),
        };
        (Arc::new(mailbox), receiver)
    }

    /// Notes that the connection has taken this from the queue.
    pub(crate) fn note_taken(&self, mail: &Mail) {
        match mail {
            Mail::Message { .. } => _ = self.messages.fetch_sub(1, SeqCst),
            Mail::Progress => self.has_progress.store(false, SeqCst),
            Mail::Dismissal => {}
        }
    }

    fn announce(&self) {
        if !self.has_progress.swap(true, SeqCst) {
            self.send(Mail::Progress);
        }
    }

    fn deliver(&self, message: &Arc<Message>, pattern: Option<Bytes>) {
        if self.end.get().is_some() && message.is_data {
            return;
        }
        let bytes = message.bytes() + pattern.as_ref().map_or(0, Bytes::len);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if let Ok(room) = self.room.clone().try_acquire_many_owned(bytes) {
            let message = message.clone();
            self.messages.fetch_add(1, SeqCst);
            self.send(Mail::Message {
                message,
                pattern,
                room,
            });
        } else if !self.room.is_closed() {
            // A later, smaller message must not arrive after the gap.
            self.room.close();
            self.kill.notify_one();
            tracing::warn!(
                client = self.client,
                "a subscriber is disconnected, because it has left {MAX_BACKLOG_BYTES} bytes of messages unread"
            );
        }
    }

    fn send(&self, mail: Mail) {
        // The receiver is gone only if the client has no subscription left.
        let _ = self.queue.send(mail);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewed_subscriber_gets_each_message_of_this_primary_once() {
        let channels = Channels::default();
        let address = |text: &'static str| {
            let message = Message {
                kind: Kind::Channel,
                channel: "news".into(),
                text: text.into(),
                is_data: true,
            };
            channels.address(message, false)
        };
        let (mailbox, mut inbox) = Mailbox::open(1, Arc::default());
        address("received").deliver();
        let cursor = channels.cursor(&mailbox).expect("its mailbox is empty");
        address("before").deliver();
        let during = address("during");
        let names = [BTreeSet::new(), BTreeSet::from(["n*".into()]), BTreeSet::new()];
        assert!(channels.renew(&names, cursor, &mailbox));
        let after = address("after");
        during.deliver();
        after.deliver();
        assert_eq!(channels.cursor(&mailbox), None);
        let mail = std::iter::from_fn(|| inbox.try_recv().ok());
        let texts = mail.filter_map(|mail| match mail {
            Mail::Message { message, .. } => Some(message.text.clone()),
            _ => None,
        });
        assert_eq!(Vec::from_iter(texts), ["before", "during", "after"]);
    }
}
