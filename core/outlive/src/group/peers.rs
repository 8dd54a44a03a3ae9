//! Lets every rank of a job learn the outcome of every other one, so that all go on or all fail.

use std::io;

use outlive_layout::codec::{DecodeError, Decoder, Encoder};

use crate::{Error, Result};

/// All votes have this length, because a plain all-gather needs that.
const VOTE_BYTES: usize = 512;
/// What the other fields leave for a vote's text. A longer reason is cut off.
const TEXT_BYTES: usize = VOTE_BYTES - 36;
const MAGIC: [u8; 8] = *b"OutlvVT1";
/// The exit code of [`Error::Unreachable`].
const UNREACHABLE: u8 = 10;

type AllGather = dyn FnMut(&[u8], &mut [u8]) -> io::Result<()> + Send;

/// The processes of a job, and the program's own way to reach them.
pub struct Peers {
    pub(super) rank: u32,
    pub(super) ranks: u32,
    all_gather: Box<AllGather>,
}

/// What a rank tells the others after a success. Fields that a call does not use are zero.
#[derive(Clone, Copy, Default)]
pub(super) struct Report {
    /// The generation of the rank's coordinator.
    pub(super) generation: u64,
    /// The number of the region in which it has saved a shard.
    pub(super) outgrown: u32,
    /// That shard's sequence.
    pub(super) sequence: u64,
    /// That shard has only the changes to the rank's last whole one.
    pub(super) keeps_base: bool,
}

struct Vote {
    rank: u32,
    /// 0, or the exit code of the rank's failure.
    code: u8,
    report: Report,
    /// What the rank is doing, or why it has failed.
    text: String,
}

impl Peers {
    /// This process is `rank` of so many `ranks`. `all_gather` works like `MPI_Allgather`: it
    /// sends its first argument to all ranks, and fills the second with theirs, in their order.
    /// It runs on the thread of a collective call, and decides how long a silent rank is awaited.
    pub fn new(
        rank: u32,
        ranks: u32,
        all_gather: impl FnMut(&[u8], &mut [u8]) -> io::Result<()> + Send + 'static,
    ) -> Self {
        Self {
            rank,
            ranks,
            all_gather: Box::new(all_gather),
        }
    }

    /// The rank of this process.
    pub fn rank(&self) -> u32 {
        self.rank
    }

    /// The reports of all ranks, if each has succeeded in the same `call`. That text continues the
    /// words "rank N".
    pub(super) fn agree(&mut self, call: &str, outcome: Result<Report>) -> Result<Vec<Report>> {
        let report = outcome.inspect_err(|error| self.refuse(error.exit_code(), &error.to_string()))?;
        let votes = self.gather(0, report, call)?;
        if let Some(failed) = votes.iter().find(|vote| vote.code != 0) {
            return Err(Error::Rank {
                rank: failed.rank,
                code: failed.code,
                reason: failed.text.clone(),
            });
        }
        if let Some(other) = votes.iter().find(|vote| vote.text != votes[0].text) {
            let reason = format!(
                "rank 0 {}, and rank {} {}: all ranks must make the same calls",
                votes[0].text, other.rank, other.text
            );
            return Err(Error::Invalid { reason });
        }
        Ok(votes.into_iter().map(|vote| vote.report).collect())
    }

    /// Takes the place of a join that this rank cannot make, so that the others fail with
    /// [`Error::Rank`] and this exit code instead of waiting.
    pub fn refuse(&mut self, code: u8, reason: &str) {
        // The caller's own error says more than a failure to send it.
        drop(self.gather(code.max(1), Report::default(), reason));
    }

    fn gather(&mut self, code: u8, report: Report, text: &str) -> Result<Vec<Vote>> {
        let own = Vote {
            rank: self.rank,
            code,
            report,
            text: text[..text.floor_char_boundary(TEXT_BYTES)].to_owned(),
        };
        let mut all = vec![0; VOTE_BYTES * self.ranks as usize];
        (self.all_gather)(&own.encode(), &mut all).map_err(|error| Error::Rank {
            rank: self.rank,
            code: UNREACHABLE,
            reason: format!("it cannot reach the other ranks ({error}): start the job again"),
        })?;
        let of_rank = |(rank, bytes): (u32, &[u8])| {
            let vote = Vote::decode(bytes).ok().filter(|vote| vote.rank == rank);
            vote.ok_or_else(|| Error::Invalid {
                reason: format!(
                    "the all-gather has not put the bytes of rank {rank} in their place: check it, and the \
                     numbers of the ranks"
                ),
            })
        };
        (0..).zip(all.chunks(VOTE_BYTES)).map(of_rank).collect()
    }
}

impl Vote {
    fn encode(&self) -> Vec<u8> {
        let mut to = Encoder::new();
        to.bytes(&MAGIC).u32(self.rank).u8(self.code);
        to.u64(self.report.generation).u32(self.report.outgrown);
        to.u64(self.report.sequence).u8(self.report.keeps_base.into());
        to.text(&self.text);
        let mut bytes = to.finish();
        bytes.resize(VOTE_BYTES, 0);
        bytes
    }

    fn decode(bytes: &[u8]) -> std::result::Result<Self, DecodeError> {
        let mut from = Decoder::new(bytes);
        if from.array("the magic")? != MAGIC {
            return Err(DecodeError::Invalid("the magic"));
        }
        Ok(Self {
            rank: from.u32("the rank")?,
            code: from.u8("the code")?,
            report: Report {
                generation: from.u64("the generation")?,
                outgrown: from.u32("the region")?,
                sequence: from.u64("the sequence")?,
                keeps_base: from.u8("the base")? != 0,
            },
            text: from.text(TEXT_BYTES, "the text")?,
        })
    }
}
