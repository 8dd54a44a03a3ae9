//! Removes the expired keys that the clients' writes leave behind, as in an idle pair.
//!
//! Every journal entry removes a few expired keys, in each member alike. So the primary only has to
//! journal entries without any other effect.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use outlive_pair::{Member, Request, Role};

use crate::request::encode;
use crate::stats::Stats;

/// The time between two checks. Writes have as long to remove an expired key by themselves.
const SWEEP_EVERY_MS: u64 = 1000;
/// Most entries of one commit. A client may have to wait for them.
const MAX_ENTRIES: usize = 64;

pub(super) async fn sweep(member: Member, stats: Arc<Stats>) {
    // The pair's clock can be ahead of this host's, or behind it. Each entry shows by how much.
    let ahead_now = || stats.store_ms.get().wrapping_sub(host_ms()).cast_signed();
    let mut ahead_ms = 0;
    loop {
        tokio::time::sleep(Duration::from_millis(SWEEP_EVERY_MS)).await;
        ahead_ms = ahead_now().max(ahead_ms);
        let mut entries = 1;
        while member.role().role == Role::Primary
            && stats.has_expired_by(
                host_ms()
                    .saturating_add_signed(ahead_ms)
                    .saturating_sub(SWEEP_EVERY_MS),
            )
            && journal(&member, entries).await.is_some()
        {
            ahead_ms = ahead_now();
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

fn host_ms() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
