//! Named blocks, by which a successor finds its data.
//!
//! A root's block begins with a [`Record`]. Its data follows.

use std::ops::Range;

use zerocopy::{FromBytes, Immutable, IntoBytes, transmute};

use crate::arena::{Arena, FIRST_ROOT, expect};
use crate::format::WORD_BYTES;
use crate::{Error, Result};

/// A cache line, which suits every vector instruction.
pub(crate) const ROOT_ALIGNMENT: usize = 64;
const RECORD_BYTES: usize = 128;
const NAME_BYTES: usize = 104;

type Words = [usize; RECORD_BYTES / WORD_BYTES];

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Record {
    next: usize,
    bytes: usize,
    /// Identifies the data's type; 0 if its creator did not.
    fingerprint: u64,
    /// Padded with zeroes.
    name: [u8; NAME_BYTES],
}

impl Arena<'_> {
    /// The offset of a root's data, and whether this call has created it, filled with zeroes.
    pub(crate) fn root(&mut self, name: &str, bytes: usize, fingerprint: u64) -> Result<(usize, bool)> {
        if name.len() > NAME_BYTES || name.contains('\0') {
            return Err(Error::invalid(format!(
                "a root's name has at most {NAME_BYTES} bytes, and no NUL"
            )));
        }
        let mut wanted = Record {
            next: self.read(FIRST_ROOT)?,
            bytes,
            fingerprint,
            name: [0; NAME_BYTES],
        };
        wanted.name[..name.len()].copy_from_slice(name.as_bytes());
        let Some((data, found)) = self.find_root(|_, record| record.name == wanted.name)? else {
            return Ok((self.create_root(wanted)?, true));
        };
        let difference = if found.bytes != bytes {
            format!("{} bytes, not {bytes}", found.bytes)
        } else if fingerprint != 0 && ![0, fingerprint].contains(&found.fingerprint) {
            "another type or shape".to_owned()
        } else {
            return Ok((data, false));
        };
        Err(Error::invalid(format!(
            "root {name:?} has {difference}: ask for it as it was created, or use another name"
        )))
    }

    /// The name of the root that contains `offset`, and the offset within its data.
    pub(crate) fn root_at(&mut self, offset: usize) -> Option<(String, usize)> {
        let (data, record) = self.find_root(|data, _| data.contains(&offset)).ok()??;
        Some((
            String::from_utf8_lossy(&record.name).replace('\0', ""),
            offset - data,
        ))
    }

    fn find_root(
        &mut self,
        matches: impl Fn(Range<usize>, &Record) -> bool,
    ) -> Result<Option<(usize, Record)>> {
        let mut offset = self.read(FIRST_ROOT)?;
        for _ in 0..self.most_blocks() {
            if offset == 0 {
                return Ok(None);
            }
            let mut words = Words::default();
            for (index, word) in words.iter_mut().enumerate() {
                *word = self.read(offset + index * WORD_BYTES)?;
            }
            let (record, data): (Record, _) = (transmute!(words), offset + RECORD_BYTES);
            expect(
                data.is_multiple_of(ROOT_ALIGNMENT) && record.bytes <= self.0.top - data,
                offset,
            )?;
            if matches(data..data + record.bytes, &record) {
                return Ok(Some((data, record)));
            }
            offset = record.next;
        }
        Err(Error::Overwritten { offset })
    }

    fn create_root(&mut self, record: Record) -> Result<usize> {
        let (old_top, bytes) = (self.0.top, record.bytes);
        let offset = self.allocate(bytes.saturating_add(RECORD_BYTES), ROOT_ALIGNMENT)?;
        let (words, data): (Words, _) = (transmute!(record), offset + RECORD_BYTES);
        // Pages above the old top are zero, and take no memory until they are used.
        let end = old_top.clamp(data, data + bytes);
        let values = words.into_iter().chain(std::iter::repeat(0));
        for (at, value) in (offset..end).step_by(WORD_BYTES).zip(values) {
            self.write(at, value)?;
        }
        self.write(FIRST_ROOT, offset)?;
        Ok(data)
    }
}
