//! Passes a subscriber's messages to the writing side, between the replies to its commands.

use std::io;

use bytes::BytesMut;
use outlive_pair::Request;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Reader;
use crate::channels::Mail;
use crate::request::encode;
use crate::server::STOP_GRACE;
use crate::server::replies::{Due, Owed, WRITE_BYTES};
use crate::server::resp3::Shape;

impl Reader {
    /// Forwards the last mail. If the server stops, a proxy's subscriber first waits for all that
    /// the other clients publish, because it will not learn that it was away.
    pub(super) async fn forward_last(&mut self, buffer: &mut BytesMut) -> io::Result<()> {
        let is_stop = self.proxied.is_some() && self.peer.subscriptions.is_some() && *self.stopped.borrow();
        if !is_stop {
            return self.forward(None, buffer).await;
        }
        // Each connection holds such a receiver for as long as it passes commands on.
        self.dismissals = watch::channel(()).1;
        let published = async {
            self.shared.dismissals.closed().await;
            self.shared.member.call(Request::plain(encode(&["PING"]))).await
        };
        let is_complete = matches!(timeout(STOP_GRACE / 2, published).await, Ok(Ok(_)));
        self.forward(None, buffer).await?;
        if is_complete {
            self.say_last().await?;
        }
        Ok(())
    }

    async fn say_last(&mut self) -> io::Result<()> {
        match self.proxied {
            Some(_) => self.push(Due::last()).await,
            None => Ok(()),
        }
    }

    /// Forwards `first`, and the mail that is in the inbox now.
    pub(super) async fn forward(&mut self, mut first: Option<Mail>, buffer: &mut BytesMut) -> io::Result<()> {
        let waiting = self.peer.subscriptions.as_ref().map_or(0, |it| it.inbox.len());
        let mut left = waiting + usize::from(first.is_some());
        while left > 0 {
            self.await_room(buffer).await?;
            let (mut bytes, mut rooms, mut is_dismissed) = (Vec::new(), Vec::new(), false);
            let Some(subscriptions) = &mut self.peer.subscriptions else {
                break;
            };
            while left > 0 && bytes.len() < WRITE_BYTES {
                left -= 1;
                match subscriptions.take(first.take()) {
                    Some(Mail::Message {
                        message,
                        pattern,
                        room,
                    }) => {
                        if let Some(message) = subscriptions.receive(&message, pattern) {
                            message.write(&mut bytes);
                            rooms.push(room);
                        }
                    }
                    Some(Mail::Dismissal) if subscriptions.needs_primary() => {
                        (is_dismissed, left) = (true, 0)
                    }
                    _ => {}
                }
            }
            // The messages count against the subscriber's bound until the writer takes them.
            let taken = async move {
                drop(rooms);
                Ok(bytes)
            };
            let mut messages = Due::from(Owed::Later(0, Box::pin(taken)));
            messages.shape = self.peer.resp3.then_some(Shape::Push);
            if let Some(note) = self.advance_cursor() {
                messages.mark.get_or_insert_default().notes.push(note);
            }
            self.push(messages).await?;
            if is_dismissed {
                self.say_last().await?;
                self.push(Owed::Refused(0).into()).await?;
            }
            self.is_leaving |= is_dismissed;
        }
        Ok(())
    }
}
