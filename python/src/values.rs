//! The exact encoding of Python's values, for typed states. It is MessagePack:
//!
//! | value | written as |
//! |---|---|
//! | `None`, `bool`, `float`, `bytes`, `dict`, an `int` of 64 bits, a valid `str` | itself |
//! | `list`, `tuple`, `set`, `frozenset` | an array of its tag and its elements |
//! | a dict, list, set or object that has occurred before | an array of [`REFERENCE`] and its id |
//! | any other object | an array of its class's name, arguments, fields, rest and hidden part |
//!
//! Dicts, lists, sets and objects get the ids 0, 1, 2 and so on, in the order in which they begin.
//! An object's array ends with its last part that is not nil, and its map of fields has no id.
//!
//! This module walks the values. The *shape* of a class, from `outlive._typed.shapes`, says what
//! the parts of its objects are.

mod hash;
mod read;
mod tokens;
mod write;

use pyo3::prelude::*;

const LIST: u8 = 0;
const TUPLE: u8 = 1;
const SET: u8 = 2;
const FROZEN_SET: u8 = 3;
const REFERENCE: u8 = 4;

/// The places of an object's parts behind the name of its class. The arguments come first.
const FIELDS: usize = 1;
const HIDDEN: usize = 3;

/// Bounds the stack.
const MOST_DEPTH: usize = 1000;

/// A request, a reply or an event begins with this byte, as no JSON does. Its hash follows as an
/// integer of MessagePack, and then its value.
const HASHED: u8 = 0xc1;
const HASH_BYTES: usize = 9;

pub(crate) fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(write::write_value, module)?)?;
    module.add_function(wrap_pyfunction!(read::read_value, module)?)?;
    module.add_function(wrap_pyfunction!(hash::hash_value, module)?)
}

/// The hash that stands before a value, if it has one.
pub(crate) fn hash_in(value: &[u8]) -> Option<&[u8]> {
    value.strip_prefix(&[HASHED])?.get(..HASH_BYTES)
}
