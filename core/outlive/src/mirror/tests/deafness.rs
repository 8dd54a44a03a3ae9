//! Connections on which a test can withhold or delay what a unit sends, and count what it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive_fabric::tcp::{self, ConnectOptions, TcpEndpoint};
use outlive_fabric::testing::{Interpose, Interposed, Post, TestTarget};
use outlive_fabric::verbs::Buffer;
use outlive_fabric::{Completion, Endpoint, FabricError, OpId, Ticket};
use outlive_layout::Ranges;

use super::Unit;

/// Addresses from which nothing arrives.
static UNHEARD: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// What was read or summed at each address.
static READ: Mutex<BTreeMap<String, Ranges>> = Mutex::new(BTreeMap::new());

/// How many different bytes a unit had to read since the last call.
pub(super) fn take_read_bytes(unit: &Unit) -> u64 {
    let address = unit.listener.as_ref().expect("it runs").local_addr().to_string();
    let read = READ.lock().unwrap().remove(&address).unwrap_or_default();
    read.iter().map(|range| range.end - range.start).sum()
}

/// Until this is dropped, nothing arrives from a unit. The unit still gets what is sent.
pub(super) struct Unheard(String);

impl Unheard {
    pub(super) fn of(unit: &Unit) -> Self {
        let address = unit.listener.as_ref().expect("it runs").local_addr().to_string();
        UNHEARD.lock().unwrap().insert(address.clone());
        Self(address)
    }
}

impl Drop for Unheard {
    fn drop(&mut self) {
        UNHEARD.lock().unwrap().remove(&self.0);
    }
}

/// Until this is dropped, a unit stops at its next flush, and says nothing.
pub(super) struct Paused {
    target: Arc<TestTarget>,
    _unheard: Unheard,
}

impl Paused {
    pub(super) fn of(unit: &Unit) -> Self {
        unit.target.memory().hold_flushes(true);
        Self {
            target: Arc::clone(&unit.target),
            _unheard: Unheard::of(unit),
        }
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        self.target.memory().hold_flushes(false);
    }
}

/// Addresses whose completions arrive one at a time, and the interval between two.
static TRICKLING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
pub(super) const TRICKLE_EVERY: Duration = Duration::from_millis(100);

/// Until this is dropped, a unit completes its operations as behind a slow link.
pub(super) struct Trickling(String);

impl Trickling {
    pub(super) fn of(unit: &Unit) -> Self {
        let address = unit.listener.as_ref().expect("it runs").local_addr().to_string();
        TRICKLING.lock().unwrap().insert(address.clone());
        Self(address)
    }
}

impl Drop for Trickling {
    fn drop(&mut self) {
        TRICKLING.lock().unwrap().remove(&self.0);
    }
}

struct Ear {
    /// Completions that are held back, and when the last one was passed on.
    delayed: Vec<Completion>,
    trickled: Instant,
    address: String,
    /// Held as by an adapter, until the unit has answered.
    borrowed: Vec<Buffer>,
}

impl Ear {
    fn hears(&self) -> bool {
        !UNHEARD.lock().unwrap().contains(&self.address)
    }

    fn await_hearing(&self) {
        while !self.hears() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Interpose<TcpEndpoint> for Ear {
    fn post(&mut self, inner: &mut TcpEndpoint, post: Post<'_>) -> Result<OpId, FabricError> {
        if let Post::Read(_, offset, len) | Post::Checksum(_, offset, len) = post {
            let mut read = READ.lock().unwrap();
            read.entry(self.address.clone())
                .or_default()
                .insert(offset..offset + u64::from(len));
        }
        post.on(inner)
    }

    fn lend(&mut self, buffers: &[Buffer]) {
        self.borrowed.extend_from_slice(buffers);
    }

    fn end_loans(&mut self, _: &mut TcpEndpoint) -> Result<(), FabricError> {
        match self.borrowed.is_empty() {
            true => Ok(()),
            false => Err(FabricError::Lost(std::io::Error::other("it is still sending"))),
        }
    }

    fn poll(&mut self, inner: &mut TcpEndpoint, into: &mut Vec<Completion>) -> Result<usize, FabricError> {
        if !self.delayed.is_empty() || TRICKLING.lock().unwrap().contains(&self.address) {
            inner.poll(&mut self.delayed)?;
            if self.delayed.is_empty() || self.trickled.elapsed() < TRICKLE_EVERY {
                return Ok(0);
            }
            self.trickled = Instant::now();
            into.push(self.delayed.remove(0));
            return Ok(1);
        }
        match self.hears() {
            true => inner.poll(into).inspect(|count| {
                if *count > 0 {
                    self.borrowed.clear();
                }
            }),
            false => inner.flush().map(|()| 0),
        }
    }

    fn wait(
        &mut self,
        inner: &mut TcpEndpoint,
        into: &mut Vec<Completion>,
        timeout: Duration,
    ) -> Result<usize, FabricError> {
        if self.hears() {
            return inner.wait(into, timeout);
        }
        inner.flush()?;
        std::thread::sleep(timeout.min(Duration::from_millis(10)));
        Ok(0)
    }

    fn redeem(&mut self, inner: &mut TcpEndpoint, ticket: &Ticket) -> Result<(), FabricError> {
        self.await_hearing();
        inner.redeem(ticket)
    }
}

pub(super) fn connect(
    address: &str,
    ticket: &Ticket,
    options: &ConnectOptions,
) -> Result<Box<dyn Endpoint>, FabricError> {
    let hooks = Ear {
        address: address.to_owned(),
        borrowed: Vec::new(),
        delayed: Vec::new(),
        trickled: Instant::now(),
    };
    hooks.await_hearing();
    let inner = Box::new(tcp::connect(address, ticket, options)?);
    Ok(Box::new(Interposed { hooks, inner }))
}
