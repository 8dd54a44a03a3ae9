//! Finds out whether new clients could get in. A backup that follows well is of no use otherwise.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outlive_pair::Role;
use tokio::sync::Semaphore;

use super::shared::Shared;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A backup needs one place in so many for the clients that a takeover brings.
const SPARE_FRACTION: usize = 8;

/// The state of one listener.
pub(super) struct Door {
    address: SocketAddr,
    places: usize,
    /// A permit for each further client.
    pub(super) room: Arc<Semaphore>,
    /// The last accept has failed.
    pub(super) is_stuck: AtomicBool,
}

impl Door {
    pub(super) fn new(address: SocketAddr, max_clients: usize) -> Arc<Self> {
        let places = max_clients.min(Semaphore::MAX_PERMITS);
        Arc::new(Self {
            address,
            places,
            room: Arc::new(Semaphore::new(places)),
            is_stuck: AtomicBool::new(false),
        })
    }

    fn obstacle(&self, is_backup: bool) -> Option<String> {
        let Self { address, places, .. } = self;
        // A listener stays open when its address leaves the host.
        let mut any_port = *address;
        any_port.set_port(0);
        if UdpSocket::bind(any_port).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable) {
            return Some(format!(
                "this host no longer has the address {}, at which it listens: add it again",
                address.ip()
            ));
        }
        if self.is_stuck.load(Ordering::Relaxed) {
            return Some(format!(
                "it cannot accept clients at {address}: raise its limit on open files"
            ));
        }
        (is_backup && self.room.available_permits() <= places / SPARE_FRACTION).then(|| {
            format!(
                "it is at or near its limit of {places} clients at {address}, and would refuse the primary's: \
                 close idle connections, or raise --max-clients and the limit on open files"
            )
        })
    }
}

/// Has the status and the log say what keeps clients out, or their writes.
pub(super) async fn watch(doors: Vec<Arc<Door>>, shared: Arc<Shared>) {
    let mut told = None;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let is_backup = shared.member.role().role == Role::Backup;
        let obstacle = doors.iter().find_map(|door| door.obstacle(is_backup));
        let obstacle = obstacle.or_else(|| crate::memory::shortage(shared.stats.data()));
        if obstacle != told {
            obstacle.iter().for_each(|why| tracing::warn!("{why}"));
            shared.member.warn_of_listener(obstacle.clone());
            told = obstacle;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_another_host_and_failed_accepts_are_obstacles() {
        let at = |address: &str| Door::new(address.parse().unwrap(), 100);
        let (door, gone) = (at("127.0.0.1:1"), at("192.0.2.77:1"));
        assert_eq!(
            (door.obstacle(true), at("0.0.0.0:1").obstacle(true)),
            (None, None)
        );
        // A host may be set up to bind any address.
        let binds = UdpSocket::bind("192.0.2.77:0").is_ok();
        assert_eq!(gone.obstacle(false).is_none(), binds);
        door.is_stuck.store(true, Ordering::Relaxed);
        assert!(door.obstacle(false).unwrap().contains("cannot accept"));
    }
}
