//! The bytes of a snapshot.
//!
//! Version 1 is database 0 alone. Version 2 is written only if other databases have keys, because
//! earlier builds cannot read it: a list of databases, each with its number. Version 3 has the
//! same form, and is written only if a key holds a stream.

use std::io::{self, BufWriter, Write};

use outlive_pair::RestoreError;
use serde::Deserialize;

use crate::commands::DATABASES;
use crate::store::{Frozen, Store};

const ONE: u8 = 1;
const SEVERAL: u8 = 2;
const WITH_STREAMS: u8 = 3;

/// Size of the buffer through which a snapshot is written.
const WRITE_BYTES: usize = 64 << 10;

/// The state at one time.
pub(crate) struct Snapshot {
    /// Database 0, and the others that have keys.
    databases: Vec<(u8, Frozen)>,
}

impl Snapshot {
    pub(crate) fn of(databases: &[Store; DATABASES]) -> Self {
        let numbered = (0..).zip(databases);
        let used = numbered.filter(|(number, store)| *number == 0 || !store.is_empty());
        Self {
            databases: used.map(|(number, store)| (number, store.freeze())).collect(),
        }
    }

    pub(crate) fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        let to = BufWriter::with_capacity(WRITE_BYTES, to);
        let written = match &self.databases[..] {
            all if all.iter().any(|(_, one)| one.has_streams()) => postcard::to_io(&(WITH_STREAMS, all), to),
            [(_, only)] => postcard::to_io(&(ONE, only), to),
            all => postcard::to_io(&(SEVERAL, all), to),
        };
        written.map_err(io::Error::other)?.flush()
    }
}

/// Reads a snapshot. Empty input stands for the state before the first request.
pub(crate) fn read(snapshot: &[u8]) -> Result<[Store; DATABASES], RestoreError> {
    let saved = match snapshot {
        [] => return Ok(Default::default()),
        [ONE, rest @ ..] => vec![(0, decode::<Store>(rest)?)],
        [SEVERAL | WITH_STREAMS, rest @ ..] => decode::<Vec<(u8, Store)>>(rest)?,
        [version, ..] => {
            return Err(RestoreError::new(format!(
                "version {version} was written by a newer release, or by another service; this is {WITH_STREAMS}"
            )));
        }
    };
    let now_ms = saved.iter().map(|(_, store)| store.now_ms()).max();
    let mut databases = std::array::from_fn(|_| Store::empty_at(now_ms.unwrap_or(0)));
    for (number, store) in saved {
        let database = databases.get_mut(usize::from(number));
        *database.ok_or_else(|| RestoreError::new(format!("there is no database {number}")))? = store;
    }
    Ok(databases)
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, RestoreError> {
    match postcard::take_from_bytes(bytes) {
        Ok((decoded, [])) => Ok(decoded),
        Ok((_, more)) => Err(RestoreError::new(format!("{} bytes too many", more.len()))),
        Err(error) => Err(RestoreError::new(error)),
    }
}
