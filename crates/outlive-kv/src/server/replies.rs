//! The writing side of a connection: sends replies in the order of the commands.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;
use std::{io, mem};

use bytes::BytesMut;
use outlive_pair::CallError;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use super::inquiries::{self, Inserts};
use super::link::Link;
use super::resp3::Shape;
use super::tls::Output;
use super::{Shared, failure};
use crate::link::{Frame, Mark, Note};
use crate::sessions::WORTH_RELEASING_BYTES;
use crate::stats::Stats;

/// Replies are sent once this many bytes are buffered, or earlier if the next reply is not ready.
pub(super) const WRITE_BYTES: usize = 64 << 10;

/// A proxy is asked for a receipt after this many bytes of kept replies, which bounds its session.
const BULKY_BYTES: usize = 1 << 20;
/// It is also asked when its client has been idle for this long, so that the session can drop the
/// last replies. A client that writes again sooner saves the journal that entry.
const RELEASE_AFTER: Duration = Duration::from_millis(100);
/// From this size on, they are dropped without that wait.
const RELEASE_AT_ONCE_BYTES: usize = 64 << 10;

/// A place in the queue of replies.
pub(super) struct Due {
    pub(super) owed: Owed,
    /// `None` in RESP2.
    pub(super) shape: Option<Shape>,
    /// What the connection adds to the reply to `EXEC`.
    pub(super) inserts: Inserts,
    /// The command for which an error counts.
    pub(super) command: Option<&'static str>,
    /// The reply is awaited, but not sent.
    pub(super) is_muted: bool,
    /// What the proxy learns with it, if the connection is a link.
    pub(super) mark: Option<Mark>,
    /// The session of the proxy's client may keep it, and then drops the replies up to this
    /// position.
    pub(super) kept: Option<u64>,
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
            inserts: Vec::new(),
            command: None,
            is_muted: false,
            mark: None,
            kept: None,
        }
    }
}

impl Due {
    /// Notes for a proxy that belong to no reply.
    pub(super) fn notes(notes: Vec<Note>) -> Self {
        let mut due = Self::from(Owed::Now(Vec::new()));
        due.mark.get_or_insert_default().notes = notes;
        due
    }

    /// Tells a proxy that its subscriber has all messages of this primary.
    pub(super) fn last() -> Self {
        let mut due = Self::from(Owed::Now(Vec::new()));
        due.mark.get_or_insert_default().is_last = true;
        due
    }
}

/// The replies that a link's session keeps, since its proxy was last asked for a receipt.
#[derive(Default)]
struct Unreleased {
    bytes: usize,
    /// The position of the last one.
    position: u64,
}

impl Unreleased {
    fn add(&mut self, position: u64, acknowledged: u64, reply: &[u8]) {
        if acknowledged >= self.position {
            self.bytes = 0;
        }
        (self.bytes, self.position) = (self.bytes + reply.len() + Frame::HEADER_BYTES, position);
    }

    fn ask(&mut self, link: &Link) -> Note {
        self.bytes = 0;
        link.ask_about(self.position)
    }

    /// The next place of the queue, or a request for a receipt if the client stays idle.
    async fn next(&mut self, owed: &mut mpsc::Receiver<Due>, link: &Link) -> Option<Due> {
        if self.bytes < WORTH_RELEASING_BYTES || !owed.is_empty() {
            return owed.recv().await;
        }
        if self.bytes < RELEASE_AT_ONCE_BYTES
            && let Ok(next) = tokio::time::timeout(RELEASE_AFTER, owed.recv()).await
        {
            return next;
        }
        Some(Due::notes(vec![self.ask(link)]))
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
    let (mut is_ending, mut unanswered, mut unreleased) = (false, 0, Unreleased::default());
    while let Some(mut next) = unreleased.next(&mut owed, link).await {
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
            let reply = match next.inserts.is_empty() {
                true => reply,
                false => inquiries::insert(&next.inserts, &reply).unwrap_or(reply),
            };
            if let (Some(mark), Some(acknowledged)) = (&mut next.mark, next.kept) {
                unreleased.add(mark.position, acknowledged, &reply);
                if unreleased.bytes >= BULKY_BYTES {
                    mark.notes.insert(0, unreleased.ask(link));
                }
            }
            let reply = match next.shape {
                _ if next.is_muted => Vec::new(),
                Some(shape) => shape.apply(reply),
                None => reply,
            };
            (0..mem::take(&mut unanswered)).for_each(|_| gathered.extend_from_slice(&refusal()));
            if let Some(mark) = &next.mark {
                Frame::begin(mark, reply.len(), &mut gathered);
            }
            // A single reply needs no copy, and a long one must not get any.
            if gathered.is_empty() && owed.is_empty() || reply.len() >= WRITE_BYTES {
                send(output, &mut gathered, stats).await?;
                send_bytes(output, &reply, stats).await?;
            } else {
                gathered.extend_from_slice(&reply);
            }
            if next.mark.is_some_and(|mark| mark.ends()) {
                link.is_ended.store(true, Relaxed);
                return send(output, &mut gathered, stats).await.map(|()| false);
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
