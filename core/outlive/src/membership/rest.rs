//! Leaves out reports that would neither say nor fetch anything new.

use std::time::{Duration, Instant};

use outlive_proto::v1;

use crate::control::{Control, OrderWatch};

/// The last report that the manager has answered. The default leaves nothing out.
#[derive(Default)]
pub(super) struct Rest {
    /// Without its times, which always differ.
    report: v1::ReportMemberRequest,
    /// Until then it need not be repeated.
    until: Option<Instant>,
    watch: Option<OrderWatch>,
}

impl Rest {
    /// Whether `report` can be left out. If not, it counts as the last one.
    pub(super) fn covers(&mut self, report: &v1::ReportMemberRequest, control: &Control) -> bool {
        let mut report = report.clone();
        if let Some(member) = &mut report.member {
            (member.unix_ms, member.served_ago_ms) = (0, None);
        }
        let has_news = self.watch.take_if(|watch| watch.has_ended()).is_some() || report != self.report;
        self.report = report;
        if has_news || self.until.is_none_or(|until| until <= Instant::now()) {
            return false;
        }
        if self.watch.is_some() {
            return true;
        }
        // An order may have come since the last answer, so this report is still sent.
        self.watch = control.watch_orders(&self.report);
        false
    }

    /// The manager has answered, and lets the member rest for so long.
    pub(super) fn allow(&mut self, time: Duration) {
        self.until = Instant::now().checked_add(time);
    }
}
