//! The owner's reads, and its verification of the files that its start has not read.

use std::io;
use std::time::{Duration, Instant};

use outlive::Error;

use super::Recorder;
use crate::change::FileId;
use crate::chunks::Chunk;
use crate::locks::lock;
use crate::replica::read_run;

/// The verification rests after it has worked for this time, and twice as long as it has worked.
const VERIFIES_FOR: Duration = Duration::from_millis(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Recorder {
    /// Returns verified bytes, and fewer than `count` only at the end of the file.
    pub fn read(&self, file: FileId, offset: u64, count: usize) -> io::Result<Vec<u8>> {
        self.journal.check()?;
        self.replica
            .read(file, offset, count, &|run, bytes| self.fetch(run, bytes))
    }

    pub(super) fn fetch(&self, run: &[Chunk], bytes: &mut [u8]) -> Result<bool, Error> {
        let mut contents = lock(&self.contents);
        if let Some(Ok(true)) = contents.as_mut().map(|region| read_run(region, run, bytes)) {
            return Ok(true);
        }
        // The unit may have been restarted, or the region may have grown.
        read_run(contents.insert(self.journal.raw_part()?), run, bytes)
    }

    /// Returns when all files are verified, or the owner has ended.
    pub(crate) fn keep_verifying(&self) {
        let mut began = Instant::now();
        loop {
            let pause = match self.replica.verify_some(&|run, bytes| self.fetch(run, bytes)) {
                Ok(true) if began.elapsed() < VERIFIES_FOR => continue,
                Ok(true) => 2 * began.elapsed(),
                Err(error) if self.replica.damage().is_none() => {
                    tracing::warn!(%error, "the files cannot be verified now");
                    RETRY_AFTER
                }
                Ok(false) | Err(_) => break,
            };
            if !self.journal.rest(pause) {
                break;
            }
            began = Instant::now();
        }
        *lock(&self.contents) = None;
    }
}
