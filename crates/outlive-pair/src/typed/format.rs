//! The encoding of commands, queries and states.
//!
//! ```text
//! 1 byte   FORMAT
//! 1 byte   Part: what the value is
//! …        MessagePack: [State::name(), State::VERSION]
//! …        MessagePack: the value, structs as maps from the names of their fields
//! ```
//!
//! A reply or an event is *bare*: only the value, without this header. It is read only by the
//! program that has written it, or by that program's successor.

use std::io::{Read, Write};

use rmp_serde::{Deserializer, Serializer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::State;
use super::fidelity::{self, CHANGED, has_changed};
use super::watched;
use crate::ledger::Fit;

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

/// Encodes a request, and checks that it is decoded as it is. Even the primary carries out the
/// decoded command.
pub(super) fn encode<S: State, T: PartialEq + Serialize + DeserializeOwned>(
    part: Part,
    value: &T,
) -> Result<Vec<u8>, FormatError> {
    let mut body = Vec::new();
    write::<S>(&mut body, part, value)?;
    check::<S, T>(part.what(), value, &read::<S, T>(part, &body)?).map(|()| body)
}

fn check<S: State, T: PartialEq + Serialize + DeserializeOwned>(
    what: &'static str,
    value: &T,
    read: &T,
) -> Result<(), FormatError> {
    if !has_changed(value, read) {
        return Ok(());
    }
    Err(FormatError::Encode {
        what,
        name: S::name(),
        reason: format!("it {CHANGED}"),
    })
}

/// Reads what [`write`] wrote.
pub(super) fn read<S: State, T: DeserializeOwned>(part: Part, bytes: &[u8]) -> Result<T, FormatError> {
    let value = rmp_serde::from_slice(behind_header::<S>(part, bytes)?);
    value.map_err(|error| unreadable(S::name(), part.what(), &error))
}

fn behind_header<S: State>(part: Part, bytes: &[u8]) -> Result<&[u8], FormatError> {
    let foreign = || FormatError::Foreign { name: S::name() };
    let mut rest = bytes.strip_prefix(&[FORMAT, part as u8]).ok_or_else(foreign)?;
    let (found, version): (String, u32) = rmp_serde::from_read(&mut rest).map_err(|_| foreign())?;
    check_header::<S>(&found, version).map(|()| rest)
}

/// As [`read`], for a value that other code may have written. It tells what the types have dropped.
pub(super) fn read_foreign<S: State, T: Serialize + DeserializeOwned>(
    part: Part,
    bytes: &[u8],
) -> Result<(T, Fit), FormatError> {
    let stored = behind_header::<S>(part, bytes)?;
    let (value, seen) = watched::read(stored).map_err(|error| unreadable(S::name(), part.what(), &error))?;
    let dropped = fidelity::dropped(stored, &value, seen);
    Ok((
        value,
        Fit {
            dropped,
            ..Fit::default()
        },
    ))
}

/// Whether the header names an earlier version.
pub(super) fn is_earlier<S: State>(bytes: &[u8]) -> bool {
    let header = bytes.get(2..).map(rmp_serde::from_slice::<(&str, u32)>);
    matches!(header, Some(Ok((_, version))) if version < S::VERSION)
}

/// As [`read`], for a state. One of an earlier version is converted.
pub(super) fn read_whole_state<S: State>(bytes: &[u8]) -> Result<S, FormatError> {
    match is_earlier::<S>(bytes) {
        true => read_state(bytes),
        false => read::<S, S>(Part::State, bytes),
    }
}

/// As [`read_whole_state`], from a stream.
pub(super) fn read_state<S: State>(mut bytes: impl Read) -> Result<S, FormatError> {
    let (name, mut kind) = (S::name(), [0; 2]);
    if bytes.read_exact(&mut kind).is_err() || !is(Part::State, &kind) {
        return Err(FormatError::Foreign { name });
    }
    let mut from = Deserializer::new(bytes);
    let (found, version) =
        <(String, u32)>::deserialize(&mut from).map_err(|_| FormatError::Foreign { name })?;
    check_header::<S>(&found, version)?;
    if version < S::VERSION {
        let bytes = from.get_mut();
        return S::from_previous(Previous { version, name, bytes });
    }
    S::deserialize(&mut from).map_err(|error| unreadable(name, Part::State.what(), &error))
}

/// A state that an earlier [version](State::VERSION) has stored, for [`State::from_previous`].
pub struct Previous<'a> {
    version: u32,
    name: &'static str,
    bytes: &'a mut dyn Read,
}

impl Previous<'_> {
    /// The version that has stored it.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Reads it as a `T`, which needs only the fields of that version.
    ///
    /// # Errors
    /// [`FormatError::Decode`] if `T` does not fit the data.
    pub fn read<T: DeserializeOwned>(self) -> Result<T, FormatError> {
        rmp_serde::from_read(self.bytes).map_err(|error| unreadable(self.name, Part::State.what(), &error))
    }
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

/// Writes a reply or an event, and checks that it is read as it is.
pub(super) fn write_bare<S: State, T: PartialEq + Serialize + DeserializeOwned>(
    what: &'static str,
    value: &T,
) -> Result<Vec<u8>, FormatError> {
    let bytes = rmp_serde::to_vec_named(value).map_err(|error| FormatError::Encode {
        what,
        name: S::name(),
        reason: error.to_string(),
    })?;
    check::<S, T>(what, value, &read_bare::<S, T>(what, &bytes)?).map(|()| bytes)
}

/// Reads a reply or an event.
pub(super) fn read_bare<S: State, T: DeserializeOwned>(
    what: &'static str,
    bytes: &[u8],
) -> Result<T, FormatError> {
    rmp_serde::from_slice(bytes).map_err(|error| unreadable(S::name(), what, &error))
}

fn unreadable(name: &'static str, what: &'static str, error: &rmp_serde::decode::Error) -> FormatError {
    FormatError::Decode {
        what,
        name,
        reason: error.to_string(),
    }
}
