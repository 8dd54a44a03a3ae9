//! Finds the changed words of a heap's page.

/// The unit of a comparison.
pub const WORD_BYTES: usize = 8;
/// Most of a changed page is unchanged. `memcmp` skips it in strides of this size.
const STRIDE_BYTES: usize = 256;

/// A word at any alignment.
pub type Word = [u8; WORD_BYTES];

/// Calls `visit` for each run of words in which `new` differs from `old`, with the index of its
/// first word.
///
/// # Panics
/// If `old` is shorter than `new`.
pub fn each_changed_run(old: &[Word], new: &[Word], visit: &mut dyn FnMut(usize, &[Word])) {
    let mut at = 0;
    while at < new.len() {
        let end = new.len().min(at + STRIDE_BYTES / WORD_BYTES);
        if old[at..end].as_flattened() == new[at..end].as_flattened() {
            at = end;
        }
        while at < end {
            let pairs = old[at..].iter().zip(&new[at..]);
            let words = pairs.take_while(|(old, new)| old != new).count();
            if words > 0 {
                visit(at, &new[at..at + words]);
            }
            at += words + 1;
        }
    }
}
