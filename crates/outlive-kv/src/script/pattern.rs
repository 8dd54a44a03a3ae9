//! Matches Lua's patterns within a script's bounds.
//!
//! The matcher of Lua 5.1 cannot be interrupted, can take exponential time, and recurses without a
//! limit.

use std::ops::Range;

use mlua::Result;

use super::budget::MAX_DEPTH;
use super::native::{Native, fail};

/// Most captures of a pattern, as in Lua.
const MAX_CAPTURES: usize = 32;

#[derive(Clone, Copy)]
pub(super) enum Capture<'a> {
    /// Begins at this offset, and has not ended yet.
    Open(usize),
    /// The offset of `()`.
    Position(usize),
    Text(&'a [u8]),
}

/// A backtracking search in one text.
pub(super) struct Matcher<'a> {
    call: &'a Native<'a>,
    text: &'a [u8],
    /// Those of the last match.
    pub captures: Vec<Capture<'a>>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(call: &'a Native<'a>, text: &'a [u8]) -> Self {
        let captures = Vec::new();
        Self { call, text, captures }
    }

    /// Finds the first match that begins at `from` or later.
    pub(super) fn find(&mut self, pattern: &[u8], from: usize) -> Result<Option<Range<usize>>> {
        let (pattern, last) = pattern
            .strip_prefix(b"^")
            .map_or((pattern, self.text.len()), |rest| (rest, from));
        self.captures.clear();
        for start in from..=last {
            if let Some(end) = self.end(pattern, start, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// The end of a match that begins at `at`. Without one, the captures are unchanged.
    fn end(&mut self, mut pattern: &[u8], mut at: usize, depth: usize) -> Result<Option<usize>> {
        if depth > MAX_DEPTH {
            return fail("pattern too complex");
        }
        loop {
            self.call.spend(1)?;
            let ahead = &self.text[at..];
            let (len, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok(ahead.is_empty().then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), rest, at, depth),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), rest, at, depth),
                [b')', rest @ ..] => return self.close(rest, at, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(ahead, *open, *close)?, rest),
                [b'%', b'b', ..] => return fail("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    let (class, rest) = self.split_class(&pattern[2..])?;
                    let has = |byte: Option<&u8>| contains(class, byte.copied().unwrap_or(0));
                    let is_frontier = !has(self.text[..at].last()) && has(ahead.first());
                    (is_frontier.then_some(0), rest)
                }
                [b'%', b'f', ..] => return fail("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
                        Some(Capture::Text(text)) => {
                            self.call.spend(text.len())?;
                            (ahead.starts_with(text).then_some(text.len()), rest)
                        }
                        Some(Capture::Position(_)) => (None, rest),
                        _ => return fail("invalid capture index"),
                    }
                }
                _ => match self.split_class(pattern)? {
                    (class, [sign @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(class, *sign, rest, at, depth);
                    }
                    (class, rest) => (self.is_at(class, at)?.then_some(1), rest),
                },
            };
            let Some(len) = len else { return Ok(None) };
            (pattern, at) = (rest, at + len);
        }
    }

    fn repeat(
        &mut self,
        class: &[u8],
        sign: u8,
        rest: &[u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut next = at;
        while sign != b'-' && (sign != b'?' || next == at) && self.is_at(class, next)? {
            next += 1;
        }
        while sign != b'+' || next > at {
            match self.end(rest, next, depth + 1)? {
                None if sign == b'-' && self.is_at(class, next)? => next += 1,
                None if sign != b'-' && next > at => next -= 1,
                end => return Ok(end),
            }
        }
        Ok(None)
    }

    fn open(&mut self, capture: Capture<'a>, rest: &[u8], at: usize, depth: usize) -> Result<Option<usize>> {
        if self.captures.len() == MAX_CAPTURES {
            return fail("too many captures");
        }
        self.captures.push(capture);
        let end = self.end(rest, at, depth + 1)?;
        self.captures.pop_if(|_| end.is_none());
        Ok(end)
    }

    fn close(&mut self, rest: &[u8], at: usize, depth: usize) -> Result<Option<usize>> {
        for index in (0..self.captures.len()).rev() {
            if let Capture::Open(start) = self.captures[index] {
                self.captures[index] = Capture::Text(&self.text[start..at]);
                let end = self.end(rest, at, depth + 1)?;
                if end.is_none() {
                    self.captures[index] = Capture::Open(start);
                }
                return Ok(end);
            }
        }
        fail("invalid pattern capture")
    }

    /// The length of the bracketed text with which `ahead` begins.
    fn balanced(&self, ahead: &[u8], open: u8, close: u8) -> Result<Option<usize>> {
        let (inner, mut unclosed) = (ahead.strip_prefix(&[open]).unwrap_or_default(), 1_i64);
        let len = inner.iter().position(|byte| {
            unclosed += i64::from(*byte == open && open != close) - i64::from(*byte == close);
            unclosed == 0
        });
        self.call.spend(len.unwrap_or(inner.len()))?;
        Ok(len.map(|len| len + 2))
    }

    /// Splits off the first item of a pattern, which stands for one byte.
    fn split_class<'p>(&self, pattern: &'p [u8]) -> Result<(&'p [u8], &'p [u8])> {
        let mut len = match pattern {
            [b'%'] => return fail("malformed pattern (ends with '%')"),
            [b'%', ..] => return Ok(pattern.split_at(2)),
            [b'[', b'^', ..] => 2,
            [b'[', ..] => 1,
            _ => return Ok(pattern.split_at(1)),
        };
        while let Some(byte) = pattern.get(len) {
            self.call.spend(1)?;
            len += 1 + usize::from(*byte == b'%');
            if pattern.get(len) == Some(&b']') {
                return Ok(pattern.split_at(len + 1));
            }
        }
        fail("malformed pattern (missing ']')")
    }

    fn is_at(&self, class: &[u8], at: usize) -> Result<bool> {
        self.call.spend(class.len())?;
        Ok(self.text.get(at).is_some_and(|byte| contains(class, *byte)))
    }
}

fn contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'%', letter] => is_of_kind(*letter, byte),
        [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
        [b'[', set @ .., b']'] => is_in_set(set, byte),
        _ => class == b"." || class == [byte],
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    let mut found = false;
    while !found {
        (found, set) = match set {
            [b'%', letter, rest @ ..] => (is_of_kind(*letter, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [one, rest @ ..] => (*one == byte, rest),
            [] => break,
        };
    }
    found
}

fn is_of_kind(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member == letter.is_ascii_lowercase()
}
