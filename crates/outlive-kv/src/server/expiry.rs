//! Removes the expired keys that the clients' writes leave behind, as in an idle pair.
//!
//! Every journal entry removes a few expired keys, in each member alike. So the primary only has to
//! journal entries without any other effect.

use std::sync::Arc;
use std::time::Duration;

use outlive_pair::{Member, Request, Role};

use crate::request::encode;
use crate::stats::Stats;

/// The time between two checks. Writes have as long to remove an expired key by themselves.
const SWEEP_EVERY_MS: u64 = 1000;
/// Most entries of one commit. A client may have to wait for them.
const MAX_ENTRIES: usize = 64;

pub(super) async fn sweep(member: Member, stats: Arc<Stats>) {
    loop {
        tokio::time::sleep(Duration::from_millis(SWEEP_EVERY_MS)).await;
        let mut entries = 1;
        while member.role().role == Role::Primary
            && stats.has_expired_by(member.now_ms().saturating_sub(SWEEP_EVERY_MS))
            && journal(&member, entries).await.is_some()
        {
            entries = MAX_ENTRIES.min(4 * entries);
        }
    }
}

/// Commits empty entries. `None` if the pair refuses them, as it does if it is
/// full. A full pair tidies its state by itself.
async fn journal(member: &Member, entries: usize) -> Option<()> {
    let (entry, mut replies) = (encode(&["outlive.replied", ""]), Vec::new());
    for _ in 0..entries {
        replies.push(member.send(Request::plain(entry.clone())).await.ok()?);
    }
    for reply in replies {
        reply.await.ok().filter(Vec::is_empty)?;
    }
    Some(())
}
