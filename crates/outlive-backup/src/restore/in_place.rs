//! Restores a program's files in its own region, while its hosts run; see [`Rewind`].

use std::thread;
use std::time::{Duration, Instant};

use outlive::layers::Declaration;
use outlive::{OpenOptions, Session};
use outlive_directory::{RAW_FORMAT, Rewind, RunError};

use super::{Restore, Restored};
use crate::format::Content;
use crate::places::Places;
use crate::scratch::{failed, scratch_file};
use crate::store::stripes;
use crate::{Contents, Error, Progress, Result};

/// Another process that writes to the store commits at least every half minute.
const STORED_WITHIN: Duration = Duration::from_secs(45);
const ASK_EVERY: Duration = Duration::from_millis(250);

impl Restore {
    /// Gives the region of the same name this moment's files. Its program is ended, and its hosts
    /// start it again afterwards. `back_up` brings the store up to date, unless another process
    /// does. Also returns the time at which the store has the files that were replaced.
    ///
    /// # Errors
    /// [`Error::Refused`], [`Error::Damaged`]; errors of the store and of the region. The program
    /// then goes on with its present files.
    pub fn in_place(
        &self,
        session: &Session,
        back_up: &dyn Fn() -> Result<()>,
        progress: Progress<'_>,
    ) -> Result<(Restored, u64)> {
        self.replace_files(session, back_up, progress)
            .map_err(|error| match error {
                Error::Region(outlive::Error::Fenced { .. }) => Error::Refused(format!(
                    "a host has taken {} over before the restore was confirmed, as it does if this command stalls: run it again",
                    self.name
                )),
                error => self.explain(error),
            })
    }

    fn replace_files(
        &self,
        session: &Session,
        back_up: &dyn Fn() -> Result<()>,
        progress: Progress<'_>,
    ) -> Result<(Restored, u64)> {
        let (name, part) = (&self.name, &self.parts[0]);
        if self.content != Content::Directory {
            return Err(Error::Refused(format!(
                "the backup of {name} holds no program's files: restore it as a region, with --as NAME"
            )));
        }
        // As much as possible comes before the program is ended.
        session.describe(name)?;
        let image = stripes::image(&self.store, part.0.snapshots[0].image)?;
        let places = Places::of(&self.store, &image, |_| Ok(()))?;
        let cleared = || {
            Error::Refused(format!(
                "region {name} had been cleared by then: name an earlier time with --at"
            ))
        };
        let files = self.compaction(part, (&image, &places))?.ok_or_else(cleared)?;
        let scratch = scratch_file().map_err(failed)?;
        back_up()?;

        outlive::register_raw_format(RAW_FORMAT);
        let options = OpenOptions {
            take_over: true,
            owner: "outlive restore".to_owned(),
            ..OpenOptions::default()
        };
        let declared = session.declaring(Declaration::of(outlive::layers::Content::Directory));
        let mut primary = declared.primary(name, &options)?;
        // The hosts then take over as after a crash, also if this process is killed.
        primary.stay_open();
        let rewind = Rewind::begin(&primary).map_err(of_region)?;
        if rewind.chunk_bytes() != places.chunk_bytes as u64 {
            return Err(Error::Refused(format!(
                "region {name} was created again since then, with another size: restore the backup as a region, with --as NAME"
            )));
        }
        back_up()?;
        let replaced_ms = self.await_stored(primary.region().0, rewind.last_change())?;
        let (mut held, mut shared) = (Vec::new(), 0);
        for stripe in 0..places.stripes() {
            let chunks = places.chunks(stripe)?;
            let same = chunks
                .iter()
                .filter(|it| files.keeps(it.file, it.index) && rewind.has(it.file, it.index, it.sum))
                .count();
            held.push(same == chunks.iter().filter(|it| files.needs(it.file, it.index)).count());
            shared += same as u64;
        }
        rewind.make_room(session, &files, shared)?;
        let packer = rewind.pack(files, scratch).map_err(failed)?;
        let commit_ms = self.pack(part, (&image, &places), packer, &|stripe| held[stripe], progress)?;
        // The files are restored. If this fails, the hosts find that out when they take over.
        drop(rewind.announce());
        Ok((self.restored(commit_ms), replaced_ms))
    }

    /// Waits until the store has this region up to this sequence, and returns its newest time.
    fn await_stored(&self, region: [u8; 16], sequence: u64) -> Result<u64> {
        let began = Instant::now();
        while began.elapsed() < STORED_WITHIN {
            let catalog = Contents::read(&self.store)?.region(&self.name)?;
            if catalog
                .current
                .parts
                .iter()
                .any(|it| it.chain.region == region && it.reach.sequence >= sequence)
            {
                return Ok(catalog.until_ms());
            }
            thread::sleep(ASK_EVERY);
        }
        Err(Error::Refused(format!(
            "{} has not got the last commits of {}, so there would be no way back, and nothing was restored: see `outlive status`",
            self.store.name(),
            self.name
        )))
    }
}

fn of_region(error: RunError) -> Error {
    match error {
        RunError::Region(error) => error.into(),
        error => Error::Refused(error.to_string()),
    }
}
