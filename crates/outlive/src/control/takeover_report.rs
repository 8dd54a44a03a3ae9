//! Tells the manager about a takeover, after it is over.

use std::time::Duration;

use outlive_proto::v1::{Declaration, ReportTakeoverRequest, TakeoverCause};

use super::Control;
use crate::{Certificate, TakeoverView};

/// The report waits this long, so that the new primary's first commits have the processor.
const DELAY: Duration = Duration::from_millis(20);
/// A report gets one attempt of this length. Without it, the region keeps its purpose.
const ATTEMPT: Duration = Duration::from_secs(10);

/// The owner that a backup is about to replace.
pub(crate) struct Predecessor {
    pub(super) owner: String,
    pub(super) cause: TakeoverCause,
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
        self.send_report(ReportTakeoverRequest {
            name: region.to_owned(),
            takeover: Some(takeover.into()),
            fenced_owner: from.owner,
            cause: from.cause.into(),
            ..ReportTakeoverRequest::default()
        });
    }

    /// Sends, in the background, the declaration of an owner that the manager has not admitted.
    pub(crate) fn declare(&self, region: &str, generation: u64, declaration: Declaration) {
        self.send_report(ReportTakeoverRequest {
            name: region.to_owned(),
            declaration: Some(declaration),
            generation,
            ..ReportTakeoverRequest::default()
        });
    }

    fn send_report(&self, request: ReportTakeoverRequest) {
        let mut client = self.takeovers.clone();
        self.handle().spawn(async move {
            tokio::time::sleep(DELAY).await;
            if let Ok(Err(status)) = tokio::time::timeout(ATTEMPT, client.report_takeover(request)).await {
                tracing::debug!(%status, "the manager did not take the report of a takeover");
            }
        });
    }
}
