//! Members that have nothing new to say report less often. So that orders reach them as soon as
//! others, they keep a call open that ends when they have a reason to report.

use std::sync::Arc;
use std::time::Duration;

use outlive_proto::timing;
use outlive_proto::v1::MemberStatus;
use tokio::time::{Instant, timeout_at};

use super::Pairs;

/// See `ReportMemberResponse.rest_ms`.
pub(super) const REST_MS: u64 = timing::ms(timing::MEMBER_REST);

impl Pairs {
    /// Waits for at most `wait`, until the member may have new orders. This is no sign of life.
    pub(super) async fn watch_orders(&self, name: &str, member: &MemberStatus, wait: Duration) {
        let changed = self.lock().get(name).map(|pair| Arc::clone(&pair.changed));
        let Some(changed) = changed.filter(|_| !wait.is_zero()) else {
            return;
        };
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
