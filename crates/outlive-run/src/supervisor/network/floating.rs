//! Notices a floating address in the wrong place: clients then fail although the program is well.
//! The owner loses its address when its network restarts, and a standby keeps one if its release
//! has failed.

use std::ffi::OsStr;
use std::fs;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::relay::own_addresses;

/// Interval between two looks at the host's addresses.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A larger file is a program, and no script.
const SCRIPT_BYTES: u64 = 64 << 10;

/// The addresses that the hook for takeovers spells out, itself or in a file that it names.
pub(crate) struct Floating {
    named: Vec<IpAddr>,
    /// Those that belong on the owner alone: they have a prefix length, or have come with the hook.
    /// The others may be the host's own, or a gateway's.
    moved: Vec<IpAddr>,
    /// Those that the host had after the hook.
    engaged: Vec<IpAddr>,
    looked_at: Instant,
    lost: Option<IpAddr>,
}

impl Floating {
    pub(crate) fn of(hook: Option<&OsStr>) -> Self {
        let text = with_scripts(&hook.unwrap_or_default().to_string_lossy());
        let has_prefix = |word: &str| {
            let mut networks =
                text.split(|letter: char| !letter.is_ascii_alphanumeric() && !".:/".contains(letter));
            networks.any(|it| {
                it.split_once('/')
                    .is_some_and(|(ip, length)| ip == word && length.parse::<u8>().is_ok())
            })
        };
        let moved = named_in(&text).filter(|(word, _)| has_prefix(word));
        Self {
            named: named_in(&text).map(|(_, ip)| ip).collect(),
            moved: moved.map(|(_, ip)| ip).collect(),
            engaged: Vec::new(),
            looked_at: Instant::now(),
            lost: None,
        }
    }

    /// The hook has run, on a host that had these addresses `before`.
    pub(crate) fn has_engaged(&mut self, before: &[IpAddr]) {
        (self.engaged, self.lost) = (self.named.iter().copied().filter(is_own).collect(), None);
        for ip in &self.engaged {
            if !before.contains(ip) && !self.moved.contains(ip) {
                self.moved.push(*ip);
            }
        }
    }

    /// For the owner.
    pub(crate) fn warning(&mut self, now: Instant) -> Option<String> {
        if now >= self.looked_at + LOOK_EVERY {
            self.looked_at = now;
            self.lost = self.engaged.iter().copied().find(|ip| !is_own(ip));
        }
        self.lost.map(|ip| {
            format!("this host has lost the address {ip}: run the command of --on-takeover here again")
        })
    }

    /// An address that this host has, and that only the owner may have.
    pub(crate) fn held(&self) -> Option<IpAddr> {
        self.moved.iter().copied().find(is_own)
    }

    /// Whether the hook is known to add addresses, and this host has none of them.
    pub(crate) fn is_released(&self) -> bool {
        !self.moved.is_empty() && self.held().is_none()
    }
}

/// A hook, followed by the small text files that it names, without their comments.
fn with_scripts(hook: &str) -> String {
    let words = hook.split(|letter: char| letter.is_whitespace() || "'\";&|()=".contains(letter));
    let is_script = |path: &&str| fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() <= SCRIPT_BYTES);
    let paths = words.filter(|word| word.contains('/')).filter(is_script);
    let scripts: Vec<_> = paths.filter_map(|path| fs::read_to_string(path).ok()).collect();
    let lines = scripts.iter().flat_map(|script| script.lines());
    let code = lines.filter(|line| !line.trim_start().starts_with('#'));
    Vec::from_iter([hook].into_iter().chain(code)).join("\n")
}

/// The IP addresses in a hook, each with its spelling.
pub(crate) fn named_in(hook: &str) -> impl Iterator<Item = (&str, IpAddr)> {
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
        floating.has_engaged(&[]);
        assert_eq!(floating.warning(Instant::now() + LOOK_EVERY), None);
        floating.engaged.push([203, 0, 113, 78].into());
        let warning = floating.warning(Instant::now() + 2 * LOOK_EVERY);
        assert!(warning.unwrap().contains("203.0.113.78"));
    }

    #[test]
    fn a_script_is_searched_and_the_hosts_own_address_does_not_float() {
        let (script, own) = (
            tempfile::NamedTempFile::new().unwrap(),
            IpAddr::from([127, 0, 0, 1]),
        );
        let of = |text: &str| {
            fs::write(&script, text).unwrap();
            Floating::of(Some(format!("sh '{}' up", script.path().display()).as_ref()))
        };
        assert_eq!(of("ADDRESS=127.0.0.1/8").held(), Some(own));
        assert!(of("add 203.0.113.77/24\n# not 127.0.0.1/8").is_released());
        let mut floating = of("curl http://127.0.0.1/8");
        floating.has_engaged(&[own]);
        assert!(floating.engaged == [own] && floating.held().is_none() && !floating.is_released());
        floating.has_engaged(&[]);
        assert_eq!(floating.held(), Some(own));
    }
}
