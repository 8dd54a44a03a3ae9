//! A connection that uses pinned memory as an RDMA adapter does, without the unit's code.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive_fabric::verbs::{Cached, Pin, Uncached};
use outlive_fabric::{
    Admission, CloseReason, Connection, ConnectionId, ExposedPart, Exposure, Refusal, RemoteKey, Ticket,
};

use crate::rig::{PATIENCE, Rig};

/// Far above the numbers of the TCP listener.
static NEXT_ID: AtomicU64 = AtomicU64::new(1 << 32);

pub(crate) struct Adapter {
    pub(crate) exposure: Arc<dyn Exposure>,
    pub(crate) data: RemoteKey,
    pub(crate) metadata: RemoteKey,
    pub(crate) pin: Pin,
    data_len: u64,
    cached: Option<Cached>,
    link: Arc<Link>,
    unit: Arc<dyn Admission>,
}

struct Link {
    id: ConnectionId,
    /// Runs before a stop is confirmed.
    at_stop: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Adapter {
    pub(crate) fn connect(rig: &Rig, ticket: &Ticket) -> Self {
        let link = Arc::new(Link {
            id: ConnectionId(NEXT_ID.fetch_add(1, Ordering::Relaxed)),
            at_stop: Mutex::default(),
        });
        let unit = rig.unit.admission();
        let admitted = unit.admit(ticket, Arc::clone(&link) as _).unwrap();
        let of = |part| admitted.session.access.iter().find(|it| it.part == part).unwrap();
        Self {
            data: of(ExposedPart::Data).key,
            data_len: of(ExposedPart::Data).len,
            metadata: of(ExposedPart::Metadata).key,
            exposure: admitted.exposure,
            pin: Arc::new(|_| Ok(())),
            cached: None,
            link,
            unit,
        }
    }

    pub(crate) fn ask(&mut self) -> Result<(), Uncached> {
        self.cached = Some(self.exposure.cache(&self.pin)?);
        Ok(())
    }

    pub(crate) fn attached(mut self) -> Self {
        poll(|| self.ask().ok());
        self
    }

    pub(crate) fn refusal(&mut self) -> String {
        poll(|| match self.ask().unwrap_err() {
            Uncached::Loading => None,
            Uncached::Refused(reason) => Some(reason),
        })
    }

    pub(crate) fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), Refusal> {
        self.land(offset, bytes);
        self.exposure.written(self.data, offset, bytes.len() as u64)
    }

    /// A write whose request never arrives. The unit learns of it when it stops the connection.
    pub(crate) fn write_without_request(&self, offset: u64, bytes: &[u8]) {
        self.land(offset, bytes);
        let (exposure, key, len) = (Arc::clone(&self.exposure), self.data, bytes.len() as u64);
        *self.link.at_stop.lock().unwrap() = Some(Box::new(move || drop(exposure.written(key, offset, len))));
    }

    pub(crate) fn land(&self, offset: u64, bytes: &[u8]) {
        for (file, at, part) in self.parts(self.data, offset, bytes.len()) {
            file.write_all_at(&bytes[part], at).unwrap();
        }
    }

    pub(crate) fn persist(&self) -> Result<(), Refusal> {
        self.exposure.persist(self.data, 0, self.data_len)
    }

    pub(crate) fn read(&self, key: RemoteKey, offset: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0xee; len];
        for (file, at, part) in self.parts(key, offset, len) {
            file.read_exact_at(&mut bytes[part], at).unwrap();
        }
        bytes
    }

    pub(crate) fn all(&self) -> Vec<u8> {
        self.read(self.data, 0, self.data_len.try_into().unwrap())
    }

    /// Each part of an access: its memory, its offset there, and its place in the buffer.
    fn parts(
        &self,
        key: RemoteKey,
        offset: u64,
        len: usize,
    ) -> impl Iterator<Item = (&File, u64, Range<usize>)> {
        let ranges = self.cached.as_ref().unwrap().ranges.iter();
        ranges.filter_map(move |(memory, range)| {
            let (start, end) = (
                offset.max(range.offset),
                (offset + len as u64).min(range.offset + range.len),
            );
            let index = |at| usize::try_from(at - offset).unwrap();
            (range.key == key && start < end).then(|| {
                (
                    memory.file(),
                    range.at + start - range.offset,
                    index(start)..index(end),
                )
            })
        })
    }
}

impl Drop for Adapter {
    fn drop(&mut self) {
        self.unit.closed(self.link.id, CloseReason::Closed);
    }
}

impl Connection for Link {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn peer(&self) -> String {
        "an adapter".to_owned()
    }

    fn stop(&self, _: Refusal) {}

    fn await_stopped(&self, _: Duration) -> bool {
        if let Some(at_stop) = self.at_stop.lock().unwrap().take() {
            at_stop();
        }
        true
    }
}

/// The loader announces nothing, so clients ask again.
pub(crate) fn poll<T>(mut ask: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(began.elapsed() < 2 * PATIENCE, "it did not happen");
        std::thread::sleep(Duration::from_millis(5));
    }
}
