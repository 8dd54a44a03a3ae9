//! Gives the program the folder and the host name that its region remembers.

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use outlive_directory::Surroundings;

use crate::launch::{Hostname, on_this_host, real_hostname};
use crate::program::Alias;
use crate::supervisor::threads::spawn;
use crate::supervisor::{Supervisor, SupervisorError};

/// The addresses of this host's real name. They are looked up ahead, so that no takeover waits for
/// a name server.
pub(in crate::supervisor) struct OwnAddresses(Arc<OnceLock<Vec<IpAddr>>>);

impl OwnAddresses {
    pub(in crate::supervisor) fn look_up() -> Result<Self, SupervisorError> {
        let found = Arc::new(OnceLock::new());
        let shown = Arc::clone(&found);
        spawn("run-name", move || {
            if let Ok(addresses) = (real_hostname(), 0).to_socket_addrs() {
                shown.get_or_init(|| addresses.map(|it| it.ip()).collect());
            }
        })?;
        Ok(Self(found))
    }

    fn get(&self) -> Vec<IpAddr> {
        let known = self.0.get().cloned();
        known.unwrap_or_else(|| vec![Ipv4Addr::LOCALHOST.into()])
    }
}

impl Supervisor<'_> {
    /// The folder that the program starts in.
    pub(in crate::supervisor) fn workdir(&self) -> PathBuf {
        self.launch.folder(&self.surroundings.borrow())
    }

    /// Where this host has the file that the program finds at `path`, while nothing is mounted.
    pub(in crate::supervisor) fn locate(&self, path: &Path) -> PathBuf {
        on_this_host(&self.options.program.directory, path)
    }

    /// The host's name for the program, unless that is the real one. A remembered name is another
    /// host's, so it is made to lead to this one.
    pub(super) fn alias(&self) -> Option<Alias> {
        let name = self.surroundings.borrow().hostname.clone()?;
        let addresses = match self.supervision.hostname {
            Hostname::Remembered => self.own_addresses.get(),
            Hostname::Given(_) | Hostname::Own => Vec::new(),
        };
        (name != real_hostname()).then_some(Alias { name, addresses })
    }

    /// Says what is new and not in this host's options.
    pub(super) fn surround_with(&self, chosen: Surroundings) {
        if self.surroundings.replace(chosen.clone()) == chosen {
            return;
        }
        let folder = self.workdir();
        if !self.launch.is_given() && folder != self.options.program.directory {
            self.remark(format!(
                "the program starts in {}, as its region remembers (--workdir chooses another folder)",
                folder.display()
            ));
        }
        if let Some(Alias { name, .. }) = self.alias().filter(|alias| !alias.addresses.is_empty()) {
            self.remark(format!(
                "the program keeps the host name {name}, which leads to this host for it (--own-hostname gives it each host's own)"
            ));
        }
    }
}
