//! How a backup polls for heartbeats and sets. An idle region costs it one round trip a poll, in
//! which it compares a few [signs](Reader::signs) with those of its last read. A poll that finds
//! sets [skims](Reader::set_skimming) the head.

use std::time::{Duration, Instant};

use outlive_layout::heartbeat::{FLOOR_BYTES, FLOOR_OFFSET, HEARTBEAT, WORD_OFFSET};
use outlive_layout::reader::{Scope, Sign};
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::{Cursor, FloorRecord, Reader};

use super::connection::failed;
use super::liveness::Beat;
use super::{Backup, Follow, Fresh, Suspicion};
use crate::control::Watched;
use crate::link::{Link, LinkError, ReadAhead};
use crate::{Error, Result};

/// Longest pause of an idle standby. Its orders, and the first set after a lull, wait so long.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// How often a backup reads the region's whole head and a piece of the journal, about 28 kB,
/// for damage that its signs do not show. A takeover reads both itself.
const WHOLE_READ_EVERY: Duration = Duration::from_secs(10);
/// So much of the journal may collect between two polls. A takeover fetches it in the round trip
/// that it makes anyway.
const TRICKLE_BYTES: usize = 8 << 10;

/// What a backup's last polls have found.
#[derive(Default)]
pub(super) struct Polling {
    /// When a read has reached the journal's end, unless anything has changed since.
    caught_up: Option<Instant>,
    /// How many events of the region the manager had reported before the last read.
    events: u64,
    /// That read found nothing.
    was_empty: bool,
    /// The look with which [`Backup::await_poll`] has ended found the signs unchanged.
    has_compared: bool,
    /// When the last read began that did not skim.
    whole_read: Option<Instant>,
    /// When the caller got sets, unless it has paused since.
    delivered: Option<Instant>,
    pause: Duration,
}

impl Polling {
    /// Forgets that nothing was new.
    pub(super) fn begin_read(&mut self) {
        (self.caught_up, self.has_compared) = (None, false);
    }

    /// Whether the read that begins now may skim.
    pub(super) fn may_skim(&mut self) -> bool {
        let may_skim = self.whole_read.is_some_and(|at| at.elapsed() < WHOLE_READ_EVERY);
        if !may_skim {
            self.whole_read = Some(Instant::now());
        }
        may_skim
    }

    /// Makes the next read a whole one.
    pub(super) fn stop_skimming(&mut self) {
        self.whole_read = None;
    }

    /// If the region has only one copy, the standby's state is the only other one. It then stays
    /// close behind even a trickle of sets.
    fn end_read(&mut self, fresh: &Fresh, events: u64, copies: u32) {
        self.caught_up = (!fresh.more).then(Instant::now);
        (self.events, self.was_empty) = (events, fresh.sets.is_empty());
        self.delivered = self.caught_up.filter(|_| !self.was_empty);
        let bytes: usize = fresh
            .sets
            .iter()
            .map(|set| SET_HEADER_BYTES + set.bytes.len())
            .sum();
        if !self.was_empty && (copies < 2 || fresh.more || bytes > TRICKLE_BYTES) {
            self.pause = Duration::ZERO;
        }
    }

    /// Sets that take long to apply must not collect, because they would delay a takeover.
    fn next_pause(&mut self, shortest: Duration, now: Instant) -> Duration {
        let was_slow = self.delivered.take().is_some_and(|at| now - at > shortest);
        self.pause = if was_slow {
            shortest
        } else {
            next_pause(self.pause, shortest)
        };
        self.pause
    }
}

impl Backup {
    /// Paces a standby's loop: waits like [`await_failure`](Self::await_failure), until the next
    /// poll is due or the manager reports a change. Ask [`needs_read`](Self::needs_read) then.
    ///
    /// It waits for [`next_pause`](Self::next_pause). The heartbeat is read only once in a long
    /// pause, which does not delay a suspicion.
    ///
    /// # Errors
    /// As for [`await_failure`](Self::await_failure).
    pub fn await_poll(&mut self, shortest: Duration) -> Result<Option<Suspicion>> {
        let pause = self.next_pause(shortest);
        self.liveness.rest = pause.min(LONGEST_PAUSE);
        self.watch_primary(pause.min(self.liveness.next_look()).max(shortest), true)
    }

    /// How long a standby should wait before its next read. Call it once for each wait, after the
    /// sets of the last read are applied.
    ///
    /// The pause doubles from `shortest` up to 100 ms, and new sets reset it. In a mirrored region
    /// they do so only if they exceed 8 KiB, or took longer than `shortest` to apply.
    pub fn next_pause(&mut self, shortest: Duration) -> Duration {
        let position = self.connection.reader().zip(self.cursor.as_ref());
        if position.is_some_and(|(reader, cursor)| verifies(reader, cursor, self.options.follow)) {
            self.polling.pause = Duration::ZERO;
        }
        self.polling.next_pause(shortest, Instant::now())
    }

    /// Whether to call [`read_new`](Self::read_new). It says so immediately for an update, and
    /// after the primary's next heartbeat for a snapshot. Directly after
    /// [`await_poll`](Self::await_poll), an idle standby knows the answer without a read.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn needs_read(&mut self) -> Result<bool> {
        let has_compared = std::mem::take(&mut self.polling.has_compared);
        Ok(!(self.is_caught_up() && (has_compared || self.compare(Scope::Commits)?)))
    }

    /// Whether the journal seems to hold nothing new since [`read_new`](Self::read_new) last found
    /// nothing. For callers that poll often: this reads only one set's header, while `read_new`
    /// also reads from the region's head.
    ///
    /// After `false`, call `read_new`. `true` covers only the journal at the cursor. It can miss a
    /// snapshot, growth of the region, damage, and sets that were overwritten or lost, so call
    /// `read_new` now and then anyway. [`needs_read`](Self::needs_read) says when.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn is_quiet(&mut self) -> Result<bool> {
        match &self.cursor {
            Some(cursor) if self.ready.is_empty() => self.connection.with(|reader, link| {
                let has_work = verifies(reader, cursor, self.options.follow);
                Ok(!has_work && reader.is_quiet(link, cursor)?)
            }),
            _ => Ok(false),
        }
    }

    /// Runs `read`, unless the last one found nothing and this one would find the same.
    pub(super) fn read_unless_idle(
        &mut self,
        fresh: &mut Fresh,
        read: impl FnOnce(&mut Self, &mut Fresh) -> Result<()>,
    ) -> Result<()> {
        let was_idle = self.polling.was_empty && !self.is_unconfirmed() && self.is_caught_up();
        if was_idle && self.compare(Scope::Head)? {
            return Ok(());
        }
        let events = self.watch.events();
        self.polling.begin_read();
        read(self, fresh)?;
        self.polling.end_read(fresh, events, self.connection.copies());
        Ok(())
    }

    /// Waits up to `timeout` for a suspicion. For a caller that `polls`, an event ends the wait
    /// too, and each look also compares the signs.
    pub(super) fn watch_primary(&mut self, timeout: Duration, polls: bool) -> Result<Option<Suspicion>> {
        let deadline = Instant::now() + timeout;
        loop {
            let known = self.known_owner();
            if known.deleted {
                return Err(Error::NoSuchRegion {
                    region: self.name.clone(),
                });
            }
            let has_news = polls && self.polling.caught_up.is_some() && known.events != self.polling.events;
            self.polling.has_compared = false;
            if self.liveness.wants_look(&known) {
                self.look(&known, polls)?;
            }
            let suspicion = self.liveness.judge(&known);
            let left = deadline.saturating_duration_since(Instant::now());
            if suspicion.is_some() || left.is_zero() || has_news {
                return Ok(suspicion);
            }
            self.watch.wait(known.events, left.min(self.liveness.next_look()));
        }
    }

    /// Reads the heartbeat. Reconnects if the connection is lost; until then nothing is known about
    /// the primary.
    fn look(&mut self, known: &Watched, compares: bool) -> Result<()> {
        self.cursor.iter().for_each(|cursor| self.marks.note(cursor));
        let asked = Instant::now();
        let first = self.liveness.is_calm(known).then(|| self.read_beat(compares));
        let beat = match first {
            Some(Ok(beat)) if !self.liveness.has_seen(beat) => Ok(beat),
            Some(Err(error)) => Err(error),
            // Silence counts only in a mirror that a majority confirms.
            _ => {
                self.connection.doubt();
                self.read_beat(compares)
            }
        };
        self.liveness.connected(self.connection.incarnation_of_primary());
        match beat {
            Err(Error::Unreadable { .. }) => self.liveness.blind(),
            beat => self.liveness.saw(beat?, asked, Instant::now()),
        }
        self.liveness
            .saw_elsewhere(self.connection.heartbeats_elsewhere(), Instant::now());
        if self.liveness.wants_pulse() {
            let pulse = self.connection.pulse()?;
            self.liveness.note_pulse(pulse);
        }
        self.connection.count_members();
        Ok(())
    }

    fn read_beat(&mut self, compares: bool) -> Result<Beat> {
        let cursor = self.cursor.as_ref().filter(|_| compares);
        let (beat, is_same) = self.connection.with(|reader, link| {
            let signs = signs(reader, cursor, Scope::Commits, self.options.follow);
            beat_and_signs(link, signs).map_err(failed)
        })?;
        self.polling.has_compared = is_same;
        self.polling.caught_up.take_if(|_| compares && !is_same);
        Ok(beat)
    }

    /// Whether only changed signs could be a reason to read.
    pub(super) fn is_caught_up(&self) -> bool {
        let is_recent = |at: Instant| at.elapsed() < WHOLE_READ_EVERY;
        self.ready.is_empty()
            && self.polling.caught_up.is_some_and(is_recent)
            && self.polling.events == self.watch.events()
    }

    /// Reads the signs, and returns whether they are unchanged.
    fn compare(&mut self, scope: Scope) -> Result<bool> {
        let is_same = self.connection.with(|reader, link| {
            let Some(signs) = signs(reader, self.cursor.as_ref(), scope, self.options.follow) else {
                return Ok(false);
            };
            let read = link
                .read_pieces(signs.iter().map(range).collect())
                .map_err(failed)?;
            Ok(shows(&read, signs))
        })?;
        self.polling.caught_up.take_if(|_| !is_same);
        Ok(is_same)
    }
}

fn next_pause(last: Duration, shortest: Duration) -> Duration {
    last.saturating_mul(2).min(LONGEST_PAUSE).max(shortest)
}

/// Whether the next read verifies a piece of the newest snapshot.
fn verifies(reader: &Reader, cursor: &Cursor, follow: Follow) -> bool {
    follow == Follow::Updates && reader.has_to_verify(cursor)
}

/// `None` if the next read has work, whatever the region holds now.
fn signs<'a>(
    reader: &'a Reader,
    cursor: Option<&Cursor>,
    scope: Scope,
    follow: Follow,
) -> Option<&'a [Sign]> {
    let cursor = cursor.filter(|cursor| !verifies(reader, cursor, follow))?;
    reader.signs(cursor, scope)
}

/// Returns the heartbeat, and whether there are signs that are unchanged.
fn beat_and_signs(link: &mut Link, signs: Option<&[Sign]>) -> std::result::Result<(Beat, bool), LinkError> {
    let len = u32::try_from(HEARTBEAT.end - HEARTBEAT.start).expect("two cache lines");
    let others = signs
        .into_iter()
        .flatten()
        .filter(|sign| !HEARTBEAT.contains(&sign.0));
    let read = link.read_pieces(others.map(range).chain([(HEARTBEAT.start, len)]).collect())?;
    let mut word = [0; 8];
    if !read.read(WORD_OFFSET, &mut word) {
        // The word alone may be readable. If not, this names the reason.
        link.read(WORD_OFFSET, &mut word)?;
    }
    let record = read.bytes(FLOOR_OFFSET, FLOOR_BYTES).unwrap_or_default();
    let beat = Beat {
        word: u64::from_le_bytes(word),
        sent: FloorRecord::decode(link.layout_id(), record).map(|it| (it.generation, it.time_ns)),
    };
    Ok((beat, signs.is_some_and(|signs| shows(&read, signs))))
}

fn range((offset, bytes): &Sign) -> (u64, u32) {
    (*offset, u32::try_from(bytes.len()).expect("less than a block"))
}

fn shows(read: &ReadAhead, signs: &[Sign]) -> bool {
    signs
        .iter()
        .all(|(offset, bytes)| read.bytes(*offset, bytes.len()) == Some(bytes.as_slice()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_slows_down_while_idle_and_never_polls_faster_than_it_was_told() {
        let pauses = |shortest_ms| {
            let mut pause = Duration::ZERO;
            [(); 7].map(|()| {
                pause = next_pause(pause, Duration::from_millis(shortest_ms));
                pause.as_millis()
            })
        };
        assert_eq!(pauses(5), [5, 10, 20, 40, 80, 100, 100]);
        assert_eq!(pauses(300), [300; 7]);
    }

    #[test]
    fn mirrored_sets_collect_only_while_they_are_few_and_quick_to_apply() {
        let shortest = Duration::from_millis(5);
        let pause_after = |sets, applied_in| {
            let mut polling = Polling {
                pause: LONGEST_PAUSE,
                ..Polling::default()
            };
            let sets = vec![crate::backup::following::clear_mark(1, 1); sets];
            polling.end_read(
                &Fresh {
                    sets,
                    ..Fresh::default()
                },
                0,
                2,
            );
            polling.next_pause(shortest, polling.delivered.unwrap() + applied_in)
        };
        assert_eq!(pause_after(10, shortest / 2), LONGEST_PAUSE);
        assert_eq!(pause_after(10, shortest * 2), shortest);
        assert_eq!(pause_after(100, shortest / 2), shortest);
    }

    #[test]
    fn the_first_set_of_a_single_copy_restores_the_shortest_pause() {
        let mut polling = Polling {
            pause: LONGEST_PAUSE,
            ..Polling::default()
        };
        let mut fresh = Fresh::default();
        polling.end_read(&fresh, 0, 1);
        assert_eq!(polling.pause, LONGEST_PAUSE);
        fresh.sets.push(crate::backup::following::clear_mark(1, 1));
        polling.end_read(&fresh, 0, 1);
        assert_eq!(polling.pause, Duration::ZERO);
    }
}
