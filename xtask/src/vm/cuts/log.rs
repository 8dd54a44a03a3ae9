//! Reads the log of `lab/vm/power.c`, and reconstructs the memory after each power cut. The
//! log's format is described at the top of that file.

use std::io::{self, ErrorKind, Read};

const CUT: u64 = u64::MAX;

/// The content of persistent memory at the current position in the log.
#[derive(Debug)]
pub(super) struct Memory<R> {
    log: R,
    /// Without the cache lines that were written back by chance.
    persistent: Vec<u8>,
}

/// One power cut.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cut {
    /// Length of the file of acknowledgements at the time of the cut.
    pub(super) acknowledged: u64,
    /// Words that the caches had written back by chance: offset and 8 bytes each.
    survivors: Vec<(usize, [u8; 8])>,
}

impl<R: Read> Memory<R> {
    /// Memory of this size, which is all zero at the beginning of the log.
    pub(super) fn new(size: usize, log: R) -> Self {
        Self {
            log,
            persistent: vec![0; size],
        }
    }

    /// Advances to the next power cut. Returns `None` at the end of the log.
    pub(super) fn next_cut(&mut self) -> io::Result<Option<Cut>> {
        loop {
            let Some(first) = self.word()? else {
                return Ok(None);
            };
            let second = self.word()?.ok_or(ErrorKind::UnexpectedEof)?;
            if first == CUT {
                let count = self.word()?.ok_or(ErrorKind::UnexpectedEof)?;
                let mut survivors = Vec::new();
                for _ in 0..count {
                    let at = self.word()?.ok_or(ErrorKind::UnexpectedEof)?;
                    let mut word = [0; 8];
                    self.log.read_exact(&mut word)?;
                    survivors.push((index(at)?, word));
                }
                return Ok(Some(Cut {
                    acknowledged: second,
                    survivors,
                }));
            }
            let (at, length) = (index(first)?, index(second)?);
            let mut bytes = vec![0; length.next_multiple_of(8)];
            self.log.read_exact(&mut bytes)?;
            let range = self.persistent.get_mut(at..at + length);
            range
                .ok_or(ErrorKind::InvalidData)?
                .copy_from_slice(&bytes[..length]);
        }
    }

    /// The memory's content after `cut`, which must be the last one that was returned.
    pub(super) fn after(&self, cut: &Cut) -> Vec<u8> {
        let mut left = self.persistent.clone();
        for (at, word) in &cut.survivors {
            left[*at..at + 8].copy_from_slice(word);
        }
        left
    }

    fn word(&mut self) -> io::Result<Option<u64>> {
        let mut word = [0; 8];
        match self.log.read_exact(&mut word) {
            Ok(()) => Ok(Some(u64::from_le_bytes(word))),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn index(word: u64) -> io::Result<usize> {
    usize::try_from(word).map_err(|_| ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survivors_belong_to_their_cut_alone() {
        let mut log = Vec::new();
        for word in [8, 3, 0x00aa_bbcc, CUT, 5, 1, 16, 7, 16, 8, 9, CUT, 6, 0] {
            log.extend(u64::to_le_bytes(word));
        }
        let mut memory = Memory::new(24, log.as_slice());
        let first = memory.next_cut().unwrap().unwrap();
        assert_eq!(first.acknowledged, 5);
        let left = memory.after(&first);
        assert_eq!((&left[8..12], left[16]), (&[0xcc, 0xbb, 0xaa, 0][..], 7));
        let second = memory.next_cut().unwrap().unwrap();
        assert_eq!((second.acknowledged, memory.after(&second)[16]), (6, 9));
        assert_eq!(memory.next_cut().unwrap(), None);
    }
}
