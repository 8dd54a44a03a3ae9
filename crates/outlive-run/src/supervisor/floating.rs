//! Notices that the owner has lost an address which its hook for takeovers has added, as a restart
//! of its network does. Clients then fail although the program is well.

use std::ffi::OsStr;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::relay::own_addresses;

/// Interval between two looks at the host's addresses.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Floating {
    addresses: Vec<IpAddr>,
    looked_at: Instant,
    lost: Option<IpAddr>,
}

impl Floating {
    /// The hook's addresses that this host has, now that the hook has run.
    pub(super) fn of(hook: Option<&OsStr>) -> Self {
        let hook = hook.unwrap_or_default().to_string_lossy();
        Self {
            addresses: named_in(&hook).map(|(_, ip)| ip).filter(is_own).collect(),
            looked_at: Instant::now(),
            lost: None,
        }
    }

    pub(super) fn warning(&mut self, now: Instant) -> Option<String> {
        if now >= self.looked_at + LOOK_EVERY {
            self.looked_at = now;
            self.lost = self.addresses.iter().copied().find(|ip| !is_own(ip));
        }
        self.lost.map(|ip| {
            format!("this host has lost the address {ip}: run the command of --on-takeover here again")
        })
    }
}

/// The IP addresses in a hook, each with its spelling.
pub(super) fn named_in(hook: &str) -> impl Iterator<Item = (&str, IpAddr)> {
    let words = hook.split(|letter: char| !letter.is_ascii_alphanumeric() && !".:".contains(letter));
    words.filter_map(|word| Some((word, word.parse().ok()?)))
}

fn is_own(ip: &IpAddr) -> bool {
    own_addresses().any(|own| own == *ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_the_host_had_is_missed() {
        let mut floating = Floating::of(Some("add 127.0.0.1/8 via 203.0.113.77".as_ref()));
        assert_eq!(floating.warning(Instant::now() + LOOK_EVERY), None);
        floating.addresses.push([203, 0, 113, 78].into());
        let warning = floating.warning(Instant::now() + 2 * LOOK_EVERY);
        assert!(warning.unwrap().contains("203.0.113.78"));
    }
}
