//! The addresses of the pair's other members, as the manager knows them. Sentinel-aware clients ask
//! for them to find further sentinels.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use outlive::Session;
use outlive::status::{MemberState, MemberView};

use super::peer::Face;

/// The manager is asked at most this often.
const FRESH: Duration = Duration::from_secs(1);
/// How long a client waits for the manager. After that it gets the last known addresses: during a
/// takeover, no client may wait for a manager that is down.
const PATIENCE: Duration = Duration::from_millis(100);
/// How long a monitor waits for it. It gets no answer that is older than this, either.
const CHECK: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct Others(Arc<Inner>);

struct Inner {
    session: Session,
    pair: String,
    advertise: String,
    known: Mutex<Known>,
}

/// Another member in its role as a sentinel.
pub(super) struct Sentinel {
    /// The address of its data commands, which identifies it.
    pub(super) member: String,
    pub(super) address: String,
}

#[derive(Default)]
struct Known {
    members: Vec<MemberView>,
    asked_at: Option<Instant>,
    is_asking: bool,
    has_backup: bool,
}

impl Others {
    pub(super) fn new(session: Session, pair: String, advertise: String) -> Self {
        Self(Arc::new(Inner {
            session,
            pair,
            advertise,
            known: Mutex::default(),
        }))
    }

    /// The other members' addresses that have this face. A client that has chosen a sentinel's own
    /// address may not cope with one that also calls itself a server.
    pub(super) async fn sentinels(&self, face: Face) -> Vec<Sentinel> {
        self.refresh(PATIENCE).await;
        let sentinel = |member: &MemberView| {
            let address = match face {
                Face::Member => member.address.clone(),
                Face::Sentinel => member.clients.as_ref()?.sentinel.clone()?,
            };
            let member = member.address.clone();
            Some(Sentinel { member, address })
        };
        self.0.lock().members.iter().filter_map(sentinel).collect()
    }

    /// Whether the pair is known to have a primary, and a backup that would take over.
    pub(super) async fn has_backup(&self) -> bool {
        self.refresh(CHECK).await;
        let known = self.0.lock();
        known.has_backup && known.asked_at.is_some_and(|at| at.elapsed() < CHECK)
    }

    async fn refresh(&self, patience: Duration) {
        let is_due = {
            let mut known = self.0.lock();
            let is_fresh = known.asked_at.is_some_and(|at| at.elapsed() < FRESH);
            !is_fresh && !std::mem::replace(&mut known.is_asking, true)
        };
        if is_due {
            let inner = self.0.clone();
            let asked = tokio::task::spawn_blocking(move || inner.ask());
            // If this takes longer, the answer is there for the next client.
            let _ = tokio::time::timeout(patience, asked).await;
        }
    }
}

impl Inner {
    fn ask(&self) {
        let status = self.session.status();
        let mut known = self.lock();
        (known.is_asking, known.has_backup) = (false, false);
        known.asked_at = Some(Instant::now());
        if let Ok(status) = status {
            let pair = status.pairs.into_iter().find(|pair| pair.name == self.pair);
            let (is_paused, members) = pair
                .map(|pair| (pair.is_paused, pair.members))
                .unwrap_or_default();
            let is_fit = |it: &MemberView| {
                it.state == MemberState::Backup && it.why.is_empty() && it.warning.is_empty()
            };
            let is_served = members.iter().any(|it| it.state == MemberState::Primary);
            known.has_backup = !is_paused && is_served && members.iter().any(is_fit);
            known.members = members;
            known.members.retain(|member| member.address != self.advertise);
        }
    }

    /// Ignores lock poisoning: the data is consistent after each statement.
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
