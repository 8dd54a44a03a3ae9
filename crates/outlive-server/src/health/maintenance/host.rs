//! Finds out which units, managers and members are on one host.
//!
//! They name it differently: a unit by its address, a member by its machine's name and the IP
//! address from which it calls, and a manager by both an address and its machine's name.

use std::collections::BTreeSet;
use std::net::IpAddr;

use outlive::status::{MemberView, StatusView, UnitView};

use crate::health::managers::{self, host_in, is_trial};
use crate::health::views::members;

/// All names and addresses of one host.
#[derive(Debug)]
pub struct Host(BTreeSet<String>);

impl Host {
    /// `None` if the status has nothing on a host of this name. `resolve` looks a name up in DNS.
    pub fn find(status: &StatusView, name: &str, resolve: impl Fn(&str) -> Vec<IpAddr>) -> Option<Self> {
        let aliases = |name: &str| {
            // Many machines resolve their own name to the same loopback address.
            let found = resolve(name).into_iter().filter(|ip| !ip.is_loopback());
            let names = found.map(|ip| ip.to_string()).chain([name.to_ascii_lowercase()]);
            names.filter(|it| is_telling(it)).collect::<BTreeSet<_>>()
        };
        let (managers, all) = (managers::list(status), || status.pairs.iter().flat_map(members));
        let mut host = Self(aliases(name));
        let mut machines: Vec<BTreeSet<_>> = Vec::new();
        for unit in &status.units {
            let mut names = BTreeSet::from(names_of(unit));
            // A unit without an address runs in the active manager's process.
            names.extend(
                managers
                    .first()
                    .filter(|_| unit.address.is_empty())
                    .map(|it| host_in(&it.address)),
            );
            machines.push(names.into_iter().flat_map(aliases).collect());
        }
        for manager in &managers {
            let (address, machine) = (host_in(&manager.address), manager.host_name.as_deref());
            let mut names = aliases(address);
            // The loopback addresses of a trial stand for different hosts of one machine.
            let machine = machine.filter(|it| !is_trial(address) || it.eq_ignore_ascii_case(name));
            names.extend(machine.map(str::to_ascii_lowercase).filter(|it| is_telling(it)));
            machines.push(names);
        }
        for member in all().filter(|it| is_telling(&it.host_name) && is_telling(&it.host)) {
            // Several machines may call through one gateway.
            let is_own = all().all(|it| it.host != member.host || it.host_name == member.host_name);
            if is_own && !is_trial(&member.host) {
                machines.push([member.host_name.to_ascii_lowercase(), member.host.clone()].into());
            }
        }
        while let Some(at) = machines.iter().position(|it| !it.is_disjoint(&host.0)) {
            host.0.append(&mut machines.swap_remove(at));
        }
        let is_known = status.units.iter().any(|it| host.has_unit(it))
            || managers.iter().any(|it| host.has_address(&it.address))
            || all().any(|it| host.runs(it));
        is_known.then_some(host)
    }

    /// Whether the member runs on this host.
    pub fn runs(&self, member: &MemberView) -> bool {
        let machine = format!("{}.", member.host_name.to_ascii_lowercase());
        self.is_called(&member.host_name)
            || self.is_called(&member.host)
            || self.has_address(&member.address)
            || self.0.iter().any(|name| name.starts_with(&machine))
    }

    pub(super) fn has_unit(&self, unit: &UnitView) -> bool {
        names_of(unit).into_iter().any(|name| self.is_called(name))
    }

    pub(super) fn has_address(&self, address: &str) -> bool {
        self.is_called(host_in(address))
    }

    fn is_called(&self, name: &str) -> bool {
        self.0.contains(&name.to_ascii_lowercase())
    }
}

fn names_of(unit: &UnitView) -> [&str; 3] {
    [&unit.host, host_in(&unit.address), host_in(&unit.data_address)]
}

/// Whether a name tells one host from another.
fn is_telling(name: &str) -> bool {
    !name.is_empty() && !name.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}
