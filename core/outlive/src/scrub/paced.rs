//! A source with a limited read rate.

use std::error::Error as StdError;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use outlive_layout::survey::{Mirror, Scope, Survey};
use outlive_layout::{ReadError, RegionId, Source};

use super::ScrubProgress;
use super::pace::Pace;
use crate::raw_formats;

/// Longest time until a stop is noticed.
const SLICE: Duration = Duration::from_millis(50);

/// Reads another source at a [`Pace`] and reports each piece. Pieces that cannot be read are
/// reported, too, since a device may take seconds to fail.
pub struct Paced<'a, 'b, S> {
    source: S,
    pace: &'a mut Pace,
    progress: &'a mut ScrubProgress<'b>,
}

/// Why a read from a paced source failed.
#[derive(Debug, thiserror::Error)]
pub enum PacedError<E: StdError + 'static> {
    /// The source failed.
    #[error(transparent)]
    Source(E),
    /// The progress callback ended the read.
    #[error("it was ended")]
    Stopped,
}

impl<'a, 'b, S> Paced<'a, 'b, S> {
    /// Reads `source` at this pace. `progress` is called for each piece and can end the read.
    pub fn new(source: S, pace: &'a mut Pace, progress: &'a mut ScrubProgress<'b>) -> Self {
        Self {
            source,
            pace,
            progress,
        }
    }

    /// Waits until this many more bytes may be read.
    fn wait(&mut self, bytes: u64) -> ControlFlow<()> {
        let mut left = self.pace.take(bytes, Instant::now());
        while !left.is_zero() {
            (self.progress)(0)?;
            let now = left.min(SLICE);
            std::thread::sleep(now);
            left -= now;
        }
        ControlFlow::Continue(())
    }
}

impl<S: Source> Paced<'_, '_, S> {
    /// Verifies the chunks of the raw part that a [registered](crate::register_raw_format) format
    /// names. Those that do not verify are the survey's lost pieces.
    ///
    /// # Errors
    /// Those of the source, and [`PacedError::Stopped`].
    pub fn survey_raw_part(
        &mut self,
        region: RegionId,
        len: u64,
    ) -> Result<Survey, ReadError<PacedError<S::Error>>> {
        let mut only = [Mirror {
            source: Failing {
                source: self,
                failure: None,
            },
            in_sync: true,
        }];
        let survey = Survey::of(&mut only, region, len, Scope::RawPart(&raw_formats::registered()));
        match (only[0].source.failure.take(), &survey.mirrors[0].failure) {
            (Some(failure), _) => Err(failure),
            // The source has answered every read, so there was no room for one.
            (None, Some(_)) => Err(ReadError::Memory { bytes: len }),
            (None, None) => Ok(survey),
        }
    }
}

/// A source that keeps its last error, because a survey keeps only the error's text.
struct Failing<S: Source> {
    source: S,
    failure: Option<ReadError<S::Error>>,
}

#[derive(Debug, thiserror::Error)]
#[error("a read has failed")]
struct Failed {
    is_unreadable: bool,
}

impl<S: Source> Source for Failing<S> {
    type Error = Failed;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), Failed> {
        self.source.read_at(offset, into).map_err(|source| {
            let (is_unreadable, len) = (S::is_unreadable(&source), into.len() as u64);
            if !is_unreadable {
                self.failure = Some(ReadError::Source { offset, len, source });
            }
            Failed { is_unreadable }
        })
    }

    fn is_unreadable(error: &Failed) -> bool {
        error.is_unreadable
    }
}

impl<S: Source> Source for Paced<'_, '_, S> {
    type Error = PacedError<S::Error>;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), Self::Error> {
        let piece = usize::try_from(self.pace.piece()).expect("at most a MiB");
        let mut at = offset;
        for part in into.chunks_mut(piece) {
            let len = part.len() as u64;
            if self.wait(len).is_break() {
                return Err(PacedError::Stopped);
            }
            let read = self.source.read_at(at, part);
            if (self.progress)(len).is_break() {
                return Err(PacedError::Stopped);
            }
            read.map_err(PacedError::Source)?;
            at += len;
        }
        Ok(())
    }

    fn is_unreadable(error: &Self::Error) -> bool {
        matches!(error, PacedError::Source(error) if S::is_unreadable(error))
    }

    fn pause(&mut self, time: Duration) {
        self.source.pause(time);
    }
}
