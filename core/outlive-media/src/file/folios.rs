//! Chooses the size in which the kernel caches a new region.
//!
//! The kernel caches what was first written in one call as one unit of memory, a *folio*. For each
//! small write and its flush, ext4 visits every block of the folio several times. So large folios
//! slow commits down, while single pages slow snapshots down (`docs/internals/decisions.md`).

use std::io;

/// The smallest size at which a large flush has its full speed.
const FOLIO_BYTES: u64 = 64 << 10;

/// Calls `write` for each aligned folio of the bytes, which belong at offset `at`.
pub(super) fn write(
    mut bytes: &[u8],
    mut at: u64,
    mut write: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    while !bytes.is_empty() {
        let room = usize::try_from(FOLIO_BYTES - at % FOLIO_BYTES).expect("a folio at most");
        let (folio, rest) = bytes.split_at(room.min(bytes.len()));
        write(folio, at)?;
        (bytes, at) = (rest, at + folio.len() as u64);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_write_crosses_the_end_of_a_folio() {
        let mut writes = Vec::new();
        let written = write(&vec![0; 70_000], 65_000, |bytes, at| {
            writes.push((at, bytes.len()));
            Ok(())
        });
        written.unwrap();
        assert_eq!(writes, [(65_000, 536), (65_536, 65_536), (131_072, 3928)]);
    }
}
