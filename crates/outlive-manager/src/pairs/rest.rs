//! Members that have nothing new to say report less often. So that orders reach them as soon as
//! others, they keep a call open that ends when they have a reason to report.

use std::sync::Arc;
use std::time::Duration;

use outlive_proto::v1::{MemberState, MemberStatus};
use tokio::time::{Instant, timeout_at};

use super::{Member, Pairs, change_member};

/// See `ReportMemberResponse.rest_ms`. Reports then come every 0.8 s. After a second without one,
/// the member's connection would send pings instead.
pub(super) const REST_MS: u64 = 600;

impl Pairs {
    /// Waits for at most `wait`, until the member may have new orders. This is no sign of life.
    pub(super) async fn watch_orders(&self, name: &str, member: &MemberStatus, wait: Duration) {
        let changed = self.lock().get(name).map(|pair| Arc::clone(&pair.changed));
        let Some(changed) = changed.filter(|_| !wait.is_zero()) else {
            return;
        };
        change_member(self, name, &member.id, |member| member.rests = true);
        let (until, backups) = (Instant::now() + wait, self.answer(name, &member.id).backups);
        loop {
            let notified = changed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            let now = self.answer(name, &member.id);
            let has_news = now.rest_ms == 0 || (now.pause, now.backups) != (member.pause, backups);
            if has_news || timeout_at(until, notified).await.is_err() {
                return;
            }
        }
    }
}

impl Member {
    /// The time since it was heard. The rest of a member that serves or follows is no silence.
    pub(super) fn silent_ms(&self, state: MemberState) -> u64 {
        let unheard_ms = u64::try_from(self.heard.elapsed().as_millis()).unwrap_or(u64::MAX);
        match state {
            MemberState::Primary | MemberState::Backup if self.rests => unheard_ms.saturating_sub(REST_MS),
            _ => unheard_ms,
        }
    }
}
