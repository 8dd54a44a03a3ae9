//! The IP addresses that move with a service.
//!
//! The owner adds them to its interface with a lifetime, and renews that while its lease holds. So
//! the kernel removes them if the process is killed, suspended or cut off. A new owner first asks
//! the network, and takes an address only when no other machine answers for it.

mod interface;
mod neighbours;
mod request;

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive_directory::lock;
use rustix::thread::{CapabilitySet, capabilities};
use thiserror::Error;

use self::interface::Interface;
pub(crate) use self::interface::own_addresses;

/// An address is gone at most so long after the lease with which it was last renewed.
pub const OUTLASTS_LEASE: Duration = Duration::from_millis(500);
/// The kernel counts lifetimes in whole seconds, so a shorter lease cannot keep an address.
pub const SHORTEST_LEASE: Duration = Duration::from_millis(1500);
/// By this time, an address that its last holder no longer renews is gone.
pub const EXPIRES_WITHIN: Duration = Duration::from_millis(3500);
/// The kernel removes an address up to this much after the end of its lifetime.
const KERNEL_IS_LATE: Duration = Duration::from_millis(300);
const LONGEST_LIFETIME: u64 = 2;
const RENEW_EVERY: Duration = Duration::from_millis(200);
/// Pause between two tries to take an address.
const TRY_EVERY: Duration = Duration::from_millis(20);
/// Pause between two checks of a host that is not the owner, or cannot take an address.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The first renewals are announced, since a packet may be lost, and then one in this many.
const ANNOUNCED: (u64, u64) = (5, 150);

/// An IP address with the length of its network's prefix, such as `10.0.0.100/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    ip: IpAddr,
    prefix: u8,
}

impl Address {
    /// Without the prefix.
    #[must_use]
    pub fn ip(self) -> IpAddr {
        self.ip
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text
            .split_once('/')
            .and_then(|(ip, prefix)| Some((ip.parse::<IpAddr>().ok()?, prefix.parse::<u8>().ok()?)));
        let fits = |(ip, prefix): &(IpAddr, u8)| (1..=if ip.is_ipv4() { 32 } else { 128 }).contains(prefix);
        match parsed.filter(fits) {
            Some((ip, _)) if ip.is_loopback() || ip.is_multicast() || ip.is_unspecified() => {
                Err("expected an unused address of the hosts' network".to_owned())
            }
            Some((ip, prefix)) => Ok(Self { ip, prefix }),
            None => {
                Err("expected an IP address with the length of its prefix, such as 10.0.0.100/24".to_owned())
            }
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}

/// Why a host cannot have an address.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AddressError {
    /// The process may not change the host's network.
    #[error("--address needs root, or the capabilities NET_ADMIN and NET_RAW")]
    Forbidden,
    /// The host is not in the address's network, or its link is down.
    #[error(
        "no Ethernet interface of this host is up in the network of {0}: connect it there, or correct --address"
    )]
    NoInterface(IpAddr),
    /// It stands for its whole network.
    #[error(
        "{0} is the first or the last address of its network, which no host may have: choose another one for --address"
    )]
    Reserved(IpAddr),
    /// Something else has given this host the address.
    #[error(
        "this host has the address {0} although `outlive` has not added it: remove it, or choose an unused one for --address"
    )]
    Configured(IpAddr),
    /// Another machine answers for it.
    #[error(
        "the machine with the hardware address {by} answers for {ip}: remove the address there, or choose an unused one for --address"
    )]
    Taken {
        /// The address.
        ip: IpAddr,
        /// The hardware address of that machine.
        by: String,
    },
    /// The kernel has refused a call.
    #[error("the address {0} cannot be set: {1}")]
    Refused(IpAddr, io::Error),
}

/// What a host knows about its service's addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Those that it has.
    pub held: Vec<IpAddr>,
    /// Why it lacks one as the owner, or could not take one as a backup.
    pub warning: Option<String>,
}

/// Keeps a service's addresses on this host while it is told to. Dropping it removes them.
pub struct Holder {
    state: Arc<Mutex<State>>,
    wake: SyncSender<()>,
}

struct State {
    addresses: Vec<(Address, Option<Held>)>,
    claim: Option<Claim>,
    /// Since when an obstacle has stood. The last holder's address is none before it has expired.
    hindered_since: Option<Instant>,
    report: Report,
    tell: Box<dyn Fn(&Report) + Send>,
}

struct Claim {
    from: Instant,
    lease_left: Box<dyn Fn() -> Duration + Send>,
}

/// An address that this process has added.
struct Held {
    interface: Interface,
    renewals: u64,
    expires_at: Instant,
}

impl Holder {
    /// `tell` gets each new report.
    ///
    /// # Errors
    /// If this host could never have one of the addresses as it is now.
    pub fn start(
        addresses: &[Address],
        tell: impl Fn(&Report) + Send + 'static,
    ) -> Result<Self, AddressError> {
        let needed = CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW;
        if !capabilities(None).is_ok_and(|sets| sets.effective.contains(needed)) {
            return Err(AddressError::Forbidden);
        }
        // The address of a killed predecessor may still be here, but never as the only one.
        let check = |ip| Interface::of(ip).or_else(|_| unoccupied(ip));
        addresses.iter().try_for_each(|it| check(it.ip).map(drop))?;
        let state = Arc::new(Mutex::new(State {
            addresses: addresses.iter().map(|it| (*it, None)).collect(),
            claim: None,
            hindered_since: None,
            report: Report::default(),
            tell: Box::new(tell),
        }));
        let ((wake, wakes), shared) = (sync_channel(1), Arc::clone(&state));
        let keep = move || {
            let mut pause = Duration::ZERO;
            while wakes.recv_timeout(pause) != Err(RecvTimeoutError::Disconnected) {
                pause = lock(&shared).step();
            }
        };
        let spawned = thread::Builder::new()
            .name("outlive-address".to_owned())
            .spawn(keep);
        spawned.map_err(|error| AddressError::Refused(addresses[0].ip, error))?;
        Ok(Self { state, wake })
    }

    /// Fails if any machine has one of the addresses. Call it for a service that has never run.
    ///
    /// # Errors
    /// What keeps this host from taking them.
    pub fn refuse_taken(&self) -> Result<(), AddressError> {
        lock(&self.state)
            .addresses
            .iter()
            .try_for_each(|(address, _)| vacancy(address.ip).map(drop))
    }

    /// Takes the addresses `from` this time on, and keeps them while some of the lease is left.
    pub fn hold(&self, from: Instant, lease_left: impl Fn() -> Duration + Send + 'static) {
        let mut state = lock(&self.state);
        let lease_left = Box::new(lease_left);
        (state.claim, state.hindered_since) = (Some(Claim { from, lease_left }), None);
        // A step is due already if the channel is full.
        let _ = self.wake.try_send(());
    }

    /// Waits while it `is_wanted`, until this host has the addresses or warns that it lacks one.
    pub fn await_outcome(&self, is_wanted: impl Fn() -> bool) {
        let is_decided = || {
            let state = lock(&self.state);
            state.report.held.len() == state.addresses.len() || state.is_hindered()
        };
        while !is_decided() && is_wanted() {
            thread::sleep(TRY_EVERY / 4);
        }
    }

    /// Removes the addresses from this host.
    pub fn release(&self) {
        let mut state = lock(&self.state);
        (state.claim, state.hindered_since) = (None, None);
        for (address, held) in &mut state.addresses {
            if let Some(Err(error)) = held.take().map(|it| request::remove(*address, &it.interface)) {
                tracing::debug!(%error, %address, "the address has expired, or is about to");
            }
        }
        state.publish(Report::default());
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.release();
    }
}

impl State {
    /// Takes, renews or checks each address. Returns the pause before the next step.
    fn step(&mut self) -> Duration {
        let (claim, mut obstacle) = (self.claim.as_ref(), None);
        for (address, held) in &mut self.addresses {
            let done = match claim {
                Some(claim) if claim.from <= Instant::now() => keep(*address, held, claim),
                Some(_) => Ok(()),
                None => unoccupied(address.ip).map(drop),
            };
            obstacle = obstacle.or(done.err());
        }
        let now = Instant::now();
        self.hindered_since = obstacle.as_ref().map(|_| self.hindered_since.unwrap_or(now));
        let has = |held: &Option<Held>| held.as_ref().is_some_and(|it| now < it.expires_at);
        let held = Vec::from_iter(
            self.addresses
                .iter()
                .filter(|(_, it)| has(it))
                .map(|(it, _)| it.ip),
        );
        let effect = match claim {
            Some(_) => "clients do not find the service",
            None => "this host could not take the service's address",
        };
        let is_lasting = self.is_hindered() || matches!(obstacle, Some(AddressError::NoInterface(_)));
        let warning = obstacle
            .filter(|_| is_lasting)
            .map(|it| format!("{effect}, because {it}"));
        let pause = match claim {
            Some(_) if held.is_empty() && warning.is_some() => CHECK_EVERY,
            Some(_) if held.len() == self.addresses.len() || warning.is_some() => RENEW_EVERY,
            Some(_) => TRY_EVERY,
            None => CHECK_EVERY,
        };
        self.publish(Report { held, warning });
        pause
    }

    fn is_hindered(&self) -> bool {
        self.hindered_since
            .is_some_and(|since| since.elapsed() >= EXPIRES_WITHIN)
    }

    fn publish(&mut self, report: Report) {
        if std::mem::replace(&mut self.report, report) != self.report {
            (self.tell)(&self.report);
        }
    }
}

/// Adds an address that is vacant, or renews it. The kernel drops it with its link, so a renewal
/// may add it too. Once it has expired, another host may have it.
fn keep(address: Address, held: &mut Option<Held>, claim: &Claim) -> Result<(), AddressError> {
    if let Some(expired) = held.take_if(|it| it.expires_at <= Instant::now()) {
        // This fails unless the kernel is late.
        drop(request::remove(address, &expired.interface));
    }
    let interface = match held {
        Some(_) => Interface::of(address.ip)?,
        None => vacancy(address.ip)?,
    };
    let seconds = lifetime((claim.lease_left)());
    if seconds == 0 {
        return Ok(());
    }
    let refused = |error| AddressError::Refused(address.ip, error);
    request::add(address, &interface, seconds, held.is_some()).map_err(refused)?;
    let renewals = held.as_ref().map_or(0, |it| it.renewals + 1);
    let held = held.insert(Held {
        interface,
        renewals,
        expires_at: Instant::now() + Duration::from_secs(seconds),
    });
    match renewals < ANNOUNCED.0 || renewals.is_multiple_of(ANNOUNCED.1) {
        true => neighbours::announce(address.ip, &held.interface).map_err(refused),
        false => Ok(()),
    }
}

/// The seconds for which an address may stay, or zero.
fn lifetime(lease_left: Duration) -> u64 {
    let allowed = lease_left.saturating_add(OUTLASTS_LEASE - KERNEL_IS_LATE);
    allowed.as_secs().min(LONGEST_LIFETIME)
}

/// The interface for an address that this host does not have.
fn unoccupied(ip: IpAddr) -> Result<Interface, AddressError> {
    match own_addresses().any(|own| own == ip) {
        true => Err(AddressError::Configured(ip)),
        false => Interface::of(ip),
    }
}

/// The same for one that no machine has.
fn vacancy(ip: IpAddr) -> Result<Interface, AddressError> {
    let interface = unoccupied(ip)?;
    match neighbours::probe(ip, &interface).map_err(|error| AddressError::Refused(ip, error))? {
        Some(hardware) => Err(AddressError::Taken {
            ip,
            by: hardware.map(|byte| format!("{byte:02x}")).join(":"),
        }),
        None => Ok(interface),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_gone_before_a_successor_may_serve_and_stays_with_the_shortest_lease() {
        for left in (0..8000).map(Duration::from_millis) {
            let seconds = lifetime(left);
            assert!(seconds == 0 || Duration::from_secs(seconds) + KERNEL_IS_LATE <= left + OUTLASTS_LEASE);
        }
        assert_eq!(lifetime(SHORTEST_LEASE - 3 * RENEW_EVERY), 1);
    }

    #[test]
    fn only_an_ordinary_address_with_its_prefix_is_taken() {
        for text in ["10.0.0.100/24", "fd00::7/64"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        for text in [
            "10.0.0.100",
            "10.0.0.100/33",
            "10.0.0.100/0",
            "127.0.0.9/8",
            "ff02::1/64",
            "db/24",
        ] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
