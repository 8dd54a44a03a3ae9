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
        if let Some(data) = self.existing_root(name, bytes, fingerprint)? {
            return Ok((data, false));
        }
        let record = Record {
            next: self.read(FIRST_ROOT)?,
            bytes,
            fingerprint,
            name: padded(name)?,
        };
        Ok((self.create_root(record)?, true))
    }

    /// The offset of a root's data, if there is such a root. Fails if that has another type.
    pub(crate) fn existing_root(
        &mut self,
        name: &str,
        bytes: usize,
        fingerprint: u64,
    ) -> Result<Option<usize>> {
        let wanted = padded(name)?;
        let Some((data, found)) = self.find_root(|_, record| record.name == wanted)? else {
            return Ok(None);
        };
        let difference = if found.bytes != bytes {
            format!("{} bytes, not {bytes}", found.bytes)
        } else if fingerprint != 0 && ![0, fingerprint].contains(&found.fingerprint) {
            "another type or shape".to_owned()
        } else {
            return Ok(Some(data));
        };
        Err(Error::invalid(format!(
            "root {name:?} has {difference}: ask for it as it was created, use another name, or migrate"
        )))
    }

    /// Takes the root with these `data` out of the list. Returns its block, for the caller to free.
    pub(crate) fn unlink_root(&mut self, data: usize) -> Result<usize> {
        let block = data - RECORD_BYTES;
        let referrer = self.find_root(|_, record| record.next == block)?;
        let next = self.read(block)?;
        self.write(referrer.map_or(FIRST_ROOT, |(data, _)| data - RECORD_BYTES), next)?;
        Ok(block)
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

fn padded(name: &str) -> Result<[u8; NAME_BYTES]> {
    if name.len() > NAME_BYTES || name.contains('\0') {
        return Err(Error::invalid(format!(
            "a root's name has at most {NAME_BYTES} bytes, and no NUL"
        )));
    }
    let mut padded = [0; NAME_BYTES];
    padded[..name.len()].copy_from_slice(name.as_bytes());
    Ok(padded)
}
