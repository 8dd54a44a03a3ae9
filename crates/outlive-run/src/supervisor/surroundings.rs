//! Gives the program the folder and the host name that its region remembers.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use outlive_directory::Surroundings;

use crate::error::SupervisorError;
use crate::launch::{Hostname, Launch, on_this_host, real_hostname};
use crate::program::Alias;
use crate::threads::spawn;

/// Where the program starts on this host.
pub(super) struct Place {
    pub(super) launch: Arc<Launch>,
    directory: PathBuf,
    /// The directory's path as it was given, if that leads through a link.
    link: Option<PathBuf>,
    hostname: Hostname,
    /// Those that the program gets, as far as this host has read the region.
    surroundings: Surroundings,
    /// The addresses of this host's real name. They are looked up ahead, so that no takeover waits
    /// for a name server.
    own_addresses: Arc<OnceLock<Vec<IpAddr>>>,
}

impl Place {
    /// `directory` is where the `given` path has turned out to lead.
    pub(super) fn new(
        launch: Arc<Launch>,
        directory: PathBuf,
        given: PathBuf,
        hostname: Hostname,
    ) -> Result<Self, SupervisorError> {
        let own_addresses = Arc::new(OnceLock::new());
        let found = Arc::clone(&own_addresses);
        spawn("run-name", move || {
            if let Ok(addresses) = (real_hostname(), 0).to_socket_addrs() {
                found.get_or_init(|| addresses.map(|it| it.ip()).collect());
            }
        })?;
        Ok(Self {
            launch,
            link: (given != directory).then_some(given),
            directory,
            hostname,
            surroundings: Surroundings::default(),
            own_addresses,
        })
    }

    /// The folder that the program starts in.
    pub(super) fn workdir(&self) -> PathBuf {
        self.launch.folder(&self.surroundings)
    }

    /// Where this host has the file that the program finds at `path`, while nothing is mounted.
    pub(super) fn locate(&self, path: &Path) -> PathBuf {
        on_this_host(&self.directory, path)
    }

    /// The host's name for the program, unless that is the real one. A remembered name is another
    /// host's, so it is made to lead to this one.
    pub(super) fn alias(&self) -> Option<Alias> {
        let name = self.surroundings.hostname.clone()?;
        let addresses = match (&self.hostname, self.own_addresses.get()) {
            (Hostname::Remembered, Some(own)) => own.clone(),
            (Hostname::Remembered, None) => vec![Ipv4Addr::LOCALHOST.into()],
            (Hostname::Given(_) | Hostname::Own, _) => Vec::new(),
        };
        (name != real_hostname()).then_some(Alias { name, addresses })
    }

    /// Returns what a person should be told, since it is new and not in this host's options.
    pub(super) fn surround_with(&mut self, chosen: Surroundings) -> Vec<String> {
        if std::mem::replace(&mut self.surroundings, chosen) == self.surroundings {
            return Vec::new();
        }
        let folder = Some(self.workdir()).filter(|it| !self.launch.is_given() && *it != self.directory);
        let folder = folder.map(|folder| {
            format!(
                "the program starts in {}, as its region remembers (--workdir chooses another folder)",
                folder.display()
            )
        });
        let alias = self.alias().filter(|alias| !alias.addresses.is_empty());
        let alias = alias.map(|Alias { name, .. }| {
            format!(
                "the program keeps the host name {name}, which leads to this host for it (--own-hostname gives it each host's own)"
            )
        });
        folder.into_iter().chain(alias).collect()
    }

    /// Fails if the program, which may use the given path, would not find the directory there.
    pub(super) fn check_link(&self) -> Result<(), SupervisorError> {
        let is_astray = |link: &&PathBuf| match link.canonicalize() {
            Ok(found) => found != self.directory,
            // A standby creates a removed directory again.
            Err(error) => error.kind() == ErrorKind::NotFound && self.directory.exists(),
        };
        match self.link.as_ref().filter(is_astray) {
            Some(link) => Err(SupervisorError::Astray {
                directory: link.clone(),
            }),
            None => Ok(()),
        }
    }
}
