//! The writing side of a connection: sends replies in the order of the commands.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::{io, mem};

use bytes::BytesMut;
use outlive_pair::CallError;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use super::link::Link;
use super::resp3::Shape;
use super::tls::Output;
use super::{Shared, failure};
use crate::link::{Frame, Mark, Note};
use crate::stats::Stats;

/// Replies are sent once this many bytes are buffered, or earlier if the next reply is not ready.
pub(super) const WRITE_BYTES: usize = 64 << 10;

/// A proxy is asked for a receipt after this many bytes of kept replies, which bounds its session.
const BULKY_BYTES: usize = 1 << 20;

/// A place in the queue of replies.
pub(super) struct Due {
    pub(super) owed: Owed,
    /// `None` in RESP2.
    pub(super) shape: Option<Shape>,
    /// The command for which an error counts.
    pub(super) command: Option<&'static str>,
    /// The reply is awaited, but not sent.
    pub(super) is_muted: bool,
    /// What the proxy learns with it, if the connection is a link.
    pub(super) mark: Option<Mark>,
    /// The session of the proxy's client may keep it.
    pub(super) is_kept: bool,
}

/// A reply that the client is still to receive.
pub(super) enum Owed {
    Now(Vec<u8>),
    /// The replies to so many commands.
    Later(
        usize,
        Pin<Box<dyn Future<Output = Result<Vec<u8>, Unanswered>> + Send>>,
    ),
    /// This member is no longer primary and has not carried out so many commands. The connection
    /// ends without a reply, because many clients then send them again to the new primary.
    Refused(usize),
}

/// Why a command gets no reply.
pub(super) enum Unanswered {
    /// As [`Owed::Refused`].
    Refused,
    /// It may have been carried out. The connection ends here, as if this member had died.
    Unknown,
}

/// What a client sees if this member stops serving while its command is in progress.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Doubt {
    /// An error reply.
    Tell,
    /// The end of the connection. After an error reply to a script, libraries fall back to commands
    /// that are not atomic. After one to a blocking command, workers exit.
    Disconnect,
}

impl Doubt {
    /// Whether the connection ends in place of this error.
    pub(super) fn hides(self, error: &CallError) -> bool {
        self == Self::Disconnect
            && matches!(
                error,
                CallError::OutcomeUnknown { .. } | CallError::Stopped { .. }
            )
    }
}

impl From<Owed> for Due {
    fn from(owed: Owed) -> Self {
        Self {
            owed,
            shape: None,
            command: None,
            is_muted: false,
            mark: None,
            is_kept: false,
        }
    }
}

impl Due {
    /// Notes for a proxy that belong to no reply.
    pub(super) fn notes(notes: Vec<Note>) -> Self {
        let mark = Some(Mark {
            notes,
            ..Mark::default()
        });
        Self {
            mark,
            ..Owed::Now(Vec::new()).into()
        }
    }
}

/// Sends the replies in order until the queue is closed, a command is refused, or the client's
/// connection fails.
pub(super) async fn write(
    mut output: Output,
    owed: mpsc::Receiver<Due>,
    shared: Arc<Shared>,
    link: Arc<Link>,
) {
    let refusal = || {
        let primary = shared.role().primary;
        failure::reply(CallError::NotPrimary { primary }).to_vec()
    };
    if let Ok(true) = send_all(&mut output, owed, &shared.stats, &link, refusal).await
        && link.id.get().is_none()
    {
        // The client will ask which member is primary now.
        shared.await_primary().await;
    }
    // The client may have disconnected already.
    let _ = output.shutdown().await;
}

/// Returns whether a command was left without a reply.
///
/// A client may send all commands without a reply again. So if one after a refused command has a
/// reply, perhaps that its outcome is unknown, the client must get it. The refused ones before it
/// then get `refusal`.
async fn send_all(
    output: &mut (impl AsyncWrite + Unpin),
    mut owed: mpsc::Receiver<Due>,
    stats: &Stats,
    link: &Link,
    refusal: impl Fn() -> Vec<u8>,
) -> io::Result<bool> {
    let mut gathered = BytesMut::new();
    let (mut is_ending, mut unanswered, mut kept_bytes) = (false, 0, 0);
    while let Some(next) = owed.recv().await {
        let (commands, reply) = match next.owed {
            Owed::Now(bytes) => (1, Ok(bytes)),
            Owed::Refused(commands) => (commands, Err(Unanswered::Refused)),
            Owed::Later(commands, mut reply) => {
                match poll_fn(|context| Poll::Ready(reply.as_mut().poll(context))).await {
                    Poll::Ready(bytes) => (commands, bytes),
                    Poll::Pending => {
                        send(output, &mut gathered, stats).await?;
                        (commands, reply.await)
                    }
                }
            }
        };
        // A proxy sends every command again that has no reply.
        if matches!(
            (&reply, &next.mark),
            (Err(Unanswered::Unknown), _) | (Err(_), Some(_))
        ) {
            owed.close();
            send(output, &mut gathered, stats).await?;
            return Ok(true);
        }
        if let Ok(reply) = reply {
            if reply.starts_with(b"-") {
                stats.add_errors(next.command, &reply);
            }
            let reply = match next.shape {
                _ if next.is_muted => Vec::new(),
                Some(shape) => shape.apply(reply),
                None => reply,
            };
            (0..mem::take(&mut unanswered)).for_each(|_| gathered.extend_from_slice(&refusal()));
            if let Some(mut mark) = next.mark {
                kept_bytes += if next.is_kept {
                    reply.len() + Frame::HEADER_BYTES
                } else {
                    0
                };
                if kept_bytes >= BULKY_BYTES {
                    kept_bytes = 0;
                    link.ask_about(&mut mark);
                }
                Frame::write(&mark, &reply, &mut gathered);
                if mark.notes.contains(&Note::End) {
                    link.is_ended.store(true, Relaxed);
                    return send(output, &mut gathered, stats).await.map(|()| false);
                }
            } else if gathered.is_empty() && owed.is_empty() {
                // A single reply needs no copy.
                send_bytes(output, &reply, stats).await?;
                continue;
            } else {
                gathered.extend_from_slice(&reply);
            }
        } else {
            unanswered += if next.is_muted { 0 } else { commands };
            is_ending = true;
            // Only the commands that were already passed on still follow.
            owed.close();
        }
        if owed.is_empty() || gathered.len() >= WRITE_BYTES {
            send(output, &mut gathered, stats).await?;
        }
    }
    Ok(is_ending)
}

async fn send(
    output: &mut (impl AsyncWrite + Unpin),
    gathered: &mut BytesMut,
    stats: &Stats,
) -> io::Result<()> {
    if gathered.is_empty() {
        return Ok(());
    }
    send_bytes(output, gathered, stats).await?;
    // Do not keep the memory of a single large reply for the rest of the connection.
    if gathered.capacity() > 4 * WRITE_BYTES {
        *gathered = BytesMut::new();
    }
    gathered.clear();
    Ok(())
}

async fn send_bytes(output: &mut (impl AsyncWrite + Unpin), bytes: &[u8], stats: &Stats) -> io::Result<()> {
    stats.output_bytes.add(bytes.len());
    output.write_all(bytes).await?;
    // TLS keeps the last bytes until it is told that no more follow soon.
    output.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn sent(all: Vec<Owed>) -> String {
        let (owe, owed) = mpsc::channel(all.len());
        for one in all {
            assert!(owe.try_send(one.into()).is_ok());
        }
        let mut output = Vec::new();
        let refusal = || Vec::from(b"refused ");
        // It ends although the sender is alive: the connection reads no further commands.
        assert!(
            send_all(&mut output, owed, &Stats::default(), &Link::default(), refusal)
                .await
                .expect("into memory")
        );
        String::from_utf8(output).expect("text")
    }

    #[tokio::test]
    async fn each_read_of_a_refused_series_gets_a_refusal_before_a_later_reply() {
        let series = Owed::Later(2, Box::pin(async { Err(Unanswered::Refused) }));
        let all = vec![series, Owed::Refused(3), Owed::Now(Vec::from(b"OK"))];
        assert_eq!(sent(all).await, "refused ".repeat(5) + "OK");
    }

    #[tokio::test]
    async fn no_reply_follows_a_script_whose_outcome_is_unknown() {
        let script = Owed::Later(1, Box::pin(async { Err(Unanswered::Unknown) }));
        let all = vec![
            Owed::Now("OK".into()),
            Owed::Refused(1),
            script,
            Owed::Now("later".into()),
        ];
        assert_eq!(sent(all).await, "OK");
    }

    #[tokio::test]
    async fn an_unknown_outcome_is_told_even_after_a_refused_command() {
        let now = |text: &'static str| Owed::Now(Vec::from(text.as_bytes()));
        let later = |reply: Option<&'static str>| {
            Owed::Later(
                1,
                Box::pin(async move {
                    tokio::task::yield_now().await;
                    reply.map(Vec::from).ok_or(Unanswered::Refused)
                }),
            )
        };
        let unknown = later(Some("unknown "));
        let all = vec![
            now("OK "),
            later(None),
            Owed::Refused(1),
            unknown,
            Owed::Refused(1),
        ];
        assert_eq!(sent(all).await, "OK refused refused unknown ");
        assert_eq!(sent(vec![now("OK "), later(None), Owed::Refused(1)]).await, "OK ");
    }
}
