//! The encoding of commands, queries and states.
//!
//! ```text
//! 1 byte   FORMAT
//! 1 byte   Part: what the value is
//! …        MessagePack: [State::name(), State::VERSION]
//! …        MessagePack: the value, structs as maps from the names of their fields
//! ```
//!
//! A reply is only the value, without this header: it is read only by the program that sent the
//! request, or by that program's successor.

use std::io::{Read, Write};

use rmp_serde::{Deserializer, Serializer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::State;

/// Version of the header before the value.
const FORMAT: u8 = 1;

/// Kind of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Part {
    Command = b'c',
    Query = b'q',
    State = b's',
}

/// Why a value cannot be written or read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The data was not written by a typed service.
    #[error("the data is not a typed service's, and this program keeps a `{name}`")]
    Foreign {
        /// This program's [`State::name`].
        name: &'static str,
    },
    /// The data belongs to another state.
    #[error(
        "the data is a `{found}`, and this program keeps a `{name}`; \
         if that is its new name, have `State::name` return the old one"
    )]
    OtherState {
        /// The name in the data.
        found: String,
        /// This program's [`State::name`].
        name: &'static str,
    },
    /// A newer program wrote the data.
    #[error("the data is version {found} of `{name}`, and this program knows {version}: upgrade it")]
    Newer {
        /// The version in the data.
        found: u32,
        /// This program's [`State::VERSION`].
        version: u32,
        /// [`State::name`].
        name: &'static str,
    },
    /// The types do not fit the data.
    #[error("a {what} of `{name}` cannot be read: {reason}; give new fields #[serde(default)]")]
    Decode {
        /// The kind of value.
        what: &'static str,
        /// [`State::name`].
        name: &'static str,
        /// The decoder's message.
        reason: String,
    },
    /// The value cannot be encoded.
    #[error("a {what} of `{name}` cannot be written: {reason}")]
    Encode {
        /// The kind of value.
        what: &'static str,
        /// [`State::name`].
        name: &'static str,
        /// The encoder's message.
        reason: String,
    },
}

impl Part {
    fn what(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Query => "query",
            Self::State => "snapshot",
        }
    }
}

/// Whether `bytes` have the header of this kind of value, for any state.
pub(super) fn is(part: Part, bytes: &[u8]) -> bool {
    bytes.starts_with(&[FORMAT, part as u8])
}

/// Writes a value after a header that names its state.
pub(super) fn write<S: State>(
    to: &mut dyn Write,
    part: Part,
    value: &impl Serialize,
) -> Result<(), FormatError> {
    let failed = |reason: String| FormatError::Encode {
        what: part.what(),
        name: S::name(),
        reason,
    };
    to.write_all(&[FORMAT, part as u8])
        .map_err(|error| failed(error.to_string()))?;
    let mut to = Serializer::new(to).with_struct_map();
    (S::name(), S::VERSION)
        .serialize(&mut to)
        .and_then(|()| value.serialize(&mut to))
        .map_err(|error| failed(error.to_string()))
}

/// Reads what [`write`] wrote.
pub(super) fn read<S: State, T: DeserializeOwned>(part: Part, bytes: &[u8]) -> Result<T, FormatError> {
    let name = S::name();
    if !is(part, bytes) {
        return Err(FormatError::Foreign { name });
    }
    let mut from = Deserializer::from_read_ref(&bytes[2..]);
    let (found, version) =
        <(&str, u32)>::deserialize(&mut from).map_err(|_| FormatError::Foreign { name })?;
    check_header::<S>(found, version)?;
    T::deserialize(&mut from).map_err(|error| unreadable::<S>(part.what(), &error))
}

/// As [`read`], for a state from a stream.
pub(super) fn read_state<S: State>(mut bytes: impl Read) -> Result<S, FormatError> {
    let (name, mut kind) = (S::name(), [0; 2]);
    if bytes.read_exact(&mut kind).is_err() || !is(Part::State, &kind) {
        return Err(FormatError::Foreign { name });
    }
    let mut from = Deserializer::new(bytes);
    let (found, version) =
        <(String, u32)>::deserialize(&mut from).map_err(|_| FormatError::Foreign { name })?;
    check_header::<S>(&found, version)?;
    S::deserialize(&mut from).map_err(|error| unreadable::<S>(Part::State.what(), &error))
}

fn check_header<S: State>(found: &str, version: u32) -> Result<(), FormatError> {
    let name = S::name();
    if found != name {
        let found = found.to_owned();
        return Err(FormatError::OtherState { found, name });
    }
    if version > S::VERSION {
        return Err(FormatError::Newer {
            found: version,
            version: S::VERSION,
            name,
        });
    }
    Ok(())
}

/// The encoded value behind the header.
pub(super) fn value(bytes: &[u8]) -> Option<&[u8]> {
    let mut rest = bytes.get(2..)?;
    rmp_serde::from_read::<_, (String, u32)>(&mut rest).ok()?;
    Some(rest)
}

/// Writes a reply.
pub(super) fn write_reply<S: State>(reply: &S::Reply) -> Result<Vec<u8>, FormatError> {
    rmp_serde::to_vec_named(reply).map_err(|error| FormatError::Encode {
        what: "reply",
        name: S::name(),
        reason: error.to_string(),
    })
}

/// Reads a reply.
pub(super) fn read_reply<S: State>(bytes: &[u8]) -> Result<S::Reply, FormatError> {
    rmp_serde::from_slice(bytes).map_err(|error| unreadable::<S>("reply", &error))
}

fn unreadable<S: State>(what: &'static str, error: &rmp_serde::decode::Error) -> FormatError {
    FormatError::Decode {
        what,
        name: S::name(),
        reason: error.to_string(),
    }
}
