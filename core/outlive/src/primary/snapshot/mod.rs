//! How an owner saves snapshots, and which ones it keeps.

pub(super) mod approval;
pub(super) mod pace;
pub(super) mod payload;
pub(super) mod pieces;
pub(super) mod raw_part;
pub(super) mod saving;
pub(super) mod state;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use outlive_layout::WriteError;
use outlive_layout::annex::MAX_LABEL_BYTES;

use self::payload::{Payload, Stream};
use self::saving::Saving;
use self::state::State;
use super::bounds::SNAPSHOT_STEPS_IN_FLIGHT;
use super::commit::{Commit, Pending};
use super::engine::{Ending, Engine, SnapshotRun};
use super::shared::PrimaryShared;
use super::wait::target::Target;
use super::{Primary, SaveOptions, ns};
use crate::clock::now_ns;
use crate::{Error, Receipt, Result};

/// A snapshot that was begun.
pub(super) struct Begun {
    /// Number of the save within this primary.
    pub(super) number: u64,
    pub(super) sequence: u64,
    pub(super) ending: Arc<Ending>,
}

impl Primary {
    /// Saves a full set. It replaces everything before it once it is committed, and the unit's
    /// checksums show that it arrived whole.
    ///
    /// Appends continue meanwhile. Only one save runs at a time; a second one waits for the first.
    /// [`Commit::progress`] tells how far it is. After a lost connection the save continues where
    /// it was.
    ///
    /// The state is sent from the caller's memory, without a copy. For frequent saves, reuse that
    /// memory: allocating new memory each time takes longer than sending the state to the unit.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{Bytes, OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let primary = session.primary("r", &OpenOptions::default())?;
    /// let mut state = vec![0; 100_000];
    /// for step in 1..=3 {
    ///     state.fill(step);
    ///     let saved = Bytes::from(state);
    ///     primary.save(saved.clone())?.wait()?;
    ///     state = saved.into();
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::Invalid`] if all others are [held](Self::hold) or
    /// [pinned](Self::pin), or the error that ended this primary.
    pub fn save(&self, bytes: impl Into<Bytes>) -> Result<Commit> {
        self.save_parts([bytes.into()])
    }

    /// Like [`save`](Self::save), for a state in several buffers. Its parts follow each other in
    /// the snapshot. Large ones are sent without a copy.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{Bytes, OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let primary = session.primary("r", &OpenOptions::default())?;
    /// let parts = [Bytes::from_static(b"a header, "), Bytes::from(vec![b'x'; 3])];
    /// primary.save_parts(parts)?.wait()?;
    /// let saved = primary.read_all()?.snapshot.expect("a snapshot");
    /// assert_eq!(saved.bytes, b"a header, xxx");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`save`](Self::save).
    pub fn save_parts(&self, parts: impl IntoIterator<Item = Bytes>) -> Result<Commit> {
        self.save_with(parts, &SaveOptions::default())
    }

    /// Like [`save_parts`](Self::save_parts), with options.
    ///
    /// # Errors
    /// As for [`save`](Self::save); [`Error::Invalid`] also if the label is too long.
    pub fn save_with(&self, parts: impl IntoIterator<Item = Bytes>, options: &SaveOptions) -> Result<Commit> {
        let began = Instant::now();
        let state = State::new(parts);
        let length = state.len() as u64;
        let begun = self.begin_snapshot(length, Payload::Whole(state), options)?;
        Ok(Commit {
            pending: Pending::new(&self.shared, Target::Snapshot(begun.number)),
            sequence: begun.sequence,
            bytes: length,
            began,
            snapshot: Some(begun.ending.for_commit()),
        })
    }

    /// Saves a state of `length` bytes that is not in this process's memory, such as one in a file
    /// or on a GPU, and waits for its commit. `source` fills a buffer with the bytes from an offset
    /// on, on the calling thread. At most 36 MiB of them are in memory.
    ///
    /// If the unit loses what it has confirmed, `source` is asked again from the beginning. A
    /// [`begin_save`](Self::begin_save) would fail then.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let primary = session.primary("r", &OpenOptions::default())?;
    /// let receipt = primary.save_from(100_000, &Default::default(), |_offset, into| {
    ///     into.fill(7); // or `file.read_exact_at(into, offset)?`
    ///     Ok::<_, outlive::Error>(())
    /// })?;
    /// assert_eq!(receipt.bytes, 100_000);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`save_with`](Self::save_with), and those of `source`. The previous snapshot stays.
    pub fn save_from<E: From<Error>>(
        &self,
        length: u64,
        options: &SaveOptions,
        source: impl FnMut(u64, &mut [u8]) -> std::result::Result<(), E>,
    ) -> std::result::Result<Receipt, E> {
        let commit = match length {
            0 => self.save_with([], options)?,
            _ => self
                .begin_stream(length, Stream::rewinding(), options)?
                .pull(length, source)?,
        };
        Ok(commit.wait()?)
    }

    /// The sequences of the snapshots that are [held](Self::hold).
    pub fn held(&self) -> Vec<u64> {
        self.shared.lock().writer.held().to_vec()
    }

    /// Overwrites none of these earlier snapshots, until the next call. An empty list lets them go.
    ///
    /// Others may refer to a snapshot by its [sequence](crate::Receipt::sequence), as processes do
    /// that save a common state in a region each. Such a region needs a slot more than it holds,
    /// and one for the next save. A successor must hold them again before its first save, unless
    /// they are [pinned](Self::pin).
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{LoadOptions, OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// session.create("r", &RegionSpec::checkpoint(1 << 20).slots(3))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// let first = primary.save(b"first".to_vec())?.wait()?;
    /// primary.hold(&[first.sequence])?;
    /// for _ in 0..10 {
    ///     primary.save(b"later".to_vec())?.wait()?;
    /// }
    /// let mut options = LoadOptions::default();
    /// options.sequence = Some(first.sequence);
    /// let held = session.backup("r")?.load(&options)?;
    /// assert_eq!(held.snapshot.expect("it is held").bytes, b"first");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSuchSet`] if the region does not keep one of them, or the error that ended this
    /// primary.
    pub fn hold(&self, sequences: &[u64]) -> Result<()> {
        let mut engine = self.shared.lock();
        PrimaryShared::check(&engine)?;
        match engine.writer.hold(sequences) {
            None => Ok(()),
            Some(sequence) => Err(Error::NoSuchSet {
                region: self.shared.name.clone(),
                sequence,
            }),
        }
    }

    /// Begins a snapshot of the present state, which covers every set appended so far. Its bytes
    /// are written afterwards, while other sets are appended: from any thread, and without holding
    /// all of them in memory. Waits for a save that is in progress.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let primary = session.primary("r", &OpenOptions::default())?;
    /// use std::io::Write;
    ///
    /// let mut saving = primary.begin_save()?;
    /// primary.append(b"not in the snapshot")?.wait()?;
    /// let writer = std::thread::spawn(move || {
    ///     for number in 0..1000 {
    ///         writeln!(saving, "line {number}")?;
    ///     }
    ///     saving.commit().map_err(std::io::Error::other)
    /// });
    /// let receipt = writer.join().expect("no panic")?.wait()?;
    /// assert_eq!(primary.read_all()?.updates.len(), 1);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error that ended this primary.
    pub fn begin_save(&self) -> Result<Saving> {
        // The length is set when the snapshot is sealed.
        self.begin_stream(0, Stream::default(), &SaveOptions::default())
    }

    fn begin_stream(&self, length: u64, stream: Stream, options: &SaveOptions) -> Result<Saving> {
        let began = Instant::now();
        let begun = self.begin_snapshot(length, Payload::Streamed(stream), options)?;
        let pool = self.shared.lock().saves.pool.clone();
        Ok(Saving {
            shared: Arc::clone(&self.shared),
            number: begun.number,
            sequence: begun.sequence,
            limit: self.max_snapshot(),
            began,
            ending: begun.ending,
            chunk: None,
            pool,
            bytes: 0,
            is_complete: false,
            failure: None,
        })
    }

    /// Begins a snapshot. Waits while another one is in progress.
    pub(super) fn begin_snapshot(
        &self,
        length: u64,
        payload: Payload,
        options: &SaveOptions,
    ) -> Result<Begun> {
        self.shared.session.check_may_overwrite(self.name())?;
        if options.label.len() > MAX_LABEL_BYTES {
            let bytes = options.label.len();
            let reason = format!("a label of {bytes} bytes is too long: use at most {MAX_LABEL_BYTES}");
            return Err(Error::Invalid { reason });
        }
        let time_ns = options.unix_ms.map_or_else(now_ns, ns);
        loop {
            self.await_turn(|engine| engine.is_running() && engine.saves.run.is_none())?;
            let mut engine = self.shared.lock();
            PrimaryShared::check(&engine)?;
            if !engine.is_running() || engine.saves.run.is_some() {
                continue;
            }
            let plan = match engine.writer.begin_snapshot(length, time_ns) {
                Ok(plan) => plan,
                Err(WriteError::VerifyFirst { .. }) => {
                    engine.verify_inherited(SNAPSHOT_STEPS_IN_FLIGHT);
                    drop(engine);
                    self.await_turn(Engine::can_verify_inherited)?;
                    continue;
                }
                Err(error) => return Err(self.refused(error)),
            };
            let (sequence, ending) = (plan.sequence(), Arc::new(Ending::default()));
            let mut run = SnapshotRun::new(plan, payload, options.label.clone(), Arc::clone(&ending));
            run.is_pinned = options.is_pinned;
            let (is_shared, journal_free) = (engine.appends_go_on(), engine.journal_free());
            let number = engine.saves.begin(run, is_shared, journal_free);
            engine.turn();
            let needs_driver = engine.waiters.watch.ask();
            drop(engine);
            if needs_driver {
                self.shared.wake_driver();
            }
            return Ok(Begun {
                number,
                sequence,
                ending,
            });
        }
    }
}
