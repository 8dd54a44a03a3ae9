//! Finds and lists snapshots, and reads them, or ranges of them, into the caller's memory.

use std::panic::resume_unwind;
use std::sync::{Mutex, PoisonError};
use std::thread;

use outlive_layout::reader::MAX_ATTEMPTS;
use outlive_layout::{Annex, Cursor, ReadError, ReadOptions, Seal, View};

use super::connection::Connection;
use super::{Backup, may_hide_damage};
use crate::reading::{Outline, SnapshotInfo};
use crate::{Error, Result, Set};

/// A large load is cut into stripes of this size, which its connections take in turn. A stripe
/// takes longer than making a connection.
const STRIPE_BYTES: usize = 32 << 20;
/// Maximum number of connections for one load. Each keeps a core of the client busy, and one of the
/// unit.
const CONNECTIONS: usize = 4;

impl Backup {
    /// Moves the cursor directly behind the newest snapshot, or to the journal's beginning if there
    /// is none. The caller reads the snapshot with [`load_into`](Self::load_into) or
    /// [`stream_snapshot`](Self::stream_snapshot), and continues with
    /// [`advance`](Self::advance).
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all).
    pub fn rewind(&mut self) -> Result<Option<SnapshotInfo>> {
        let (cursor, snapshot) = self.behind_newest()?;
        self.begin_at(cursor)?;
        self.ready.clear();
        Ok(snapshot)
    }

    /// The newest snapshot, from a mirror that has all that was committed before this call.
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all). A lost seal is an error, too.
    pub fn newest_snapshot(&mut self) -> Result<Option<SnapshotInfo>> {
        Ok(self.behind_newest()?.1)
    }

    fn behind_newest(&mut self) -> Result<(Cursor, Option<SnapshotInfo>)> {
        self.connection.doubt();
        self.connection.with(|reader, link| {
            link.doubt = link.view_check.is_some() && reader.head(link)?.may_lack_snapshot();
            for _ in 0..MAX_ATTEMPTS {
                let Some(newest) = reader.newest_seal(link)? else {
                    return Ok((Cursor::beginning(), None));
                };
                let (stored, pinned) = reader.snapshots_and_pins(link)?;
                // Otherwise the snapshot was overwritten between the two reads.
                if let Some(kept) = stored.iter().find(|(seal, _)| *seal == newest) {
                    return Ok((
                        Cursor::behind(Some(&newest)),
                        Some(SnapshotInfo::of(kept, &pinned)),
                    ));
                }
            }
            Err(ReadError::Busy {
                attempts: MAX_ATTEMPTS,
            })
        })
    }
}

/// Buffers, each with the offset in the snapshot from which it is filled.
type Ranges<'a> = Vec<(u64, &'a mut [u8])>;
/// The snapshots, newest first, and the sequences of the pinned ones.
type Stored = (Vec<(Seal, Annex)>, Vec<u64>);

impl Backup {
    /// Lists the snapshots that the region keeps, oldest first. Reads only their seals, so it is
    /// fast however large they are. [`log`](Self::log) also checks them.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// session.create("r", &RegionSpec::checkpoint(1 << 20).slots(3))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// for state in ["first", "second"] {
    ///     primary.save(state.as_bytes())?.wait()?;
    /// }
    /// let kept = session.backup("r")?.snapshots()?;
    /// assert_eq!(kept.iter().map(|found| found.bytes).collect::<Vec<_>>(), [5, 6]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn snapshots(&mut self) -> Result<Vec<SnapshotInfo>> {
        let (stored, pinned) = self.stored()?;
        let oldest_first = stored.iter().rev();
        Ok(oldest_first.map(|kept| SnapshotInfo::of(kept, &pinned)).collect())
    }

    /// The current state without the bytes of its snapshot, which [`load_into`](Self::load_into)
    /// reads. Does not move the cursor.
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all).
    pub fn outline(&mut self) -> Result<Outline> {
        Ok(self.outline_of(View::Current)?.0)
    }

    /// Reads `into.len()` bytes of a snapshot from `offset` on, and verifies them.
    ///
    /// # Errors
    /// As for [`load_into`](Self::load_into).
    pub fn read_range(&mut self, sequence: u64, offset: u64, into: &mut [u8]) -> Result<()> {
        self.load_into(sequence, [(offset, into)])
    }

    /// Fills each buffer with a snapshot's bytes from its offset on, and verifies them. The bytes
    /// go from the network straight into the buffers, over several connections if they are many.
    /// Little else of the snapshot is transferred.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let primary = session.primary("r", &OpenOptions::default())?;
    /// let saved = primary.save("weights, moments")?.wait()?;
    /// let (mut weights, mut moments) = ([0; 7], [0; 7]);
    /// let buffers = [(0, &mut weights[..]), (9, &mut moments[..])];
    /// session.backup("r")?.load_into(saved.sequence, buffers)?;
    /// assert_eq!((&weights, &moments), (b"weights", b"moments"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSuchSet`], also if the snapshot was overwritten meanwhile; [`Error::Range`] if
    /// ranges overlap or reach beyond it; [`Error::Corrupt`]; [`Error::Unreachable`]. The content
    /// of the buffers is not valid then.
    pub fn load_into<'a>(
        &mut self,
        sequence: u64,
        buffers: impl IntoIterator<Item = (u64, &'a mut [u8])>,
    ) -> Result<()> {
        let region = self.name.clone();
        let Some(snapshot) = self
            .stored()?
            .0
            .into_iter()
            .find(|(seal, _)| seal.sequence == sequence)
        else {
            return Err(Error::NoSuchSet { region, sequence });
        };
        let ranges = in_order(buffers, &snapshot.0).map_err(|reason| Error::Range { region, reason })?;
        // For each stripe, the unit sums the rest of the sections that the stripe touches.
        let stripe_bytes = match usize::try_from(snapshot.0.length / snapshot.1.sections().max(1) as u64) {
            Ok(section_bytes) => STRIPE_BYTES.max(16 * section_bytes),
            Err(_) => usize::MAX,
        };
        read_striped(&mut self.connection, &snapshot, striped(ranges, stripe_bytes))
    }

    /// The outline of a state, and whether a clear follows the newest snapshot.
    pub(crate) fn outline_of(&mut self, view: View) -> Result<(Outline, bool)> {
        let options = ReadOptions {
            view,
            accept_loss: false,
        };
        self.connection.with(|reader, link| {
            for _ in 0..MAX_ATTEMPTS {
                let reading = reader.read_outline(link, &options)?;
                link.doubt = may_hide_damage(reader, link, &reading)?;
                let sequence = reading.snapshot.map(|set| set.sequence);
                let (stored, pinned) = reader.snapshots_and_pins(link)?;
                let snapshot = stored.iter().find(|(seal, _)| Some(seal.sequence) == sequence);
                // Otherwise the snapshot was overwritten between the two reads.
                if snapshot.is_some() == sequence.is_some() {
                    let outline = Outline {
                        snapshot: snapshot.map(|kept| SnapshotInfo::of(kept, &pinned)),
                        updates: reading.updates.into_iter().map(Set::from).collect(),
                    };
                    return Ok((outline, reading.cleared.is_some()));
                }
            }
            Err(ReadError::Busy {
                attempts: MAX_ATTEMPTS,
            })
        })
    }

    pub(super) fn stored(&mut self) -> Result<Stored> {
        self.connection.with(|reader, link| {
            link.doubt = link.view_check.is_some() && reader.head(link)?.may_lack_snapshot();
            reader.snapshots_and_pins(link)
        })
    }
}

/// Sorts the ranges, or says why they cannot be read.
fn in_order<'a>(
    buffers: impl IntoIterator<Item = (u64, &'a mut [u8])>,
    seal: &Seal,
) -> std::result::Result<Ranges<'a>, String> {
    let mut ranges: Ranges<'a> = buffers.into_iter().filter(|(_, into)| !into.is_empty()).collect();
    ranges.sort_unstable_by_key(|(offset, _)| *offset);
    let mut end = 0;
    for (offset, into) in &ranges {
        if *offset < end {
            return Err(format!(
                "two ranges overlap at offset {offset}: load one, and copy it"
            ));
        }
        end = offset.saturating_add(into.len() as u64);
        if end > seal.length {
            let (sequence, length, len) = (seal.sequence, seal.length, into.len());
            return Err(format!(
                "{len} bytes at offset {offset} reach beyond snapshot {sequence}, which has {length} bytes"
            ));
        }
    }
    Ok(ranges)
}

/// Cuts the ranges into stripes of so many bytes.
fn striped(ranges: Ranges<'_>, stripe_bytes: usize) -> Vec<Ranges<'_>> {
    let (mut stripes, mut stripe, mut room) = (Vec::new(), Vec::new(), stripe_bytes);
    for (mut offset, mut into) in ranges {
        while into.len() > room {
            let (now, rest) = into.split_at_mut(room);
            stripe.extend((room > 0).then_some((offset, now)));
            stripes.push(std::mem::take(&mut stripe));
            (offset, into, room) = (offset + room as u64, rest, stripe_bytes);
        }
        room -= into.len();
        stripe.push((offset, into));
    }
    stripes.push(stripe);
    stripes
}

/// Reads the stripes over `own` and further connections. Without those it only takes longer.
fn read_striped(own: &mut Connection, snapshot: &(Seal, Annex), stripes: Vec<Ranges<'_>>) -> Result<()> {
    let connections = match stripes.len() {
        1 => 1,
        count => thread::available_parallelism().map_or(1, |cores| cores.get().min(count).min(CONNECTIONS)),
    };
    let stripes = Mutex::new(stripes.into_iter());
    let next = || stripes.lock().unwrap_or_else(PoisonError::into_inner).next();
    let read = |connection: &mut Connection| {
        let outcome = std::iter::from_fn(next).try_for_each(|mut stripe| {
            connection.with(|reader, link| reader.read_ranges(link, snapshot, &mut stripe))
        });
        // After an error, the other connections need not go on.
        while next().is_some() {}
        outcome
    };
    thread::scope(|scope| {
        let start = |_| {
            let mut other = own.sibling();
            let help = move || other.connect_once().map_or(Ok(()), |()| read(&mut other));
            thread::Builder::new()
                .name("outlive-load".into())
                .spawn_scoped(scope, help)
                .ok()
        };
        let others: Vec<_> = (1..connections).filter_map(start).collect();
        let outcomes = others
            .into_iter()
            .map(|other| other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        outcomes.fold(read(own), Result::and)
    })
}
