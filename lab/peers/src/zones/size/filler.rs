//! Fills a store at full speed, also across a takeover.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use crate::error::{PeerError, Result};
use crate::redis_server::RedisServer;
use crate::zones::{LOOK_EVERY, PATIENCE, Zones};

const CLIENTS: usize = 4;
const REQUEST_BYTES: usize = 200_000;
const KEY_BYTES: usize = 12;

pub(super) struct Filler {
    value: String,
    requests: usize,
    keys_per_request: usize,
}

impl Filler {
    pub(super) fn new(state_bytes: usize, value_bytes: usize) -> Self {
        let keys_per_request = REQUEST_BYTES.div_ceil(KEY_BYTES + value_bytes);
        Self {
            value: "x".repeat(value_bytes),
            requests: state_bytes.div_ceil(keys_per_request * (KEY_BYTES + value_bytes)),
            keys_per_request,
        }
    }

    /// The bytes of all keys and values.
    pub(super) fn bytes(&self) -> u64 {
        (self.requests * self.keys_per_request * (KEY_BYTES + self.value.len())) as u64
    }

    /// Sets each key once, at whichever server accepts it. Returns true if `is_enough` ended that.
    pub(super) fn run(
        &self,
        zones: &Zones<'_>,
        addresses: [SocketAddr; 2],
        is_enough: impl Fn() -> bool,
    ) -> Result<bool> {
        let ends = &AtomicBool::new(false);
        std::thread::scope(|scope| {
            let clients: [_; CLIENTS] =
                std::array::from_fn(|first| scope.spawn(move || self.send(first, addresses, ends)));
            while !clients.iter().all(|client| client.is_finished()) {
                ends.fetch_or(is_enough() || zones.stage.check().is_err(), Ordering::Relaxed);
                std::thread::sleep(LOOK_EVERY);
            }
            clients
                .into_iter()
                .try_for_each(|client| client.join().expect("a client does not panic"))
        })?;
        zones.stage.check()?;
        Ok(ends.load(Ordering::Relaxed))
    }

    fn send(&self, first: usize, mut addresses: [SocketAddr; 2], ends: &AtomicBool) -> Result<()> {
        let (mut connected, mut number, mut answered) = (None, first, Instant::now());
        while number < self.requests && !ends.load(Ordering::Relaxed) {
            let mut request = redis::cmd("MSET");
            for key in number * self.keys_per_request..(number + 1) * self.keys_per_request {
                request.arg(format!("{key:0KEY_BYTES$}")).arg(&self.value);
            }
            let connection = connected
                .take()
                .map_or_else(|| RedisServer::connect(addresses[0]), Ok);
            let sent = connection.and_then(|mut connection| {
                connection.set_read_timeout(Some(PATIENCE))?;
                request.exec(&mut connection)?;
                Ok::<_, PeerError>(connection)
            });
            match sent {
                Ok(connection) => {
                    (connected, number, answered) = (Some(connection), number + CLIENTS, Instant::now())
                }
                Err(error) if answered.elapsed() > PATIENCE => return Err(error),
                Err(_) => {
                    addresses.reverse();
                    std::thread::sleep(LOOK_EVERY);
                }
            }
        }
        Ok(())
    }
}
