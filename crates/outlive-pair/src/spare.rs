//! A second instance of the service, in which snapshots are tried without a risk to the state.

use std::{fmt, io};

use crate::Service;
use crate::guard::guard;

/// See [`Service::spare`].
pub(crate) struct Spare(Box<dyn Service>);

impl Spare {
    pub(crate) fn of(service: &dyn Service) -> Option<Self> {
        guard(|| service.spare()).ok()?.map(Self)
    }

    pub(crate) fn load(&mut self, snapshot: &[u8]) -> io::Result<()> {
        let loaded = guard(|| self.0.restore(snapshot).map_err(|error| error.0)).flatten();
        loaded
            .map_err(|why| io::Error::other(format!("`restore` fails at the service's own snapshot: {why}")))
    }

    /// Loads a snapshot, and writes it again.
    pub(crate) fn rewrite(&mut self, snapshot: &[u8]) -> io::Result<Vec<u8>> {
        self.load(snapshot)?;
        guard(|| self.0.snapshot()).map_err(io::Error::other)
    }
}

impl fmt::Debug for Spare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Spare")
    }
}
