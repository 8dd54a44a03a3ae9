//! A copy of a region's bytes in which some lines are unreadable.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use outlive_layout::Source;

/// Smallest unit that the device loses.
pub(crate) const LINE: usize = 64;

#[derive(Clone, Default)]
pub(crate) struct Damaged {
    pub(crate) bytes: Vec<u8>,
    /// Lines that are unreadable until they are written whole.
    pub(crate) unreadable: BTreeSet<usize>,
    /// Whether the failure is transient: after a pause the device can read everything.
    pub(crate) is_transient: bool,
    /// Number of refused reads.
    pub(crate) refusals: usize,
}

/// A read error of the device.
#[derive(Debug)]
pub(crate) struct Unreadable;

impl Damaged {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self {
            bytes: bytes.to_vec(),
            unreadable: BTreeSet::new(),
            is_transient: false,
            refusals: 0,
        }
    }

    pub(crate) fn poison(&mut self, from: usize, len: usize) {
        self.unreadable.extend(from / LINE..(from + len).div_ceil(LINE));
    }

    /// Returns false if the device refuses the write: it cannot write a part of an unreadable line.
    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) -> bool {
        let at = usize::try_from(offset).expect("small");
        let whole = at.div_ceil(LINE)..(at + bytes.len()) / LINE;
        self.unreadable.retain(|line| !whole.contains(line));
        let touched = at / LINE..(at + bytes.len()).div_ceil(LINE);
        if self.unreadable.range(touched).next().is_some() {
            return false;
        }
        self.bytes[at..at + bytes.len()].copy_from_slice(bytes);
        true
    }
}

impl Source for Damaged {
    type Error = Unreadable;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), Unreadable> {
        let at = usize::try_from(offset).expect("small");
        let lines = at / LINE..(at + into.len()).div_ceil(LINE);
        if self.unreadable.range(lines).next().is_some() {
            self.refusals += 1;
            return Err(Unreadable);
        }
        into.copy_from_slice(&self.bytes[at..at + into.len()]);
        Ok(())
    }

    fn is_unreadable(Unreadable: &Unreadable) -> bool {
        true
    }

    fn pause(&mut self, _: Duration) {
        if self.is_transient {
            self.unreadable.clear();
        }
    }
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("uncorrectable memory error")
    }
}

impl std::error::Error for Unreadable {}
