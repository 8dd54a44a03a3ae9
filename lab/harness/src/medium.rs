//! Finds bytes on a unit's medium, in order to damage them.

const BLOCK_BYTES: usize = 4096;

/// The offset at which `mark` first occurs in `medium`. It must not begin with a zero: most of a
/// medium is zeroes, and skipping them saves seconds in a build without optimisation.
#[must_use]
pub fn find_mark(medium: &[u8], mark: &[u8]) -> Option<u64> {
    let blocks = (0..).step_by(BLOCK_BYTES).zip(medium.chunks(BLOCK_BYTES));
    let mut used = blocks.filter(|(_, block)| **block != [0; BLOCK_BYTES]);
    let at = used
        .find_map(|(start, block)| (start..start + block.len()).find(|at| medium[*at..].starts_with(mark)));
    at.map(|at| at as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_found_across_the_border_of_a_block() {
        let mut medium = vec![0; 3 * BLOCK_BYTES];
        assert_eq!(find_mark(&medium, b"mark"), None);
        medium[8190..8194].copy_from_slice(b"mark");
        assert_eq!(find_mark(&medium, b"mark"), Some(8190));
    }
}
