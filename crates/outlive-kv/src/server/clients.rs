//! The table of connected clients.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::Notify;

use super::peer::{Face, Peer};
use crate::error::CommandError;
use crate::waiters::Waiters;

/// The table of all connections.
#[derive(Default)]
pub(super) struct Clients {
    next: AtomicU64,
    connected: Mutex<BTreeMap<u64, Connected>>,
}

struct Connected {
    address: SocketAddr,
    local_address: SocketAddr,
    since: Instant,
    name: Bytes,
    library: Bytes,
    library_version: Bytes,
    handle: Handle,
}

/// What a connection shares with the table, so that its commands need not lock the whole.
#[derive(Clone, Default)]
pub(super) struct Handle {
    /// Ends the connection at once, whatever it waits for.
    pub(super) kill: Arc<Notify>,
    activity: Arc<Mutex<Activity>>,
}

/// The state of a connection after its latest command: see [`Peer`].
#[derive(Clone, Copy, Default)]
pub(super) struct Activity {
    pub(super) at: Option<Instant>,
    pub(super) command: Option<&'static str>,
    pub(super) database: usize,
    pub(super) resp3: bool,
    pub(super) subscribed: [usize; 3],
    pub(super) queued: Option<usize>,
}

/// A condition that selects clients.
pub(super) enum Filter<'a> {
    Id(u64),
    Except(u64),
    Address(&'a [u8]),
    LocalAddress(&'a [u8]),
    IsSubscriber(bool),
    /// A link of Redis's replication, which no client is.
    Replication,
}

impl Handle {
    /// Ignores lock poisoning: the value is only ever replaced whole.
    pub(super) fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clients {
    pub(super) fn enter(&self, address: SocketAddr, local_address: SocketAddr, face: Face) -> Peer {
        let id = self.next.fetch_add(1, Ordering::Relaxed) + 1;
        let handle = Handle::default();
        let connected = Connected {
            address,
            local_address,
            since: Instant::now(),
            name: Bytes::new(),
            library: Bytes::new(),
            library_version: Bytes::new(),
            handle: handle.clone(),
        };
        self.lock().insert(id, connected);
        Peer::new(id, face, handle)
    }

    pub(super) fn leave(&self, id: u64) {
        self.lock().remove(&id);
    }

    pub(super) fn len(&self) -> usize {
        self.lock().len()
    }

    pub(super) fn set_name(&self, id: u64, name: &[u8]) -> Result<(), CommandError> {
        let text = printable(name).ok_or(CommandError::ClientName)?;
        self.change(id, |client| client.name = text);
        Ok(())
    }

    /// The name that the client has given itself.
    pub(super) fn name(&self, id: u64) -> Option<Bytes> {
        let name = self.lock().get(&id).map(|client| client.name.clone());
        name.filter(|name| !name.is_empty())
    }

    /// The client's name, and the name and version of its library. Each may be empty.
    pub(super) fn names(&self, id: u64) -> [Bytes; 3] {
        let names =
            |client: &Connected| [&client.name, &client.library, &client.library_version].map(Bytes::clone);
        self.lock().get(&id).map(names).unwrap_or_default()
    }

    /// Sets the name or the version of the client's library.
    pub(super) fn set_info(&self, id: u64, attribute: &[u8], value: &[u8]) -> Result<(), CommandError> {
        let attribute = String::from_utf8_lossy(attribute).to_ascii_lowercase();
        match (&attribute[..], printable(value)) {
            ("lib-name", Some(text)) => self.change(id, |client| client.library = text),
            ("lib-ver", Some(text)) => self.change(id, |client| client.library_version = text),
            ("lib-name" | "lib-ver", None) => return Err(CommandError::ClientAttribute(attribute)),
            _ => return Err(CommandError::UnknownClientAttribute(attribute)),
        }
        Ok(())
    }

    /// A line for each client that passes all filters, as `CLIENT LIST` has them.
    pub(super) fn describe(&self, filters: &[Filter<'_>], waiters: &Waiters) -> String {
        let ids = match filters {
            [Filter::Id(id)] => *id..=*id,
            _ => 0..=u64::MAX,
        };
        let mut text = String::new();
        for (id, client) in self.lock().range(ids) {
            if client.passes(*id, filters) {
                client.describe(*id, waiters.is_queued(*id), &mut text);
            }
        }
        text
    }

    /// Disconnects the clients that pass all filters, and returns their ids. The `caller` has to
    /// end its own connection, after its reply.
    pub(super) fn kill(&self, filters: &[Filter<'_>], caller: u64, waiters: &Waiters) -> Vec<u64> {
        let mut killed = Vec::new();
        self.lock().retain(|&id, client| {
            let passes = client.passes(id, filters);
            if passes && id != caller {
                // Its connection may notice only after the caller's next push.
                waiters.cancel(id);
                client.handle.kill.notify_one();
            }
            killed.extend(passes.then_some(id));
            !passes
        });
        killed
    }

    fn change(&self, id: u64, change: impl FnOnce(&mut Connected)) {
        if let Some(client) = self.lock().get_mut(&id) {
            change(client);
        }
    }

    /// Ignores lock poisoning: each change of the map is a single statement, so a panic elsewhere
    /// leaves it consistent.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Connected>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connected {
    fn passes(&self, id: u64, filters: &[Filter<'_>]) -> bool {
        filters.iter().all(|filter| match *filter {
            Filter::Id(wanted) => id == wanted,
            Filter::Except(spared) => id != spared,
            Filter::Address(text) => self.address.to_string().as_bytes() == text,
            Filter::LocalAddress(text) => self.local_address.to_string().as_bytes() == text,
            Filter::IsSubscriber(wanted) => (self.handle.activity().subscribed != [0; 3]) == wanted,
            Filter::Replication => false,
        })
    }

    fn describe(&self, id: u64, is_blocked: bool, text: &mut String) {
        let activity = *self.handle.activity();
        let [channels, patterns, shards] = activity.subscribed;
        let flags = [
            (channels + patterns + shards > 0, 'P'),
            (activity.queued.is_some(), 'x'),
            (is_blocked, 'b'),
        ];
        let flags: String = flags
            .iter()
            .filter_map(|(is_set, flag)| is_set.then_some(flag))
            .collect();
        let lossy = String::from_utf8_lossy;
        let _ = writeln!(
            text,
            "id={id} addr={} laddr={} name={} age={} idle={} flags={} db={} sub={channels} psub={patterns} \
             multi={} cmd={} user=default resp={} lib-name={} lib-ver={} ssub={shards}",
            self.address,
            self.local_address,
            lossy(&self.name),
            self.since.elapsed().as_secs(),
            activity.at.unwrap_or(self.since).elapsed().as_secs(),
            if flags.is_empty() { "N" } else { &flags },
            activity.database,
            activity.queued.map_or(-1, usize::cast_signed),
            activity.command.unwrap_or("NULL"),
            if activity.resp3 { 3 } else { 2 },
            lossy(&self.library),
            lossy(&self.library_version),
        );
    }
}

/// Checks that a text cannot break the lines of `CLIENT LIST`. Long names are refused, because they
/// stay in memory.
fn printable(text: &[u8]) -> Option<Bytes> {
    const MAX_NAME_BYTES: usize = 1024;
    let fine = text.len() <= MAX_NAME_BYTES && text.iter().all(u8::is_ascii_graphic);
    fine.then(|| Bytes::copy_from_slice(text))
}
