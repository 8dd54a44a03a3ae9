//! Tells the manager about a takeover, after it is over.

use std::time::Duration;

use outlive_proto::v1::{Declaration, ReportTakeoverRequest, TakeoverCause};

use super::{Control, retry};
use crate::Certificate;
use crate::status::TakeoverView;

/// The report waits this long, so that the new primary's first commits have the processor.
const DELAY: Duration = Duration::from_millis(20);
/// The manager often dies with the previous owner. A declaration waits this long for the next one.
const DECLARES_FOR: Duration = Duration::from_secs(24 * 3600);
/// A report only outlasts an election, because the manager dates it by its arrival.
const REPORTS_FOR: Duration = Duration::from_secs(15);
/// Longest time for one attempt.
const ATTEMPT: Duration = Duration::from_secs(10);

/// The owner that a backup is about to replace.
pub(crate) struct Predecessor {
    pub(crate) owner: String,
    pub(crate) cause: TakeoverCause,
    /// Whether the manager wants a report.
    pub(crate) is_reported: bool,
}

impl Control {
    /// Sends the report in the background.
    pub(crate) fn report_takeover(
        &self,
        region: &str,
        from: Predecessor,
        to: String,
        certificate: &Certificate,
    ) {
        let takeover = TakeoverView {
            // The time line uses the manager's clock.
            unix_ms: 0,
            member: to,
            ..certificate.into()
        };
        let request = ReportTakeoverRequest {
            name: region.to_owned(),
            takeover: Some(takeover.into()),
            fenced_owner: from.owner,
            cause: from.cause.into(),
            ..ReportTakeoverRequest::default()
        };
        self.send_report(request, REPORTS_FOR);
    }

    /// Sends, in the background, the declaration of an owner that the manager has not admitted.
    pub(crate) fn declare(&self, region: &str, generation: u64, declaration: Declaration) {
        let request = ReportTakeoverRequest {
            name: region.to_owned(),
            declaration: Some(declaration),
            generation,
            ..ReportTakeoverRequest::default()
        };
        self.send_report(request, DECLARES_FOR);
    }

    fn send_report(&self, request: ReportTakeoverRequest, retry_for: Duration) {
        let (client, address, name) = (self.client.clone(), self.address.clone(), request.name.clone());
        let mut takeovers = self.takeovers.clone();
        let report = move |_| async move { takeovers.report_takeover(request).await };
        self.handle().spawn(async move {
            tokio::time::sleep(DELAY).await;
            let answer = retry::within(client, &address, &name, retry_for, ATTEMPT, report).await;
            if let Err(error) = answer.result {
                tracing::debug!(%error, "the manager did not take the report of a takeover");
            }
        });
    }
}
