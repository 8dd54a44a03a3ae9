//! The newest list of a site's hosts that a process has heard of.

use tokio::sync::watch;

use crate::v1::{Host, HostList};

/// The newest [`HostList`] so far. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct KnownHosts(watch::Sender<HostList>);

impl KnownHosts {
    /// Begins with `list`.
    #[must_use]
    pub fn new(list: HostList) -> Self {
        Self(watch::Sender::new(list))
    }

    /// The list.
    #[must_use]
    pub fn list(&self) -> HostList {
        self.0.borrow().clone()
    }

    /// Keeps `offered` if it is newer.
    pub fn offer(&self, offered: HostList) {
        self.0.send_if_modified(|known| {
            let is_newer = offered.revision > known.revision;
            if is_newer {
                *known = offered;
            }
            is_newer
        });
    }

    /// Returns when the hosts differ from `before`.
    pub async fn changed(&self, before: &[Host]) {
        // Cannot fail, since this is a sender.
        drop(self.0.subscribe().wait_for(|list| list.hosts != before).await);
    }
}

impl HostList {
    /// The admin addresses of the units.
    #[must_use]
    pub fn units(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.unit.clone()).collect()
    }

    /// The control addresses of the managers.
    #[must_use]
    pub fn managers(&self) -> Vec<String> {
        let managers = self.hosts.iter().map(|host| host.manager.clone());
        managers.filter(|manager| !manager.is_empty()).collect()
    }
}
