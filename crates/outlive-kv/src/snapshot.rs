//! The bytes of a snapshot.
//!
//! Version 1 is database 0 alone. Version 2 is written only if other databases have keys, because
//! earlier builds cannot read it: a list of databases, each with its number. Version 3 has the
//! same form, and is written only if a key holds a stream. Version 4 adds the sessions of proxies,
//! and is written only if they keep anything.

mod window;

use std::io::{self, BufWriter, Read, Write};

use outlive_pair::RestoreError;
use postcard::de_flavors::Flavor;
use serde::de::DeserializeOwned;

use self::window::Window;
use crate::commands::DATABASES;
use crate::sessions::Sessions;
use crate::store::{Frozen, Store};

const ONE: u8 = 1;
const SEVERAL: u8 = 2;
const WITH_STREAMS: u8 = 3;
const WITH_SESSIONS: u8 = 4;

/// Size of the buffer through which a snapshot is written.
const WRITE_BYTES: usize = 64 << 10;

/// The state at one time.
pub(crate) struct Snapshot {
    /// Database 0, and the others that have keys.
    databases: Vec<(u8, Frozen)>,
    sessions: Sessions,
}

impl Snapshot {
    pub(crate) fn of(databases: &[Store; DATABASES], sessions: &Sessions) -> Self {
        let numbered = (0..).zip(databases);
        let used = numbered.filter(|(number, store)| *number == 0 || !store.is_empty());
        Self {
            databases: used.map(|(number, store)| (number, store.freeze())).collect(),
            sessions: sessions.clone(),
        }
    }

    pub(crate) fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        let to = BufWriter::with_capacity(WRITE_BYTES, to);
        let written = match &self.databases[..] {
            all if !self.sessions.is_empty() => postcard::to_io(&(WITH_SESSIONS, all, &self.sessions), to),
            all if all.iter().any(|(_, one)| one.has_streams()) => postcard::to_io(&(WITH_STREAMS, all), to),
            [(_, only)] => postcard::to_io(&(ONE, only), to),
            all => postcard::to_io(&(SEVERAL, all), to),
        };
        written.map_err(io::Error::other)?.flush()
    }
}

/// Reads a snapshot of so many bytes. An empty one stands for the state before the first request.
pub(crate) fn read(
    snapshot: &mut dyn Read,
    bytes: u64,
) -> Result<([Store; DATABASES], Sessions), RestoreError> {
    if bytes == 0 {
        return Ok(Default::default());
    }
    let mut window = Window::over(snapshot, usize::try_from(bytes).map_err(RestoreError::new)?);
    let (saved, sessions) = match window.pop().map_err(RestoreError::new)? {
        ONE => (vec![(0, decode::<Store>(window)?)], Sessions::default()),
        SEVERAL | WITH_STREAMS => (decode(window)?, Sessions::default()),
        WITH_SESSIONS => decode::<(Vec<(u8, Store)>, Sessions)>(window)?,
        version => {
            return Err(RestoreError::new(format!(
                "version {version} was written by a newer release, or by another service; this is {WITH_SESSIONS}"
            )));
        }
    };
    let now_ms = saved.iter().map(|(_, store)| store.now_ms()).max();
    let mut databases = std::array::from_fn(|_| Store::empty_at(now_ms.unwrap_or(0)));
    for (number, store) in saved {
        let database = databases.get_mut(usize::from(number));
        *database.ok_or_else(|| RestoreError::new(format!("there is no database {number}")))? = store;
    }
    Ok((databases, sessions))
}

fn decode<T: DeserializeOwned>(window: Window<'_>) -> Result<T, RestoreError> {
    let mut from = postcard::Deserializer::from_flavor(window);
    let decoded = T::deserialize(&mut from).map_err(RestoreError::new)?;
    match from.finalize().map_err(RestoreError::new)? {
        0 => Ok(decoded),
        more => Err(RestoreError::new(format!("{more} bytes too many"))),
    }
}
