//! What a connection keeps of a transaction until it sends the whole as one request
//! ([`crate::transaction`]).
//!
//! The queue and the watched keys together are bounded by the size of a request.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::inquiries::Inquiry;
use super::resp3::Shape;
use crate::commands::{Args, Command, Handler, address};
use crate::error::CommandError;
use crate::request;
use crate::sessions::pack;
use crate::transaction::Encoded;
use crate::watches::{Name, RENEW, Renewal, Watch, Watches};

/// Bytes that each watched key counts for, beside the key.
const BYTES_PER_WATCH: usize = 32;
/// A larger watch does not survive a takeover, because each `WATCH` sends the proxy all of it.
const MAX_RENEWED_BYTES: usize = 64 << 10;

/// What one connection queues and watches.
#[derive(Default)]
pub(super) struct Transaction {
    queue: Option<Queue>,
    watched: Option<Watched>,
}

/// The commands since `MULTI`.
#[derive(Default)]
struct Queue {
    encoded: Encoded,
    commands: usize,
    has_write: bool,
    /// Empty in RESP2.
    shapes: Vec<Shape>,
    inquiries: Vec<Inquiry>,
    inquiry_bytes: usize,
    /// The reply to `EXEC`, once a command was refused.
    refusal: Option<CommandError>,
}

struct Watched {
    watch: Watch,
    keys: BTreeSet<Name>,
    bytes: usize,
    /// Number of `WATCH` that failed or are in progress. `EXEC` cannot know whether their keys have
    /// changed.
    unconfirmed: usize,
}

/// A transaction that is ready to be sent.
pub(super) struct Exec {
    /// `None` if a watched key may have changed.
    pub(super) request: Option<Vec<u8>>,
    pub(super) has_write: bool,
    /// The shape of its reply in RESP3.
    pub(super) shape: Shape,
    pub(super) inquiries: Vec<Inquiry>,
    /// Must be kept until the reply is there: the primary decides by it.
    pub(super) watch: Option<Watch>,
}

impl Transaction {
    /// Whether commands are queued instead of being carried out.
    pub(super) fn is_open(&self) -> bool {
        self.queue.is_some()
    }

    /// Whether `EXEC` will be refused.
    pub(super) fn is_refused(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| queue.refusal.is_some())
    }

    pub(super) fn is_watching(&self) -> bool {
        self.watched.is_some()
    }

    /// Number of commands since `MULTI`, if it is open.
    pub(super) fn queued(&self) -> Option<usize> {
        self.queue.as_ref().map(|queue| queue.commands)
    }

    /// Queues commands from now on.
    pub(super) fn open(&mut self) {
        self.queue = Some(Queue::default());
    }

    /// `EXEC` will be refused. Its error repeats the `cause`, because some libraries show no other.
    pub(super) fn refuse(&mut self, cause: Option<String>) {
        if let Some(queue) = self.queue.as_mut().filter(|queue| queue.refusal.is_none()) {
            let explained = |cause| CommandError::formatted(format!("{} {cause}", CommandError::ExecAbort));
            // Nothing of the queue is needed any more.
            *queue = Queue {
                refusal: Some(cause.map_or(CommandError::ExecAbort, explained)),
                ..Queue::default()
            };
        }
    }

    /// Adds a command, behind its address unless the connection answers it. Returns how many bytes
    /// the transaction has now.
    pub(super) fn push(
        &mut self,
        command: Option<(&Command, &[Bytes])>,
        words: Args<'_>,
        resp3: bool,
    ) -> usize {
        let Some(queue) = self.queue.as_mut().filter(|queue| queue.refusal.is_none()) else {
            return 0;
        };
        if let Some((command, address)) = command {
            queue.encoded.push(address, words);
            queue.has_write |= !matches!(command.handler, Handler::Read(_));
        } else {
            let (place, request) = (queue.commands, request::encode(words));
            queue.inquiry_bytes += request.len();
            queue.inquiries.push(Inquiry { place, request });
        }
        queue.commands += 1;
        queue.shapes.extend(resp3.then(|| Shape::of(words)));
        queue.encoded.len() + queue.inquiry_bytes + self.watched.as_ref().map_or(0, |watched| watched.bytes)
    }

    /// The request that begins to watch these keys. After its reply, call [`Self::confirm`].
    pub(super) fn watch(
        &mut self,
        watches: &Watches,
        database: usize,
        keys: &[Bytes],
        limit_bytes: usize,
    ) -> Result<Bytes, CommandError> {
        let watched = self.begin_watch(watches);
        let is_new = |key: &&Bytes| !watched.keys.contains(&Name::new(database, key));
        let new: Vec<Bytes> = keys.iter().filter(is_new).cloned().collect();
        watched.bytes += request::encoded_bytes(new.iter().map(|key| &key[..])) + new.len() * BYTES_PER_WATCH;
        if watched.bytes > limit_bytes {
            return Err(CommandError::TransactionTooLarge { limit_bytes });
        }
        let mut words = address(database, None);
        words.extend(["outlive.watch".into(), watched.watch.id().to_string().into()]);
        words.extend_from_slice(keys);
        Ok(request::encode(&words))
    }

    /// As [`watch`](Self::watch), for a watch that began at another primary. It replaces any other.
    pub(super) fn renew_watch(&mut self, watches: &Watches, renewal: &Renewal) -> Bytes {
        self.watched = None;
        let watched = self.begin_watch(watches);
        watched.bytes = (renewal.names.iter().map(|name| name.key.len() + BYTES_PER_WATCH)).sum();
        request::encode(&[
            RENEW.as_bytes(),
            watched.watch.id().to_string().as_bytes(),
            &pack(renewal),
        ])
    }

    /// What another primary would need to continue the watch, if it can.
    pub(super) fn renewal(&self) -> Option<Renewal> {
        let watched = self.watched.as_ref()?;
        (watched.unconfirmed == 0 && watched.bytes <= MAX_RENEWED_BYTES).then_some(())?;
        Some(Renewal {
            basis: watched.watch.basis()?,
            names: watched.keys.iter().cloned().collect(),
        })
    }

    /// Notes that the primary now watches these keys.
    pub(super) fn confirm(&mut self, names: Vec<Name>) {
        if let Some(watched) = &mut self.watched {
            watched.keys.extend(names);
            watched.unconfirmed -= 1;
        }
    }

    /// Makes the next transaction abort, because the client has watched keys at another primary.
    pub(super) fn spoil_watch(&mut self, watches: &Watches) {
        self.begin_watch(watches);
    }

    fn begin_watch(&mut self, watches: &Watches) -> &mut Watched {
        let watched = self.watched.get_or_insert_with(|| Watched {
            watch: watches.open(),
            keys: BTreeSet::new(),
            bytes: 0,
            unconfirmed: 0,
        });
        watched.unconfirmed += 1;
        watched
    }

    /// Ends the transaction.
    pub(super) fn finish(&mut self) -> Result<Exec, CommandError> {
        let queue = self.queue.take().ok_or(CommandError::NoMulti("EXEC"))?;
        let guard = self.take_guard();
        if let Some(refusal) = queue.refusal {
            return Err(refusal);
        }
        let (name, number) = match &guard {
            Some(watch) => ("outlive.guarded", watch.as_ref().map(Watch::id)),
            None => ("outlive.exec", Some(0)),
        };
        let request = |number: u64| {
            queue
                .encoded
                .request([name.as_bytes(), number.to_string().as_bytes()])
        };
        Ok(Exec {
            request: number.map(request),
            has_write: queue.has_write,
            shape: Shape::Each(queue.shapes),
            inquiries: queue.inquiries,
            watch: guard.flatten(),
        })
    }

    /// Ends the watching of keys, if there is any. The watch is `None` if a key may have changed.
    pub(super) fn take_guard(&mut self) -> Option<Option<Watch>> {
        let watched = self.watched.take()?;
        Some(Some(watched.watch).filter(|watch| watched.unconfirmed == 0 && !watch.has_changed()))
    }

    /// Forgets the watched keys.
    pub(super) fn unwatch(&mut self) {
        self.watched = None;
    }
}
