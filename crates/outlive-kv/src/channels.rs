//! Which clients have subscribed to which channels, and the messages on their way to them.
//!
//! Neither is part of the replicated state.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};

use self::early::{Early, Renewed};
use crate::glob;

mod early;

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
    early: Early,
}

/// By the client's id. Copy-on-write, because a publication keeps them until its commit.
type Subscribers = Arc<BTreeMap<u64, Arc<Mailbox>>>;

#[derive(Clone, Copy, Debug, PartialEq)]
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
    to: Vec<(Option<Bytes>, Subscribers)>,
    channels: Channels,
    number: u64,
}

impl Channels {
    pub(crate) fn add(&self, kind: Kind, name: Bytes, mailbox: &Arc<Mailbox>) {
        self.lock().add(kind, name, mailbox);
    }

    /// Adds a subscription that began at an earlier primary. It also gets this primary's first
    /// messages.
    pub(crate) fn renew(&self, kind: Kind, name: Bytes, mailbox: &Arc<Mailbox>) {
        let mut table = self.lock();
        table.add(kind, name.clone(), mailbox);
        let mailbox = mailbox.clone();
        table.early.renew(Renewed { kind, name, mailbox });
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
    pub(crate) fn address(&self, message: Message) -> Publication {
        let Table { names, early } = &mut *self.lock();
        let direct = names[message.kind as usize].get(&message.channel);
        let direct = direct.map(|all| (None, all.clone()));
        let matching = names[Kind::Pattern as usize]
            .iter()
            .filter(|(pattern, _)| message.matches(pattern))
            .map(|(pattern, all)| (Some(pattern.clone()), all.clone()));
        Publication {
            to: direct.into_iter().chain(matching).collect(),
            message: Arc::new(message),
            channels: self.clone(),
            number: early.number(),
        }
    }

    /// Tells each subscriber that this member is no longer primary.
    pub(crate) fn dismiss(&self) {
        let mut table = self.lock();
        table.early.reset();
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

    /// Queues the message for each subscriber, without waiting for any.
    pub(crate) fn deliver(self) {
        self.channels.lock().early.deliver(self.number, &self.message);
        for (pattern, all) in &self.to {
            all.values()
                .for_each(|mailbox| mailbox.deliver(&self.message, pattern.clone()));
        }
    }
}

impl Message {
    fn matches(&self, pattern: &[u8]) -> bool {
        self.kind == Kind::Channel && glob::matches(pattern, &self.channel)
    }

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
        };
        (Arc::new(mailbox), receiver)
    }

    fn deliver(&self, message: &Arc<Message>, pattern: Option<Bytes>) {
        let bytes = message.bytes() + pattern.as_ref().map_or(0, Bytes::len);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if let Ok(room) = self.room.clone().try_acquire_many_owned(bytes) {
            let message = message.clone();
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
