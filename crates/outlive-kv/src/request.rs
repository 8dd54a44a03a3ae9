//! Splits a stream of bytes into requests.
//!
//! A request is a flat array of bulk strings within the limits below. Arrays cannot nest, and a
//! length does not reserve memory before the bytes arrive. Everything else is refused with Redis's
//! own error texts.
//!
//! The framer remembers how far it has checked the input, so a request that arrives in many small
//! parts costs no more than one that arrives whole. It converts inline commands to the same form.
//! Its output is the request's own bytes, which the pair journals unchanged.

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};

use crate::error::CommandError;
use crate::number::integer;
use crate::reply::{ITEM_BYTES, length as write_length, write_bulk};

/// Most words in one request, the traditional limit of Redis.
pub const MAX_WORDS: i64 = 1 << 20;
/// Longest request in bytes. A pair may have a lower limit.
pub const MAX_REQUEST_BYTES: usize = 16 << 20;
/// Longest line in bytes: an inline command or a length. As in Redis.
const MAX_LINE_BYTES: usize = 64 << 10;
/// Initial capacity, enough for the words of most requests.
const USUAL_WORDS: usize = 8;

/// The bytes are not a valid request. Unless it is only too large, the server sends this error and
/// closes the connection.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ProtocolError {
    /// An inline command is too long.
    #[error("ERR Protocol error: too big inline request")]
    InlineTooBig,
    /// An inline command has unbalanced quotes.
    #[error("ERR Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The length after `*` is not a number, or is too large.
    #[error("ERR Protocol error: invalid multibulk length")]
    ArrayLength,
    /// The line after `*` is too long.
    #[error("ERR Protocol error: too big mbulk count string")]
    ArrayLengthTooBig,
    /// An array contains something other than bulk strings.
    #[error("ERR Protocol error: expected '$', got '{0}'")]
    NotABulk(char),
    /// The length after `$` is not a number, or is too large.
    #[error("ERR Protocol error: invalid bulk length")]
    BulkLength,
    /// The line after `$` is too long.
    #[error("ERR Protocol error: too big bulk count string")]
    BulkLengthTooBig,
    /// A bulk string does not end where its length says.
    #[error("ERR Protocol error: bulk string does not end where it should")]
    BulkEnd,
    /// The whole request is too long.
    #[error("ERR Protocol error: request exceeds {MAX_REQUEST_BYTES} bytes")]
    TooBig,
}

/// Extracts requests from a connection's input.
#[derive(Debug, Default)]
pub struct Framer {
    /// Number of bytes in the buffer that are already checked.
    checked: usize,
    /// Number of words that the current array still lacks.
    words_left: Option<i64>,
}

impl Framer {
    /// Removes the next request from the buffer if it is complete: a RESP array of bulk strings.
    ///
    /// # Errors
    /// [`ProtocolError`]. After an error the rest of the stream cannot be parsed.
    pub fn next(&mut self, buffer: &mut BytesMut) -> Result<Option<Bytes>, ProtocolError> {
        loop {
            if self.words_left.is_none() {
                match buffer.first() {
                    None => return Ok(None),
                    Some(b'*') => {}
                    Some(_) => match take_inline(buffer)? {
                        Some(words) if words.is_empty() => continue,
                        words => return Ok(words.map(|words| encode(&words))),
                    },
                }
                let limits = (ProtocolError::ArrayLength, ProtocolError::ArrayLengthTooBig);
                let Some((count, end)) = length(buffer, 0, limits)? else {
                    return Ok(None);
                };
                if count > MAX_WORDS {
                    return Err(ProtocolError::ArrayLength);
                }
                if count <= 0 {
                    buffer.advance(end);
                    continue;
                }
                (self.words_left, self.checked) = (Some(count), end);
            }
            if !self.check_words(buffer)? {
                return Ok(None);
            }
            let whole = buffer.split_to(self.checked).freeze();
            *self = Self::default();
            return Ok(Some(whole));
        }
    }

    /// Whether all words of the array have arrived.
    fn check_words(&mut self, buffer: &[u8]) -> Result<bool, ProtocolError> {
        while self.words_left > Some(0) {
            let Some(word) = word(buffer, self.checked)? else {
                return Ok(false);
            };
            self.checked = word.end + 2;
            self.words_left = self.words_left.map(|left| left - 1);
        }
        Ok(true)
    }
}

/// Splits a request into its words.
///
/// # Errors
/// [`CommandError::NotACommand`] if the bytes are not one flat array of bulk strings.
pub fn words(request: &[u8]) -> Result<Vec<&[u8]>, CommandError> {
    let mut words = Vec::with_capacity(USUAL_WORDS);
    match first_words(request, &mut words) {
        Some(end) if end == request.len() => Ok(words),
        _ => Err(CommandError::NotACommand),
    }
}

/// Replaces `words` by those of the first request in `bytes`, and returns its length. `None` unless
/// that is a complete, flat array of bulk strings.
pub(crate) fn first_words<'a>(bytes: &'a [u8], words: &mut Vec<&'a [u8]>) -> Option<usize> {
    let limits = (ProtocolError::ArrayLength, ProtocolError::ArrayLengthTooBig);
    let (count, mut at) = bytes
        .starts_with(b"*")
        .then(|| length(bytes, 0, limits))?
        .ok()??;
    words.clear();
    for _ in 0..count {
        let word = word(bytes, at).ok()??;
        at = word.end + 2;
        words.push(&bytes[word]);
    }
    (count > 0).then_some(at)
}

/// The content range of the bulk string that begins at `at`; `None` if it is incomplete.
#[inline]
fn word(buffer: &[u8], at: usize) -> Result<Option<Range<usize>>, ProtocolError> {
    match buffer.get(at) {
        None => return Ok(None),
        Some(b'$') => {}
        Some(&other) => return Err(ProtocolError::NotABulk(char::from(other))),
    }
    let limits = (ProtocolError::BulkLength, ProtocolError::BulkLengthTooBig);
    let Some((len, start)) = length(buffer, at, limits)? else {
        return Ok(None);
    };
    let len = usize::try_from(len).map_err(|_| ProtocolError::BulkLength)?;
    if len > MAX_REQUEST_BYTES {
        return Err(ProtocolError::BulkLength);
    }
    let end = start + len;
    if end + 2 > MAX_REQUEST_BYTES {
        return Err(ProtocolError::TooBig);
    }
    match buffer.get(end..end + 2) {
        None => Ok(None),
        Some(b"\r\n") => Ok(Some(start..end)),
        Some(_) => Err(ProtocolError::BulkEnd),
    }
}

/// Encodes words as a request.
pub fn encode<T: AsRef<[u8]>>(words: &[T]) -> Bytes {
    prefixed(words, 0, &[]).into()
}

/// A request of the words in `head`, followed by `count` words that are encoded already.
pub(crate) fn prefixed<T: AsRef<[u8]>>(head: &[T], count: usize, encoded: &[u8]) -> Vec<u8> {
    let (words, head) = (head.len() + count, head.iter().map(T::as_ref));
    let mut out = Vec::with_capacity(encoded.len() + encoded_bytes(head.clone()) + 2 * ITEM_BYTES);
    write_length(&mut out, b'*', words);
    head.for_each(|word| write_bulk(&mut out, word.len(), [word]));
    out.extend_from_slice(encoded);
    out
}

/// The number of words in a request that this process has encoded or checked, and where they begin.
pub(crate) fn length_of_head(request: &[u8]) -> (usize, usize) {
    let limits = (ProtocolError::ArrayLength, ProtocolError::ArrayLengthTooBig);
    let (words, end) = length(request, 0, limits).ok().flatten().expect("a request");
    (usize::try_from(words).unwrap_or(0), end)
}

/// The bytes that these words take in a request.
pub(crate) fn encoded_bytes<'a>(words: impl Iterator<Item = &'a [u8]>) -> usize {
    words
        .map(|word| word.len() + word.len().max(1).ilog10() as usize + "$0\r\n\r\n".len())
        .sum()
}

/// The number after the type byte at `at`, and the end of its line; `None` if the line is
/// incomplete.
#[inline]
pub(crate) fn length(
    buffer: &[u8],
    at: usize,
    errors: (ProtocolError, ProtocolError),
) -> Result<Option<(i64, usize)>, ProtocolError> {
    // Nearly all lengths have one or two digits, and each request has several.
    match buffer[at + 1..] {
        [ones @ b'0'..=b'9', b'\r', b'\n', ..] => Ok(Some((i64::from(ones - b'0'), at + 4))),
        [tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Ok(Some((i64::from((tens - b'0') * 10 + (ones - b'0')), at + 5)))
        }
        _ => any_length(buffer, at, errors),
    }
}

/// The rest of [`length`], kept apart so that the usual cases need no call.
#[inline(never)]
fn any_length(
    buffer: &[u8],
    at: usize,
    (invalid, too_big): (ProtocolError, ProtocolError),
) -> Result<Option<(i64, usize)>, ProtocolError> {
    let line = &buffer[at + 1..];
    let Some(len) = line.iter().take(MAX_LINE_BYTES).position(|&byte| byte == b'\r') else {
        return if line.len() >= MAX_LINE_BYTES {
            Err(too_big)
        } else {
            Ok(None)
        };
    };
    match line.get(len + 1) {
        None => Ok(None),
        Some(b'\n') => {
            let number = integer(&line[..len]).map_err(|_| invalid)?;
            Ok(Some((number, at + 1 + len + 2)))
        }
        Some(_) => Err(invalid),
    }
}

/// Removes a line from the buffer and splits it into words as a shell does.
fn take_inline(buffer: &mut BytesMut) -> Result<Option<Vec<Vec<u8>>>, ProtocolError> {
    let Some(len) = buffer.iter().take(MAX_LINE_BYTES).position(|&byte| byte == b'\n') else {
        return if buffer.len() >= MAX_LINE_BYTES {
            Err(ProtocolError::InlineTooBig)
        } else {
            Ok(None)
        };
    };
    let line = buffer.split_to(len + 1);
    split_words(line[..len].strip_suffix(b"\r").unwrap_or(&line[..len])).map(Some)
}

fn split_words(mut line: &[u8]) -> Result<Vec<Vec<u8>>, ProtocolError> {
    let mut words = Vec::new();
    loop {
        line = line.trim_ascii_start();
        if line.is_empty() {
            return Ok(words);
        }
        let (word, rest) = first_word(line)?;
        words.push(word);
        line = rest;
    }
}

fn first_word(mut line: &[u8]) -> Result<(Vec<u8>, &[u8]), ProtocolError> {
    let mut word = Vec::new();
    let mut quote = None;
    loop {
        line = match (quote, line) {
            (Some(_), []) => return Err(ProtocolError::UnbalancedQuotes),
            (None, []) => return Ok((word, line)),
            (None, [byte, rest @ ..]) if byte.is_ascii_whitespace() => return Ok((word, rest)),
            (None, [byte @ (b'"' | b'\''), rest @ ..]) => {
                quote = Some(*byte);
                rest
            }
            (Some(quoted), [byte, rest @ ..]) if quoted == *byte => {
                // A closing quote must end the word.
                if rest.first().is_some_and(|next| !next.is_ascii_whitespace()) {
                    return Err(ProtocolError::UnbalancedQuotes);
                }
                quote = None;
                rest
            }
            (Some(b'"'), [b'\\', b'x', high, low, rest @ ..])
                if hex(*high).is_some() && hex(*low).is_some() =>
            {
                word.push(hex(*high).unwrap_or(0) << 4 | hex(*low).unwrap_or(0));
                rest
            }
            (Some(b'"'), [b'\\', escaped, rest @ ..]) => {
                word.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                });
                rest
            }
            (Some(b'\''), [b'\\', b'\'', rest @ ..]) => {
                word.push(b'\'');
                rest
            }
            (_, [byte, rest @ ..]) => {
                word.push(*byte);
                rest
            }
        };
    }
}

fn hex(digit: u8) -> Option<u8> {
    char::from(digit)
        .to_digit(16)
        .and_then(|value| u8::try_from(value).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn feed(input: &[u8]) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
        feed_in_steps(input, input.len().max(1))
    }

    fn feed_in_steps(input: &[u8], step: usize) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
        let (mut framer, mut buffer, mut requests) = (Framer::default(), BytesMut::new(), vec![]);
        for chunk in input.chunks(step) {
            buffer.extend_from_slice(chunk);
            loop {
                match framer.next(&mut buffer) {
                    Ok(Some(request)) => {
                        let words = words(&request).expect("the framer hands on requests only");
                        requests.push(words.into_iter().map(<[u8]>::to_vec).collect());
                    }
                    Ok(None) => break,
                    Err(error) => return (requests, Some(error)),
                }
            }
        }
        (requests, None)
    }

    #[test]
    fn arrays_and_inline_commands_mix() {
        let (requests, error) = feed(b"*2\r\n$3\r\nGET\r\n$2\r\n\r\n\r\nPING\r\n\r\n*0\r\n*-1\r\nset k \"a \\x41\\n\" 'b\\''\n*1\r\n$0\r\n\r\n");
        let expected: Vec<Vec<&[u8]>> = vec![
            vec![b"GET", b"\r\n"],
            vec![b"PING"],
            vec![b"set", b"k", b"a A\n", b"b'"],
            vec![b""],
        ];
        assert_eq!(requests, expected);
        assert_eq!(error, None);
    }

    #[test]
    fn hostile_input_is_refused_in_redis_words() {
        let cases: [(&[u8], ProtocolError); 12] = [
            (b"*x\r\n", ProtocolError::ArrayLength),
            (b"*1048577\r\n", ProtocolError::ArrayLength),
            (b"*99999999999999999999\r\n", ProtocolError::ArrayLength),
            (b"*1\rx", ProtocolError::ArrayLength),
            (b"*1\r\n*1\r\n", ProtocolError::NotABulk('*')),
            (b"*1\r\n:1\r\n", ProtocolError::NotABulk(':')),
            (b"*1\r\n$-1\r\n", ProtocolError::BulkLength),
            (b"*1\r\n$16777217\r\n", ProtocolError::BulkLength),
            (b"*2\r\n$16777216\r\n", ProtocolError::TooBig),
            (b"*1\r\n$1\r\nabc", ProtocolError::BulkEnd),
            (b"a \"b\r\n", ProtocolError::UnbalancedQuotes),
            (b"a \"b\"c\r\n", ProtocolError::UnbalancedQuotes),
        ];
        for (input, error) in cases {
            assert_eq!(feed(input), (vec![], Some(error)), "{}", input.escape_ascii());
        }
        assert_eq!(feed(&[b'a'; MAX_LINE_BYTES]).1, Some(ProtocolError::InlineTooBig));
        assert_eq!(
            feed(&[b"*".as_slice(), &[b'1'; MAX_LINE_BYTES]].concat()).1,
            Some(ProtocolError::ArrayLengthTooBig)
        );
    }

    #[test]
    fn a_huge_length_reserves_nothing() {
        let mut buffer = BytesMut::from(&b"*1000000\r\n$16000000\r\nabc"[..]);
        assert_eq!(Framer::default().next(&mut buffer), Ok(None));
        assert!(buffer.capacity() < 1000);
    }

    #[test]
    fn nested_arrays_are_no_request() {
        let nested = "*1\r\n".repeat(1_000_000);
        assert_eq!(words(nested.as_bytes()), Err(CommandError::NotACommand));
        let hidden = format!("*2\r\n$1\r\na\r\n{nested}");
        assert_eq!(words(hidden.as_bytes()), Err(CommandError::NotACommand));
        assert_eq!(words(b"*2\r\n$1\r\na\r\n*0\r\n"), Err(CommandError::NotACommand));
        assert_eq!(words(b"*1\r\n$1\r\na\r\nx"), Err(CommandError::NotACommand));
        assert_eq!(words(b""), Err(CommandError::NotACommand));
    }

    proptest! {
        #[test]
        fn fragmented_input_reads_the_same_as_whole_input(
            input in proptest::collection::vec(prop_oneof![
                4 => Just(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".to_vec()),
                1 => Just(b"PING\r\n".to_vec()),
                1 => proptest::collection::vec(proptest::sample::select(b"*$:\r\n01a\"".to_vec()), 0..12),
                1 => proptest::collection::vec(any::<u8>(), 0..40),
            ], 0..8),
            step in 1_usize..9,
        ) {
            let input = input.concat();
            prop_assert_eq!(feed(&input), feed_in_steps(&input, step));
        }

        #[test]
        fn what_is_encoded_reads_back(words_in in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..20), 1..6)) {
            let (requests, error) = feed(&encode(&words_in));
            prop_assert_eq!(error, None);
            prop_assert_eq!(requests, vec![words_in]);
        }
    }

    #[test]
    fn short_lengths_are_as_strict_as_long_ones() {
        let padded = (0..120).flat_map(|n| [format!("{n}"), format!("0{n}"), format!("{n}:")]);
        for text in padded {
            let line = format!("${text}\r\n");
            let limits = (ProtocolError::BulkLength, ProtocolError::BulkLengthTooBig);
            let expected = integer(text.as_bytes()).map(|number| Some((number, line.len())));
            assert_eq!(length(line.as_bytes(), 0, limits).ok(), expected.ok(), "{text}");
        }
    }
}
