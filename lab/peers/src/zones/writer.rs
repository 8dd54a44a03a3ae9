//! The load during a fault.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::Zones;
use super::client::{Client, Request};
use crate::error::Result;

pub(super) const WRITE_EVERY: Duration = Duration::from_millis(10);
/// The writer then tries the other member.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);

/// A thread that writes steadily to whichever server accepts it, until this is dropped.
pub(super) struct Writer(Arc<Writes>);

#[derive(Default)]
struct Writes {
    count: AtomicU64,
    longest_wait_us: AtomicU64,
}

impl Writer {
    pub(super) fn start(request: Request, addresses: Vec<SocketAddr>) -> Self {
        let writer = Self(Arc::default());
        let writes = Arc::downgrade(&writer.0);
        std::thread::spawn(move || {
            let (mut connected, mut at, mut first_attempt) = (None, 0, None);
            while let Some(writes) = writes.upgrade() {
                let began = Instant::now();
                let connect = || Client::connect(addresses[at], request, 0, WRITE_TIMEOUT).ok();
                if let Some(mut client) = connected.take().or_else(connect)
                    && client.succeed().is_ok()
                {
                    let wait_us = first_attempt.take().unwrap_or(began).elapsed().as_micros();
                    writes
                        .longest_wait_us
                        .fetch_max(wait_us.try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
                    writes.count.fetch_add(1, Ordering::Release);
                    connected = Some(client);
                } else {
                    first_attempt.get_or_insert(began);
                    at = (at + 1) % addresses.len();
                }
                sleep(WRITE_EVERY.saturating_sub(began.elapsed()));
            }
        });
        writer
    }

    /// The number of acknowledged writes.
    pub(super) fn count(&self) -> u64 {
        self.0.count.load(Ordering::Acquire)
    }

    /// The longest time that a write took with all its attempts, since the last call.
    pub(super) fn take_longest_wait(&self, zones: &Zones<'_>) -> Result<Duration> {
        self.await_write(zones)?;
        Ok(Duration::from_micros(
            self.0.longest_wait_us.swap(0, Ordering::Relaxed),
        ))
    }

    pub(super) fn await_write(&self, zones: &Zones<'_>) -> Result<()> {
        let before = self.count();
        zones.wait_for("a write", || Ok((self.count() > before).then_some(())))
    }
}
