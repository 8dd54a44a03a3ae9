//! A connection whose client waits in a blocking command.
//!
//! It carries out no further command meanwhile. But it keeps reading, because the end of the stream
//! shows only behind the commands that the client has pipelined.

use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use outlive_pair::Request;

use super::Reader;
use crate::commands::blocking::{Blocking, Family, NOT_READY, WAIT};
use crate::link::{Note, Wait};
use crate::reply::Reply;
use crate::request::encode;
use crate::server::backpressure::MAX_AHEAD_BYTES;
use crate::server::replies::{Doubt, Due, Owed, Unanswered};

impl Reader {
    /// Returns the command's reply once it is known, and whether the connection continues.
    pub(super) async fn block(&mut self, command: Box<Blocking>, buffer: &mut BytesMut) -> (Owed, bool) {
        let is_stream = matches!(command.family, Family::Stream(_));
        let ended = self.wait(command, buffer).await;
        // The service counts the plain command that serves a client. A stream's has the same name.
        let is_served = matches!(&ended.0, Owed::Now(reply) if matches!(reply[..], [b'*', b'1'..=b'9', ..]));
        if let Some(name) = self.peer.command.filter(|_| !(is_stream && is_served)) {
            self.shared.stats.add_calls(name, 1, Duration::ZERO);
        }
        ended
    }

    async fn wait(&mut self, command: Box<Blocking>, buffer: &mut BytesMut) -> (Owed, bool) {
        if self.is_leaving {
            return (Owed::Refused(1), false);
        }
        let (client, timeout) = (self.peer.id, command.timeout);
        let waiters = self.shared.local.waiters.clone();
        self.peer.show();
        let (_wait, mut served) = waiters.open(client, self.presence.clone(), self.peer.database, command);
        let request = Request::plain(encode(&[WAIT, &client.to_string()]));
        let attempt = match self.send(request, 1, Doubt::Disconnect, ()).await {
            Owed::Later(_, attempt) => attempt,
            refused => return (refused, true),
        };
        let proxy = (self.proxied.as_ref()).map(|_| (self.owe.clone(), self.position(buffer)));
        let mut outcome = pin!(async {
            // However short the timeout is, the client gets what is there.
            let reply = attempt.await?;
            if reply != NOT_READY.to_vec() {
                return Ok(reply);
            }
            if let Some((owe, position)) = proxy
                && let Some(stream_ids) = waiters.stream_ids(client)
            {
                let waits = Note::Waits(Wait { position, stream_ids });
                drop(owe.send(Due::notes(vec![waits])).await);
            }
            let reply = match timeout {
                None => served.await,
                Some(timeout) => match tokio::time::timeout(timeout, &mut served).await {
                    Ok(reply) => reply,
                    Err(_) => {
                        // This does nothing if a step has served the client, whose commit follows.
                        waiters.release(client, Reply::NilArray);
                        served.await
                    }
                },
            };
            reply.map(Reply::into_vec).map_err(|_| Unanswered::Unknown)
        });
        let last = loop {
            if self.is_leaving {
                break Owed::Refused(1);
            }
            if buffer.len() > MAX_AHEAD_BYTES {
                let why =
                    format!("TOOLARGE more than {MAX_AHEAD_BYTES} bytes wait behind a blocking command");
                break Owed::Now(Reply::Error(why).to_vec());
            }
            let next = tokio::select! {
                biased;
                outcome = &mut outcome => return finish(outcome),
                next = self.next(buffer) => next,
            };
            self.note_while_waiting(next, buffer).await;
        };
        match waiters.cancel(client) {
            true => (last, false),
            false => finish(outcome.await),
        }
    }
}

fn finish(outcome: Result<Vec<u8>, Unanswered>) -> (Owed, bool) {
    match outcome {
        Ok(reply) => (Owed::Now(reply), true),
        // No reply follows, so the client is never told that the command was refused.
        Err(_) => (Owed::Refused(1), false),
    }
}
