//! How a backup follows its primary: the sets after a cursor, and the cursor as a stored position.
//!
//! Every follower reads the journal through [`Backup::advance`], which alone decides that a state
//! must begin again. Followers differ only in how they then load it: [`Backup::read_new`] reads it
//! whole, [`Backup::next_step`] as a stream, and the standbys of pairs and heaps into their place.

use outlive_layout::{Cursor, Fresh as Followed, Position, SetHeader, SetKind as Stored, View, bugs};

use super::{Backup, Follow, Restart, Steps, Trail, may_end_in_damage};
use crate::layers::Relation;
use crate::reading::Sets;
use crate::{Error, Result, Set, SetKind};

/// Sets that a backup had not read yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fresh {
    /// Snapshots, updates and clears in order of sequence. A caller that applies them in turn has
    /// the primary's state: a snapshot replaces it, an update changes it, a clear empties it.
    /// Updates that follow a new snapshot are returned after it, even if they were returned
    /// earlier.
    pub sets: Vec<Set>,
    /// Sets that were overwritten before they were read. `sets` then continues with the snapshot
    /// that covers them.
    pub overrun: Option<Overrun>,
    /// Sets that were read but that the region no longer holds: they were only placed, or the unit
    /// has an older medium, and a later primary continued without them. `sets` then starts over:
    /// with the snapshot if there is one, else with a clear.
    pub diverged: Option<Overrun>,
    /// Whether more sets are ready: one call returns a bounded number of bytes.
    pub more: bool,
}

impl Fresh {
    pub(super) fn clear(&mut self) {
        self.sets.clear();
        (self.overrun, self.diverged, self.more) = (None, None, false);
    }
}

/// Sequences that were overwritten before a backup read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overrun {
    /// The last sequence read before the gap, plus one.
    pub from: u64,
    /// The last sequence that is missing.
    pub to: u64,
}

/// What a read does when it has reached the journal's end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AtEnd {
    Nothing,
    /// It verifies the next piece of the newest snapshot, which the caller does not read.
    VerifySnapshot,
    /// It looks in the other mirrors for a last set that seems torn. A living owner would name that
    /// set as committed with its next heartbeat, but a dead one cannot.
    DoubtTornSet,
}

impl Backup {
    /// Returns the sets after the cursor and moves the cursor after them. The first call begins
    /// with the newest snapshot. With [`Follow::Updates`], each call also has the unit sum up to a
    /// mebibyte of a snapshot that is not returned, until that is verified. While the region is
    /// idle, a call takes one round trip and about a kilobyte. Otherwise it takes about two
    /// kilobytes more than the new sets.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec, TakeoverOptions, RawOptions};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// let mut backup = session.backup("r")?;
    /// primary.append(b"one")?.wait()?;
    /// assert_eq!(backup.read_new()?.sets[0].bytes, b"one");
    /// primary.append(b"two")?.wait()?;
    /// assert_eq!(backup.read_new()?.sets[0].bytes, b"two");
    /// assert!(backup.read_new()?.sets.is_empty());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all).
    pub fn read_new(&mut self) -> Result<Fresh> {
        let mut fresh = Fresh::default();
        self.read_new_into(&mut fresh)?;
        Ok(fresh)
    }

    /// Like [`read_new`](Self::read_new), but replaces what `fresh` holds and uses its memory
    /// again. Small sets then need no allocation each, which matters to a follower of many.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{Fresh, OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// let mut backup = session.backup("r")?;
    /// let mut fresh = Fresh::default();
    /// for update in ["the first", "the next", "another one"] {
    ///     primary.append(update)?.wait()?;
    ///     backup.read_new_into(&mut fresh)?;
    ///     assert_eq!(fresh.sets.len(), 1);
    ///     assert_eq!(fresh.sets[0].bytes, update.as_bytes());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all). `fresh` is then empty.
    pub fn read_new_into(&mut self, fresh: &mut Fresh) -> Result<()> {
        let batch_bytes = self.options.batch_bytes;
        if self.ready.is_empty() {
            self.follow(fresh).inspect_err(|_| fresh.clear())?;
            let count = fitting(&fresh.sets, batch_bytes);
            self.ready = fresh.sets.drain(count..).collect();
        } else {
            self.spare.take_back(&mut fresh.sets);
            fresh.clear();
            let count = fitting(&self.ready, batch_bytes);
            fresh.sets.extend(self.ready.drain(..count));
        }
        fresh.more |= !self.ready.is_empty();
        Ok(())
    }

    /// Replaces what `fresh` holds by the next updates and clears, and never reads a snapshot.
    /// Returns why the caller must load the whole state instead, if it must. The cursor has not
    /// moved then, so the caller can keep its state until it has the new one.
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all). The cursor has not moved then either.
    pub fn advance(&mut self, fresh: &mut Fresh) -> Result<Option<Restart>> {
        self.spare.take_back(&mut fresh.sets);
        fresh.clear();
        if self.cursor.is_none() {
            return Ok(Some(Restart::default()));
        }
        let at_end = match (self.steps.is_loading(), self.options.follow) {
            (true, _) if !self.region().owner_alive => AtEnd::DoubtTornSet,
            (false, Follow::Updates) => AtEnd::VerifySnapshot,
            // A backup that returns every snapshot verifies each one as it reads it.
            _ => AtEnd::Nothing,
        };
        self.read_unless_idle(fresh, |backup, fresh| backup.follow_journal(fresh, at_end))?;
        let Fresh {
            overrun, diverged, ..
        } = *fresh;
        let restart = overrun.or(diverged).map(|_| Restart { overrun, diverged });
        // Until the state is loaded, this backup is not up to date.
        Ok(restart.inspect(|_| self.polling.begin_read()))
    }

    /// Whether the last read has passed a snapshot that the caller wants and has not got.
    pub(super) fn owes_snapshot(&self) -> bool {
        self.options.follow == Follow::Everything && self.newest_order() > self.snapshot_seen
    }

    /// The current position of [`read_new`](Self::read_new), as bytes. Store them together with the
    /// state that was built from the sets. Another process can [resume](Self::resume) there, and
    /// then reads only what this one had not read. `None` before the first read, and while
    /// [`more`](Fresh::more) sets are ready.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec, TakeoverOptions, RawOptions};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// primary.append(b"one")?.wait()?;
    /// let mut backup = session.backup("r")?;
    /// backup.read_new()?;
    /// let position = backup.position().expect("everything was read");
    /// drop(backup);
    ///
    /// primary.append(b"two")?.wait()?;
    /// let mut next = session.backup("r")?;
    /// next.resume(&position)?;
    /// assert_eq!(next.read_new()?.sets[0].bytes, b"two");
    /// # Ok(())
    /// # }
    /// ```
    pub fn position(&self) -> Option<Vec<u8>> {
        let cursor = self.cursor.clone().filter(|_| self.ready.is_empty())?;
        // After `resume` this may be the id of an earlier epoch, which would look like a fork.
        let incarnation =
            Some(self.cursor_incarnation).filter(|id| cursor.lineage_from(*id).last().is_none());
        let position = Position {
            region: outlive_layout::RegionId(self.connection.region().id.0),
            incarnation: cursor.epoch_in(&self.trail.read).or(incarnation).unwrap_or(0),
            cursor,
            snapshot: self.snapshot_seen,
        };
        Some(position.encode().to_vec())
    }

    /// Generation and sequence of the newest snapshot, as of the last read of the journal's end.
    pub(super) fn newest_order(&self) -> (u64, u64) {
        self.connection
            .reader()
            .and_then(|reader| reader.newest_order())
            .unwrap_or_default()
    }

    /// Continues at the [position](Self::position) of another backup of this region, in this or an
    /// earlier process. If the region no longer holds the sets that come next,
    /// [`read_new`](Self::read_new) reports that as usual.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the bytes are not a position, or belong to another region. A region
    /// that was deleted and created again is another region.
    pub fn resume(&mut self, position: &[u8]) -> Result<()> {
        let refuse = |reason: String| Err(Error::Invalid { reason });
        let position = match Position::decode(position) {
            Ok(position) => position,
            Err(error) => return refuse(error.to_string()),
        };
        if position.region.0 != self.connection.region().id.0 {
            return refuse(format!(
                "the position belongs to region {}, and {} is another one",
                crate::status::RegionId(position.region.0),
                self.name
            ));
        }
        self.ready.clear();
        self.steps = Steps::default();
        self.polling.begin_read();
        self.trail = Trail::settled(
            position.cursor.lineage_from(position.incarnation),
            &position.cursor,
        );
        self.cursor = Some(position.cursor);
        self.marks = super::Marks::default();
        self.cursor_incarnation = position.incarnation;
        self.confirmed_incarnation = position.incarnation;
        self.snapshot_seen = position.snapshot;
        Ok(())
    }

    /// Fills `fresh` with everything new that one read brings, and with a whole state if it must.
    fn follow(&mut self, fresh: &mut Fresh) -> Result<()> {
        if self.advance(fresh)?.is_some() {
            let stood = self
                .cursor
                .as_ref()
                .map(|it| clear_mark(it.sequence(), it.generation()));
            let sets = self.read_all()?;
            // A caller that has a state must drop it, even if there is no snapshot.
            fresh.sets.extend(stood.filter(|_| sets.snapshot.is_none()));
            fresh.sets.extend(in_order(sets));
        } else if !fresh.more && self.owes_snapshot() {
            self.polling.begin_read();
            let added = self.add_snapshot(fresh);
            let nothing = fresh.sets.is_empty() && fresh.overrun.is_none() && fresh.diverged.is_none();
            match added {
                Err(error) if nothing => return Err(error),
                // The cursor is already past the sets that were read, so return them even if the
                // search for a snapshot failed. The next call searches again.
                added => fresh.more = added.is_err(),
            }
        }
        Ok(())
    }

    /// Fills `fresh`, which is empty, with the next updates and clears, or names the gap before
    /// them.
    fn follow_journal(&mut self, fresh: &mut Fresh, at_end: AtEnd) -> Result<()> {
        let before = self.cursor.clone().unwrap_or_else(Cursor::beginning);
        let batch_bytes = self.options.batch_bytes;
        let skims = self.polling.may_skim();
        let read = self.connection.with(|reader, link| {
            // A read may be repeated, and then begins at the same place.
            let mut cursor = before.clone();
            if link.view_check.is_none() && link.incarnation != self.cursor_incarnation {
                cursor.recheck_in(link.incarnation);
            }
            fresh.sets.clear();
            let is_wanted = |kind| matches!(kind, Stored::Update | Stored::Clear);
            let keep = |header: &SetHeader, payload: &[u8]| {
                fresh.sets.push(Set::of(header, self.spare.copy_of(payload)));
            };
            reader.set_skimming(skims);
            let followed = reader.follow_some(link, &mut cursor, batch_bytes, is_wanted, keep);
            reader.set_skimming(false);
            let followed = followed?;
            match (&followed, at_end) {
                (Followed::Sets { more: false, .. }, AtEnd::VerifySnapshot) => {
                    reader.verify_step(link, &mut cursor)?
                }
                (Followed::Sets { more: false, .. }, AtEnd::DoubtTornSet) => {
                    link.doubt = may_end_in_damage(reader, link, &cursor)?
                }
                _ => {}
            }
            Ok((followed, cursor))
        });
        // Another history can look like new sets, like an overrun, or like damage. Ask after the
        // read, since its owner may be writing just now.
        let is_in_doubt = match &read {
            Ok((Followed::Sets { .. }, _)) | Err(Error::Corrupt { .. }) => self.is_unconfirmed(),
            Ok(_) => true,
            Err(_) => false,
        };
        let is_astray = is_in_doubt
            && match self.relate_read()? {
                Relation::Forked => true,
                Relation::Contained => false,
                _ => self.follows_losses,
            };
        let gap = |after: u64, to| Some(Overrun { from: after + 1, to });
        match read {
            Ok((Followed::Diverged { from, common, .. }, _)) => fresh.diverged = gap(common, from),
            _ if is_astray => {
                fresh.sets.clear();
                fresh.diverged = gap(0, before.sequence());
            }
            Ok((Followed::Overrun { from, to }, _)) => fresh.overrun = gap(from, to.saturating_sub(1)),
            Ok((Followed::Sets { more, .. }, cursor)) => {
                if cursor.sequence() > before.sequence() {
                    self.liveness.sign_of_life();
                }
                self.move_to(cursor);
                fresh.more = more;
            }
            Err(error) => {
                // A read that skims might miss the same damage.
                self.polling.stop_skimming();
                return Err(error);
            }
        }
        if fresh.more {
            self.polling.stop_skimming();
        }
        Ok(())
    }

    /// Inserts a new snapshot among the sets in order of sequence, followed by the updates after
    /// it.
    fn add_snapshot(&mut self, fresh: &mut Fresh) -> Result<()> {
        let newest = self.newest_order();
        let reading = self.read(View::Current)?;
        let begin = reading.snapshot.as_ref().map(|snapshot| snapshot.sequence);
        if let Some(begin) = begin {
            let sets = self.accept(reading)?;
            fresh.sets.retain(|set| set.sequence < begin);
            fresh.sets.extend(in_order(sets));
        }
        if begin.is_none() && bugs::is_made("clear-is-missed") {
            self.read_all()?;
        }
        // A snapshot that was cleared meanwhile is not returned, but counts as seen. The cursor
        // does not move then: the clear and the sets after it may have been written only now, and
        // the next call must return them.
        self.snapshot_seen = self.snapshot_seen.max(newest);
        Ok(())
    }
}

/// How many of the sets make a batch: the first one, and further ones within `batch_bytes`.
fn fitting<'a>(sets: impl IntoIterator<Item = &'a Set>, batch_bytes: u64) -> usize {
    let mut bytes = 0;
    let fitting = sets.into_iter().enumerate().take_while(|(index, set)| {
        bytes += set.bytes.len() as u64;
        *index == 0 || bytes <= batch_bytes
    });
    fitting.count()
}

fn in_order(sets: Sets) -> Vec<Set> {
    sets.snapshot.into_iter().chain(sets.updates).collect()
}

/// A clear, which empties the state of a caller that applies the sets in turn. Nothing depends on
/// its generation.
pub(super) fn clear_mark(sequence: u64, generation: u64) -> Set {
    Set {
        kind: SetKind::Clear,
        generation,
        sequence,
        unix_ms: 0,
        bytes: Vec::new(),
    }
}
