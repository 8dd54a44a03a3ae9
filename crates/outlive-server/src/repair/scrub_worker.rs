//! Scrubs a region in the manager's process, for an administrator who may not read it.

use std::sync::Arc;

use outlive::{ScrubOptions, Scrubber};
use outlive_manager::ScrubWorker;
use outlive_proto::v1::ScrubResult;

use super::Connect;

pub(crate) fn scrub_worker(connect: Connect) -> Arc<ScrubWorker> {
    Arc::new(move |name, rate, progress| {
        let options = ScrubOptions {
            rate: Some(rate).filter(|rate| *rate > 0),
        };
        let report = connect().and_then(|session| Scrubber::new(&session, options).region(name, progress));
        let failed = |error: outlive::Error| ScrubResult {
            failure: error.to_string(),
            ..ScrubResult::default()
        };
        report.map_or_else(failed, ScrubResult::from)
    })
}
