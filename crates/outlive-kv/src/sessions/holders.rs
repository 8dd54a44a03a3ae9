//! Which connection holds which session at the primary.
//!
//! A proxy may connect again while requests of its earlier connection are still queued. Those must
//! not run after the new connection has read the session's replies. Nor may a connection go on
//! after this member has lost and regained its role, because some of its requests were refused
//! meanwhile.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{SessionId, Sessions, Tag};

/// A session ends once no connection has held it for this long. Its proxy has probably died.
const ABANDONED_AFTER_MS: u64 = 600_000;
/// The time between two searches for such sessions.
const SEARCH_EVERY_MS: u64 = 60_000;
/// From this number of sessions on, those without a connection end after [`SEARCH_EVERY_MS`]. A
/// proxy has given up by then, so it does not take a missing session for one that never was.
const MAX_SESSIONS: usize = 100_000;
/// Most sessions that end in one journal entry, which takes 8 bytes for each.
const MAX_ABANDONED: usize = 2000;
/// How many expelled clients are remembered. Their proxies ask within moments.
const MAX_EXPELLED: usize = 10_000;

/// The table that the service and the connections share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Holders(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    /// The newest link of each session.
    links: HashMap<SessionId, u32>,
    /// When a search has first found each of the other sessions without a connection.
    unheld_since_ms: HashMap<SessionId, u64>,
    next_search_ms: u64,
    expelled: VecDeque<SessionId>,
}

impl Holders {
    /// Lets a link hold its session, unless a newer one does.
    pub(crate) fn claim(&self, session: SessionId, link: u32) {
        let mut table = self.lock();
        table.unheld_since_ms.remove(&session);
        let holder = table.links.entry(session).or_default();
        *holder = link.max(*holder);
    }

    pub(crate) fn holds(&self, session: &SessionId, link: u32) -> bool {
        self.lock().links.get(session) == Some(&link)
    }

    /// Whether a request with this tag may run. The opening of its session, which it did not wait
    /// for, may have been refused.
    pub(crate) fn admit(&self, tag: &Tag, sessions: &Sessions) -> bool {
        self.holds(&tag.session, tag.link) && sessions.kept(&tag.session).is_some()
    }

    /// Ends a link's claim. Returns whether it still held the session.
    pub(crate) fn release(&self, session: &SessionId, link: u32) -> bool {
        let links = &mut self.lock().links;
        links.get(session) == Some(&link) && links.remove(session).is_some()
    }

    /// Ends every claim, because this member is no longer primary.
    pub(crate) fn dismiss(&self) {
        let mut table = self.lock();
        table.links.clear();
        table.unheld_since_ms.clear();
    }

    /// Notes that this member has disconnected a client on purpose, so its proxy must not go on.
    pub(crate) fn expel(&self, session: SessionId) {
        let expelled = &mut self.lock().expelled;
        expelled.truncate(MAX_EXPELLED - 1);
        expelled.push_front(session);
    }

    pub(crate) fn is_expelled(&self, session: &SessionId) -> bool {
        self.lock().expelled.contains(session)
    }

    /// The sessions that should end now, but at most `limit`.
    pub(crate) fn abandoned(&self, sessions: &Sessions, now_ms: u64, limit: usize) -> Vec<SessionId> {
        let mut table = self.lock();
        if now_ms < table.next_search_ms {
            return Vec::new();
        }
        let since_ms = |id| {
            table
                .unheld_since_ms
                .get(&id)
                .map_or(now_ms, |since_ms| *since_ms)
        };
        let unheld = sessions.ids().filter(|id| !table.links.contains_key(id));
        let mut unheld: Vec<_> = unheld.map(|id| (since_ms(id), id)).collect();
        unheld.sort_unstable();
        table.unheld_since_ms = unheld.iter().map(|(since_ms, id)| (*id, *since_ms)).collect();
        let after_ms = match sessions.len() >= MAX_SESSIONS {
            true => SEARCH_EVERY_MS,
            false => ABANDONED_AFTER_MS,
        };
        let due = unheld.partition_point(|(since_ms, _)| now_ms >= since_ms + after_ms);
        let ended = due.min(limit).min(MAX_ABANDONED);
        table.next_search_ms = now_ms + if ended < due { 0 } else { SEARCH_EVERY_MS };
        unheld[..ended].iter().map(|(_, id)| *id).collect()
    }

    /// Ignores lock poisoning: no change of the table can fail halfway.
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::Change;

    #[test]
    fn only_the_newest_link_holds_a_session_and_only_while_the_member_is_primary() {
        let (holders, session) = (Holders::default(), [1; 8]);
        holders.claim(session, 2);
        holders.claim(session, 1);
        assert!(!holders.holds(&session, 1) && !holders.release(&session, 1));
        assert!(holders.holds(&session, 2));
        holders.dismiss();
        assert!(!holders.holds(&session, 2));
    }

    #[test]
    fn a_session_is_abandoned_only_after_a_long_time_without_a_connection() {
        let (holders, mut sessions) = (Holders::default(), Sessions::default());
        let [held, returning, left] = [[1; 8], [2; 8], [3; 8]];
        for session in [held, returning, left] {
            let abandoned = vec![];
            sessions.change(Change::Open { session, abandoned });
        }
        holders.claim(held, 0);
        let start_ms = 10 * ABANDONED_AFTER_MS;
        assert!(holders.abandoned(&sessions, start_ms, 9).is_empty());
        holders.claim(returning, 1);
        holders.release(&returning, 1);
        assert_eq!(
            holders.abandoned(&sessions, start_ms + ABANDONED_AFTER_MS, 9),
            [left]
        );
    }
}
