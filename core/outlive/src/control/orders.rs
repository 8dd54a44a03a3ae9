//! A call that the manager answers when a member has a reason to report.

use std::sync::Arc;

use outlive_proto::timing;
use outlive_proto::v1;
use tokio::task::AbortHandle;

use super::Control;

/// Most watches of a session. The manager runs 256 calls of one connection at a time, and a
/// takeover must not wait for these.
pub(super) const WATCHES: usize = 64;
/// The longest wait that a manager grants.
const WAIT_MS: u64 = timing::ms(timing::LONG_POLL);

/// Runs in the background, until it is answered or dropped.
pub(crate) struct OrderWatch(AbortHandle);

impl Control {
    /// For the member that has sent `report`. `None` if the session has too many watches.
    pub(crate) fn watch_orders(&self, report: &v1::ReportMemberRequest) -> Option<OrderWatch> {
        let permit = Arc::clone(&self.order_watches).try_acquire_owned().ok()?;
        let request = v1::ReportMemberRequest {
            asks: true,
            wait_ms: WAIT_MS,
            ..report.clone()
        };
        let mut client = self.client.clone();
        // The next report fetches the orders, or meets the error.
        let watch = async move { drop((client.report_member(request).await, permit)) };
        Some(OrderWatch(self.handle().spawn(watch).abort_handle()))
    }
}

impl OrderWatch {
    pub(crate) fn has_ended(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for OrderWatch {
    fn drop(&mut self) {
        self.0.abort();
    }
}
