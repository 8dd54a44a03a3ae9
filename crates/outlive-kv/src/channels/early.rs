//! The first messages of a new primary, for the subscribers that proxies are about to renew.
//!
//! After a takeover, one proxy may repeat a `PUBLISH` before another has renewed its subscriptions.
//! Such a subscriber never learns that it was away, so it could not ask for what it has missed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::{Kind, Mailbox, Message};

/// For how long after its first message a primary keeps further ones.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// It stops sooner if they take this much.
const MAX_BYTES: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct Early {
    /// Counts the publications of this process.
    addressed: u64,
    /// Those up to this number belong to an earlier time as primary.
    outdated: u64,
    began: Option<Instant>,
    bytes: usize,
    messages: Vec<Arc<Message>>,
    /// The renewed subscriptions, each with the last publication that was addressed without it.
    renewed: Vec<(u64, Renewed)>,
}

#[derive(Debug)]
pub(super) struct Renewed {
    pub kind: Kind,
    pub name: Bytes,
    pub mailbox: Arc<Mailbox>,
}

impl Early {
    /// Numbers a publication that has just found its subscribers.
    pub(super) fn number(&mut self) -> u64 {
        self.addressed += 1;
        self.addressed
    }

    /// Keeps a committed message, and sends it to those who were renewed during its commit.
    pub(super) fn deliver(&mut self, number: u64, message: &Arc<Message>) {
        if number <= self.outdated || self.bytes > MAX_BYTES {
            return;
        }
        self.renewed.retain(|(missed, _)| *missed >= number);
        self.renewed
            .iter()
            .for_each(|(_, renewed)| renewed.offer(message));
        self.messages.push(message.clone());
        self.bytes += message.bytes();
        if self.bytes > MAX_BYTES || self.began.get_or_insert_with(Instant::now).elapsed() > KEPT_FOR {
            (self.bytes, self.messages, self.renewed) = (usize::MAX, Vec::new(), Vec::new());
        }
    }

    pub(super) fn renew(&mut self, renewed: Renewed) {
        self.messages.iter().for_each(|message| renewed.offer(message));
        if self.bytes <= MAX_BYTES && self.addressed > self.outdated {
            self.renewed.push((self.addressed, renewed));
        }
    }

    /// Prepares for this member's next time as primary.
    pub(super) fn reset(&mut self) {
        *self = Self {
            addressed: self.addressed,
            outdated: self.addressed,
            ..Self::default()
        };
    }
}

impl Renewed {
    fn offer(&self, message: &Arc<Message>) {
        match self.kind {
            Kind::Pattern if message.matches(&self.name) => {
                self.mailbox.deliver(message, Some(self.name.clone()))
            }
            kind if kind == message.kind && self.name == message.channel => {
                self.mailbox.deliver(message, None)
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::channels::{Channels, Mail};

    use super::*;

    #[test]
    fn a_renewed_subscriber_gets_each_message_of_this_primary_once() {
        let channels = Channels::default();
        let address = |text: &'static str| {
            channels.address(Message {
                kind: Kind::Channel,
                channel: "news".into(),
                text: text.into(),
                is_data: true,
            })
        };
        address("of an earlier time").deliver();
        channels.dismiss();
        address("before").deliver();
        let during = address("during");
        let (mailbox, mut inbox) = Mailbox::open(1, Arc::default());
        channels.renew(Kind::Pattern, "n*".into(), &mailbox);
        let after = address("after");
        during.deliver();
        after.deliver();
        let texts = std::iter::from_fn(|| match inbox.try_recv() {
            Ok(Mail::Message { message, .. }) => Some(message.text.clone()),
            _ => None,
        });
        assert_eq!(Vec::from_iter(texts), ["before", "during", "after"]);
    }
}
