//! A byte stream that arrives in pieces, whose lengths the input gives.

/// Number of bytes at the input's beginning that say how the rest is split.
pub(super) const SPLIT_BYTES: usize = 4;

/// The pieces of the bytes after the first [`SPLIT_BYTES`]. Those first bytes give the pieces'
/// lengths in turn, again and again. A zero byte gives a long piece.
pub(super) fn pieces(input: &[u8]) -> Vec<&[u8]> {
    let (lengths, mut rest) = input.split_at(input.len().min(SPLIT_BYTES));
    let mut pieces = Vec::new();
    for length in lengths.iter().cycle() {
        if rest.is_empty() {
            break;
        }
        let length = match length {
            0 => rest.len(),
            some => usize::from(*some).min(rest.len()),
        };
        let (piece, more) = rest.split_at(length);
        pieces.push(piece);
        rest = more;
    }
    pieces
}

/// An input whose bytes arrive in pieces of these lengths.
pub(super) fn split(lengths: [u8; SPLIT_BYTES], bytes: &[u8]) -> Vec<u8> {
    [&lengths, bytes].concat()
}
