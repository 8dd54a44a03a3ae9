//! The load during a fault.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::Zones;
use super::client::{Client, Request};
use crate::error::Result;

const WRITE_EVERY: Duration = Duration::from_millis(10);
/// The writer then tries the other member.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);

/// A thread that writes steadily to whichever server accepts it, until this is dropped.
pub(super) struct Writer(Arc<AtomicU64>);

impl Writer {
    pub(super) fn start(request: Request, addresses: Vec<SocketAddr>) -> Self {
        let writer = Self(Arc::default());
        let count = Arc::downgrade(&writer.0);
        std::thread::spawn(move || {
            let (mut connected, mut at) = (None, 0);
            while let Some(count) = count.upgrade() {
                let began = Instant::now();
                let connect = || Client::connect(addresses[at], request, 0, WRITE_TIMEOUT).ok();
                if let Some(mut client) = connected.take().or_else(connect)
                    && client.succeed().is_ok()
                {
                    count.fetch_add(1, Ordering::Relaxed);
                    connected = Some(client);
                } else {
                    at = (at + 1) % addresses.len();
                }
                sleep(WRITE_EVERY.saturating_sub(began.elapsed()));
            }
        });
        writer
    }

    /// The number of acknowledged writes.
    pub(super) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn await_write(&self, zones: &Zones<'_>) -> Result<()> {
        let before = self.count();
        zones.wait_for("a write", || Ok((self.count() > before).then_some(())))
    }
}
