//! Splits an encoded value into its pieces.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use rmp::{Marker, decode};

use super::{FROZEN_SET, HIDDEN, MOST_DEPTH, REFERENCE};

/// A whole value, or the head of one with so many elements, entries or parts.
pub(super) enum Token<'a> {
    None,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    Dict(usize),
    Collection(u8, usize),
    Reference(usize),
    Object(&'a str, usize),
}

pub(super) struct Tokens<'a>(pub(super) &'a [u8]);

impl<'a> Tokens<'a> {
    /// `depth` is the number of values around it.
    pub(super) fn next(&mut self, depth: usize) -> PyResult<Token<'a>> {
        self.token().filter(|_| depth <= MOST_DEPTH).ok_or_else(damaged)
    }

    /// The number of an object's fields.
    pub(super) fn fields(&mut self) -> PyResult<Option<usize>> {
        match self.next(0)? {
            Token::None => Ok(None),
            Token::Dict(count) => Ok(Some(count)),
            _ => Err(damaged()),
        }
    }

    fn token(&mut self) -> Option<Token<'a>> {
        let (marker, from) = (self.peek()?, &mut self.0);
        Some(match marker {
            Marker::Null => decode::read_nil(from).map(|()| Token::None).ok()?,
            Marker::True | Marker::False => Token::Bool(decode::read_bool(from).ok()?),
            Marker::F64 => Token::Float(decode::read_f64(from).ok()?),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => Token::Text(self.text()?),
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => {
                let length = decode::read_bin_len(from).ok()?;
                Token::Bytes(from.split_off(..length as usize)?)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                Token::Dict(decode::read_map_len(from).ok()? as usize)
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                let count = decode::read_array_len(from).ok()?.checked_sub(1)?;
                self.array(count as usize)?
            }
            _ => Token::Int(decode::read_int(from).ok()?),
        })
    }

    fn array(&mut self, count: usize) -> Option<Token<'a>> {
        let Marker::FixPos(tag) = self.peek()? else {
            return (count <= HIDDEN + 1).then_some(Token::Object(self.text()?, count));
        };
        self.0 = &self.0[1..];
        match (tag, count) {
            (..=FROZEN_SET, _) => Some(Token::Collection(tag, count)),
            (REFERENCE, 1) => decode::read_int(&mut self.0).map(Token::Reference).ok(),
            _ => None,
        }
    }

    fn text(&mut self) -> Option<&'a str> {
        let length = decode::read_str_len(&mut self.0).ok()?;
        str::from_utf8(self.0.split_off(..length as usize)?).ok()
    }

    fn peek(&self) -> Option<Marker> {
        self.0.first().copied().map(Marker::from_u8)
    }
}

pub(super) fn damaged() -> PyErr {
    PyValueError::new_err("the data is not a value of a typed state")
}
