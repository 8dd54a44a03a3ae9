//! Hashes an encoded value, so that members and keys can compare it.
//!
//! The hashes ignore what may differ between correct members: the order of dicts and sets, the
//! modules of classes, the hidden parts of objects, and which objects are shared. A member that has
//! loaded a snapshot has a copy of a module's constant, where the primary shares that constant.
//!
//! The hashes are stored, so their calculation must not change. They detect accidents, not forgery.

use std::collections::HashSet;

use pyo3::prelude::*;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::tokens::{Token, Tokens, damaged};
use super::{FIELDS, HIDDEN, LIST, SET, TUPLE};

/// Returns a hash in which the order within lists and texts counts, and one in which it does not.
#[pyfunction(name = "_hash_value")]
pub(super) fn hash_value(written: &[u8]) -> PyResult<(u64, u64)> {
    let mut whole = Hasher::new(written, None);
    let mut hash = whole.value(0)?;
    if whole.is_cyclic {
        // The hashes within a cycle depend on where the walk has entered it.
        let mut shallow = Hasher::new(written, Some(HashSet::new()));
        hash = shallow.value(0)?;
        let objects = shallow.objects.unwrap_or_default();
        let unordered: HashSet<_> = objects.iter().map(|it| it.1).collect();
        hash.0 = objects.iter().fold(hash.0, |sum, it| sum.wrapping_add(it.0));
        hash.1 = unordered.into_iter().fold(hash.1, u64::wrapping_add);
    }
    Ok((hash.0, hash.1))
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Hashes(u64, u64);

impl Hashes {
    fn of(kind: u8, bytes: &[u8]) -> Self {
        let hash = xxh3_64_with_seed(bytes, kind.into());
        Self(hash, hash)
    }

    /// The place of `next` counts.
    fn then(self, next: Self) -> Self {
        Self(bind(self.0, next.0), bind(self.1, next.1))
    }

    /// The place of `other` does not count.
    fn and(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0), self.1.wrapping_add(other.1))
    }
}

fn bind(first: u64, second: u64) -> u64 {
    xxh3_64(&(u128::from(first) << 64 | u128::from(second)).to_le_bytes())
}

struct Hasher<'a> {
    tokens: Tokens<'a>,
    /// By id, once the object has ended.
    ended: Vec<Option<Hashes>>,
    /// If there is such a set, each value with an id is noted there, and counts nowhere else.
    objects: Option<HashSet<Hashes>>,
    is_hidden: bool,
    is_cyclic: bool,
}

impl<'a> Hasher<'a> {
    fn new(written: &'a [u8], objects: Option<HashSet<Hashes>>) -> Self {
        Self {
            tokens: Tokens(written),
            ended: Vec::new(),
            objects,
            is_hidden: false,
            is_cyclic: false,
        }
    }

    fn value(&mut self, depth: usize) -> PyResult<Hashes> {
        let (token, id) = (self.tokens.next(depth)?, self.ended.len());
        let has_id = matches!(
            token,
            Token::Dict(_) | Token::Collection(LIST | SET, _) | Token::Object(..)
        );
        self.ended.extend(has_id.then_some(None));
        let mut hashes = match token {
            Token::None => Hashes::of(b'n', &[]),
            Token::Bool(flag) => Hashes::of(b'?', &[flag.into()]),
            Token::Int(number) => Hashes::of(b'i', &number.to_le_bytes()),
            // Processors differ in the sign of a NaN.
            Token::Float(number) if number.is_nan() => Hashes::of(b'f', &[]),
            Token::Float(number) => Hashes::of(b'f', &number.to_le_bytes()),
            Token::Text(text) => Hashes(Hashes::of(b't', text.as_bytes()).0, in_any_order(text)),
            Token::Bytes(bytes) => Hashes::of(b'b', bytes),
            Token::Dict(count) => self.entries(count, depth)?,
            Token::Collection(tag, count) => self.collection(tag, count, depth)?,
            Token::Object(name, parts) => self.object(name, parts, depth)?,
            Token::Reference(id) => {
                let known = self.ended.get(id).ok_or_else(damaged)?;
                self.is_cyclic |= known.is_none() && !self.is_hidden;
                known.unwrap_or_default()
            }
        };
        if has_id {
            if let Some(objects) = &mut self.objects {
                objects.extend((!self.is_hidden).then_some(hashes));
                hashes = Hashes::default();
            }
            self.ended[id] = Some(hashes);
        }
        Ok(hashes)
    }

    fn entries(&mut self, count: usize, depth: usize) -> PyResult<Hashes> {
        let mut sum = Hashes::default();
        for _ in 0..count {
            sum = sum.and(self.value(depth + 1)?.then(self.value(depth + 1)?));
        }
        Ok(Hashes::of(b'd', &[]).then(sum))
    }

    fn collection(&mut self, tag: u8, count: usize, depth: usize) -> PyResult<Hashes> {
        let mut all = Hashes::default();
        for _ in 0..count {
            let element = self.value(depth + 1)?;
            all = match tag {
                LIST | TUPLE => Hashes(bind(all.0, element.0), all.and(element).1),
                _ => all.and(element),
            };
        }
        Ok(Hashes::of(tag, &[]).then(all))
    }

    fn object(&mut self, name: &str, parts: usize, depth: usize) -> PyResult<Hashes> {
        let class = name.split_once(':').map_or(name, |(_, class)| class);
        let (mut hashes, none) = (Hashes::of(b'o', class.as_bytes()), Hashes::of(b'n', &[]));
        for place in 0..HIDDEN {
            let part = match place {
                _ if place >= parts => None,
                FIELDS => self.tokens.fields()?.map(|count| self.entries(count, depth)),
                _ => Some(self.value(depth + 1)),
            };
            hashes = hashes.then(part.transpose()?.unwrap_or(none));
        }
        if parts > HIDDEN {
            let was_hidden = std::mem::replace(&mut self.is_hidden, true);
            self.value(depth + 1)?;
            self.is_hidden = was_hidden;
        }
        Ok(hashes)
    }
}

/// A text may have been joined from a set.
fn in_any_order(text: &str) -> u64 {
    let spread = |byte: u8| {
        (u64::from(byte) + 1)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29)
    };
    let sum = text
        .bytes()
        .map(|byte| spread(byte).wrapping_mul(spread(!byte) | 1));
    bind(b't'.into(), sum.fold(0, u64::wrapping_add))
}
