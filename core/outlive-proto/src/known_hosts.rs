//! The newest list of a site's hosts that a process has heard of.
//!
//! The catalogs decide which hosts there are, and each host decides where it is. New addresses
//! therefore spread without a manager, which could not be elected before the hosts find each other.

use tokio::sync::watch;

use crate::Epoch;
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

    /// Keeps what is newer in `offered`.
    pub fn offer(&self, offered: HostList) {
        self.0.send_if_modified(|known| {
            let merged = known.clone().merged(offered);
            std::mem::replace(known, merged) != *known
        });
    }

    /// Whether a manager with this [proof](Epoch::proof) is of this site. A unit that is no host
    /// knows no site.
    #[must_use]
    pub fn admits(&self, proof: &[u8]) -> bool {
        let list = self.0.borrow();
        *list == HostList::default() || !list.is_superseded() && list.epoch().proof() == proof
    }

    /// Returns when the hosts differ from `before`.
    pub async fn changed(&self, before: &[Host]) {
        // Cannot fail, since this is a sender.
        drop(self.0.subscribe().wait_for(|list| list.hosts != before).await);
    }
}

impl Host {
    /// Whether both have the same addresses.
    #[must_use]
    pub fn is_at(&self, other: &Self) -> bool {
        self.unit == other.unit && self.manager == other.manager
    }
}

impl HostList {
    /// The epoch of its site.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        Epoch::of(self.revision)
    }

    /// Whether it only says that the site was recovered without this host.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        self.hosts.is_empty() && self.epoch() != Epoch::FIRST
    }

    /// Whether it has a host at these addresses.
    #[must_use]
    pub fn has_host_at(&self, host: &Host) -> bool {
        self.hosts.iter().any(|listed| listed.is_at(host))
    }

    /// The host whose unit has this id.
    #[must_use]
    pub fn host(&self, id: &[u8]) -> Option<&Host> {
        self.hosts.iter().find(|host| !id.is_empty() && host.id == id)
    }

    /// This list, with the addresses that its hosts have announced later according to `other`.
    ///
    /// A host whose address another one has taken gets port 0 until it announces its own. Otherwise
    /// a manager would attach to one unit twice, and so supersede itself.
    #[must_use]
    pub fn with_moves_of(mut self, other: &Self) -> Self {
        for host in &mut self.hosts {
            if let Some(later) = other.host(&host.id).filter(|it| it.moved > host.moved) {
                host.clone_from(later);
            }
        }
        let all = self.hosts.clone();
        for host in &mut self.hosts {
            if all.iter().any(|it| it.unit == host.unit && it.moved > host.moved) {
                for address in [&mut host.unit, &mut host.manager] {
                    if let Some((name, _)) = address.rsplit_once(':') {
                        *address = format!("{name}:0");
                    }
                }
            }
        }
        self
    }

    /// Gives hosts without an id the one that `other` has at their address.
    pub fn fill_ids(&mut self, other: &Self) {
        for host in self.hosts.iter_mut().filter(|host| host.id.is_empty()) {
            if let Some(same) = other.hosts.iter().find(|it| it.unit == host.unit) {
                host.id.clone_from(&same.id);
            }
        }
    }

    fn merged(mut self, offered: Self) -> Self {
        if self.is_superseded() || offered.epoch() < self.epoch() {
            return self;
        }
        if offered.epoch() > self.epoch() && !self.hosts.is_empty() {
            // Without hosts, because a new one may have this host's addresses.
            let (revision, hosts) = (offered.epoch().base_revision(), Vec::new());
            return Self { revision, hosts };
        }
        if offered.revision > self.revision {
            return offered.with_moves_of(&self);
        }
        if offered.revision == self.revision {
            self.fill_ids(&offered);
        }
        self.with_moves_of(&offered)
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    fn list(revision: u64, hosts: &[(u8, &str, u64)]) -> HostList {
        let host = |&(id, name, moved): &(u8, &str, u64)| Host {
            unit: format!("{name}:2"),
            manager: format!("{name}:1"),
            id: vec![id],
            moved,
        };
        let hosts = hosts.iter().map(host).collect();
        HostList { revision, hosts }
    }

    #[test]
    fn a_move_counts_in_any_revision_but_brings_no_removed_host_back() {
        let older = list(1, &[(1, "x", 5), (2, "y", 5)]);
        let newer = list(2, &[(1, "a", 0), (3, "c", 0)]);
        let both = list(2, &[(1, "x", 5), (3, "c", 0)]);
        assert_eq!(older.clone().merged(newer.clone()), both);
        assert_eq!(newer.merged(older), both);
    }

    #[test]
    fn hosts_that_swap_addresses_never_share_one() {
        let half = list(1, &[(1, "a", 0), (2, "b", 0)]).merged(list(0, &[(1, "b", 5)]));
        assert_eq!(half.units(), ["b:2", "b:0"]);
        assert_eq!(half.merged(list(0, &[(2, "a", 4)])).units(), ["b:2", "a:2"]);
    }

    #[test]
    fn a_recovered_site_supersedes_the_old_one_and_takes_nothing_from_it() {
        let recovered = list(Epoch(7).base_revision() + 1, &[(1, "a", 0)]);
        let [old, new] = [list(9, &[(1, "x", 5)]), recovered.clone()].map(KnownHosts::new);
        assert!(old.admits(&[]) && !old.admits(&Epoch(7).proof()));
        for _ in 0..2 {
            new.offer(old.list());
            old.offer(new.list());
            assert!(old.list().is_superseded() && new.list() == recovered);
        }
        assert!(!old.admits(&[]) && !old.admits(&Epoch(7).proof()));
        assert!(!new.admits(&[]) && new.admits(&Epoch(7).proof()));
    }
}
