//! Reads a snapshot as a stream, so that the caller never holds all of its bytes.

use std::io::{self, Read};
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use outlive_layout::{Annex, ReadError, Seal};

use super::Backup;
use super::connection::Connection;
use crate::reading::SnapshotInfo;
use crate::{Error, Result};

/// Most bytes in a piece, unless a single section has more. The connection is idle for a round trip
/// between two pieces.
const PIECE_BYTES: u64 = 7 << 20;
/// The caller reads one piece, one is ready, and one is arriving.
const BUFFERS: usize = 3;

impl Backup {
    /// Lends `read` the bytes of a snapshot as a stream. Each byte is verified before `read` gets
    /// it. Another thread reads ahead, reconnects, and reads around damage.
    ///
    /// The buffers take 21 MiB, or a 256th of a snapshot above 5 GiB. A snapshot with only one
    /// checksum is held whole. Those above 16 MiB normally have many.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let primary = session.primary("r", &OpenOptions::default())?;
    /// primary.save("the state")?.wait()?;
    /// let mut backup = session.backup("r")?;
    /// let snapshot = backup.rewind()?.expect("one was saved");
    /// let state = backup.stream_snapshot(&snapshot, |bytes| std::io::read_to_string(bytes))??;
    /// assert_eq!(state, "the state");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSuchSet`] if the snapshot was overwritten; [`Error::Corrupt`];
    /// [`Error::Unreachable`]. The stream fails then too, and the result of `read` is dropped.
    pub fn stream_snapshot<T>(
        &mut self,
        snapshot: &SnapshotInfo,
        read: impl FnOnce(&mut dyn Read) -> T,
    ) -> Result<T> {
        let found = self.find(snapshot)?;
        let (connection, (stream, pipe)) = (&mut self.connection, Stream::new(snapshot.bytes));
        thread::scope(|scope| {
            // Dropping the stream ends the thread, also if `read` panics.
            let mut stream = stream;
            let fetching = thread::Builder::new()
                .name("outlive-load".into())
                .spawn_scoped(scope, || pipe.fill(connection, &found))
                .map_err(|error| Error::Limit {
                    reason: format!("no thread to read a snapshot: {error}"),
                })?;
            let result = read(&mut stream);
            let is_whole = stream.left_bytes == 0;
            drop(stream);
            fetching.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            if is_whole && let Some(cursor) = &mut self.cursor {
                cursor.note_verified(&found.0);
            }
            Ok(result)
        })
    }

    /// Has the unit verify a snapshot in place, for as long as `goes_on` says so.
    pub(super) fn verify_snapshot(
        &mut self,
        snapshot: &SnapshotInfo,
        goes_on: impl Fn() -> bool,
    ) -> Result<()> {
        let found = self.find(snapshot)?;
        self.connection.with(|reader, link| {
            let mut sections = found.1.section_sums().take_while(|_| goes_on());
            // A read of one byte verifies its whole section.
            sections.try_for_each(|(section, _)| {
                reader.read_ranges(link, &found, &mut [(section.end - 1, &mut [0][..])])
            })
        })
    }

    fn find(&mut self, snapshot: &SnapshotInfo) -> Result<(Seal, Annex)> {
        // An older medium can have another snapshot with the same numbers.
        let identity = |it: &SnapshotInfo| (it.generation, it.sequence, it.unix_ms, it.bytes);
        let mut stored = self.stored()?.0.into_iter();
        let found = stored.find(|kept| identity(&SnapshotInfo::of(kept, &[])) == identity(snapshot));
        found.ok_or_else(|| Error::NoSuchSet {
            region: self.name.clone(),
            sequence: snapshot.sequence,
        })
    }
}

/// The caller's end. Its two channels together hold at most [`BUFFERS`] buffers.
struct Stream {
    piece: io::Cursor<Vec<u8>>,
    /// Bytes behind `piece`.
    left_bytes: u64,
    verified: Receiver<Vec<u8>>,
    emptied: Sender<Vec<u8>>,
}

impl Stream {
    fn new(bytes: u64) -> (Self, Pipe) {
        let (verified, emptied) = (channel(), channel());
        for _ in 1..BUFFERS {
            emptied.0.send(Vec::new()).expect("the receiver is here");
        }
        let stream = Self {
            piece: io::Cursor::default(),
            left_bytes: bytes,
            verified: verified.1,
            emptied: emptied.0,
        };
        let (verified, emptied) = (verified.0, emptied.1);
        (stream, Pipe { verified, emptied })
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.piece.position() == self.piece.get_ref().len() as u64 && self.left_bytes > 0 {
            let failed = |_| io::Error::other("the rest of the snapshot could not be read");
            let next = self.verified.recv().map_err(failed)?;
            self.left_bytes -= next.len() as u64;
            let used = std::mem::replace(&mut self.piece, io::Cursor::new(next));
            // The thread has ended if it needs no further buffer.
            let _ = self.emptied.send(used.into_inner());
        }
        self.piece.read(into)
    }
}

/// The end of the thread that reads ahead.
struct Pipe {
    verified: Sender<Vec<u8>>,
    emptied: Receiver<Vec<u8>>,
}

impl Pipe {
    /// Sends the snapshot's pieces, until the stream is dropped.
    ///
    /// All pieces are one read of the connection, which continues where it has failed. So the
    /// mirrors are surveyed for damage once, and not for each damaged piece.
    fn fill(self, connection: &mut Connection, snapshot: &(Seal, Annex)) -> Result<()> {
        let pieces = pieces(&snapshot.1);
        let (mut sent, mut unsent) = (0, None);
        loop {
            let sent_before = sent;
            let outcome = connection.with(|reader, link| {
                while let Some(piece) = pieces.get(sent) {
                    let Some(mut buffer) = unsent.take().or_else(|| self.emptied.recv().ok()) else {
                        break;
                    };
                    let len = usize::try_from(piece.end - piece.start).expect("64 bits");
                    if buffer
                        .try_reserve_exact(len.saturating_sub(buffer.len()))
                        .is_err()
                    {
                        return Ok(Err(link.read_error(ReadError::Memory { bytes: len as u64 })));
                    }
                    buffer.resize(len, 0);
                    if let Err(error) =
                        reader.read_ranges(link, snapshot, &mut [(piece.start, &mut buffer[..])])
                    {
                        unsent = Some(buffer);
                        // No other mirror helps against a later snapshot.
                        let is_replaced = matches!(error, ReadError::NoSuchSet { .. })
                            && reader.newest_order() > Some(snapshot.0.order());
                        return match is_replaced {
                            true => Ok(Err(link.read_error(error))),
                            false => Err(error),
                        };
                    }
                    if self.verified.send(buffer).is_err() {
                        break;
                    }
                    sent += 1;
                }
                Ok(Ok(()))
            });
            match outcome.flatten() {
                // The checksums vouch for the pieces, whatever has become of their mirror.
                _ if sent == pieces.len() => return Ok(()),
                // The time for retries counts from the last progress.
                Err(Error::Unreachable { .. }) if sent > sent_before => {}
                outcome => return outcome,
            }
        }
    }
}

/// Cuts a snapshot into runs of whole sections, each of which can be verified by itself.
fn pieces(annex: &Annex) -> Vec<Range<u64>> {
    let mut pieces: Vec<Range<u64>> = Vec::new();
    for (section, _) in annex.section_sums() {
        match pieces.last_mut() {
            Some(last) if section.end - last.start <= PIECE_BYTES => last.end = section.end,
            _ => pieces.push(section),
        }
    }
    pieces
}
