//! Passes a subscriber's messages to the writing side, between the replies to its commands.

use std::io;

use bytes::BytesMut;

use super::Reader;
use crate::channels::Mail;
use crate::server::replies::{Due, Owed, WRITE_BYTES};
use crate::server::resp3::Shape;

impl Reader {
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
                match first.take().or_else(|| subscriptions.inbox.try_recv().ok()) {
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
            self.push(messages).await?;
            if is_dismissed {
                self.push(Owed::Refused(0).into()).await?;
            }
            self.is_leaving |= is_dismissed;
        }
        Ok(())
    }
}
