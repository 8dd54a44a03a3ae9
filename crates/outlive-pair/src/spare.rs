//! A second instance of the service, in which snapshots are tried without a risk to the state.

use std::{fmt, io};

use crate::Service;
use crate::guard::guard;

/// See [`Service::spare`].
pub(crate) struct Spare {
    service: Box<dyn Service>,
    refuses_omissions: bool,
}

impl Spare {
    pub(crate) fn of(service: &dyn Service) -> Option<Self> {
        Some(Self {
            service: guard(|| service.spare()).ok()??,
            refuses_omissions: false,
        })
    }

    /// Whether a snapshot fails if it [omits](Service::omission) a part of the state.
    pub(crate) fn refusing_omissions(self, refuses_omissions: bool) -> Self {
        Self {
            refuses_omissions,
            ..self
        }
    }

    pub(crate) fn load(&mut self, snapshot: &[u8]) -> io::Result<()> {
        let loaded = guard(|| self.service.restore(snapshot).map_err(|error| error.0)).flatten();
        loaded.map_err(|why| {
            io::Error::other(format!("`restore` fails at the service's own snapshot: {why}"))
        })?;
        match self.service.omission() {
            Some(omission) if self.refuses_omissions => Err(io::Error::other(omission)),
            _ => Ok(()),
        }
    }

    /// Loads a snapshot, and writes it again.
    pub(crate) fn rewrite(&mut self, snapshot: &[u8]) -> io::Result<Vec<u8>> {
        self.load(snapshot)?;
        guard(|| self.service.snapshot()).map_err(io::Error::other)
    }
}

impl fmt::Debug for Spare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Spare")
    }
}
