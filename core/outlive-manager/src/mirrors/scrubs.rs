//! Scrubs that administrators ask for.
//!
//! An administrator need not have the right to read a region. The manager's process has it, so it
//! scrubs the region as a client, and passes on only the findings. A scrub can take hours, so the
//! administrator polls for its progress.

use std::collections::HashMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::{ErrorCode, ScrubRegionRequest, ScrubRegionResponse, ScrubResult, UnitStatus};
use tokio::sync::watch;

use crate::access::call::Call;
use crate::locks::lock;
use crate::mirrors::damage::Damages;
use crate::mirrors::findings::Findings;
use crate::site::units::Units;

/// Most scrubs at a time. Each has a thread, and reads at a rate of its own.
const MOST_SCRUBS: usize = 4;
/// How long a call waits for the end of a scrub. The caller shows progress in between.
const ANSWER_AFTER: Duration = Duration::from_millis(200);
/// A scrub ends if its administrator has not asked for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);

/// Scrubs the region of this name at a rate in bytes a second, or without a limit if that is 0.
/// Tells the third argument how many more bytes it has read, and ends if that says so.
pub type ScrubWorker = dyn Fn(&str, u64, &mut dyn FnMut(u64) -> ControlFlow<()>) -> ScrubResult + Send + Sync;

/// See the module.
pub(crate) struct Scrubs {
    units: Arc<Units>,
    findings: Findings,
    worker: OnceLock<Arc<ScrubWorker>>,
    running: Mutex<Running>,
}

#[derive(Default)]
struct Running {
    last: u64,
    scrubs: HashMap<u64, Scrub>,
}

struct Scrub {
    region: RegionId,
    asked: Instant,
    state: watch::Receiver<ScrubRegionResponse>,
}

impl fmt::Debug for Scrubs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scrubs").finish_non_exhaustive()
    }
}

impl Scrubs {
    pub(crate) fn new(units: Arc<Units>, damages: Arc<Damages>) -> Self {
        Self {
            findings: Findings::new(Arc::clone(&units), damages),
            units,
            worker: OnceLock::new(),
            running: Mutex::default(),
        }
    }

    /// Only the first worker counts.
    pub(crate) fn set_worker(&self, worker: Arc<ScrubWorker>) {
        self.worker.get_or_init(|| worker);
    }

    /// Ends the scrubs whose administrators have gone.
    fn running(&self) -> MutexGuard<'_, Running> {
        let mut running = lock(&self.running);
        running
            .scrubs
            .retain(|_, scrub| scrub.asked.elapsed() < ABANDONED_AFTER);
        running
    }

    /// The scrub that the request names, or a new one if this manager does not know it.
    fn find_or_begin(
        &self,
        region: RegionId,
        request: &ScrubRegionRequest,
    ) -> Result<watch::Receiver<ScrubRegionResponse>, ControlError> {
        let mut running = self.running();
        if let Some(scrub) = running
            .scrubs
            .get_mut(&request.scrub)
            .filter(|scrub| scrub.region == region)
        {
            scrub.asked = Instant::now();
            return Ok(scrub.state.clone());
        }
        let Some(worker) = self.worker.get().cloned() else {
            let message = "this manager does not scrub regions: scrub as an identity that may read them";
            return Err(ControlError::new(ErrorCode::NoAccess, message));
        };
        let limit = |message: String| ControlError::new(ErrorCode::Limit, message);
        if running.scrubs.len() >= MOST_SCRUBS {
            return Err(limit(format!(
                "the manager scrubs {MOST_SCRUBS} regions already: try again later"
            )));
        }
        running.last += 1;
        let number = running.last;
        let (tell, state) = watch::channel(ScrubRegionResponse {
            scrub: number,
            ..ScrubRegionResponse::default()
        });
        let (name, rate) = (request.name.clone(), request.rate);
        let work = move || {
            let result = worker(&name, rate, &mut |bytes| {
                tell.send_modify(|state| state.bytes_read += bytes);
                if tell.is_closed() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
            tell.send_modify(|state| state.result = Some(result));
        };
        let thread = std::thread::Builder::new().name("scrub".to_owned()).spawn(work);
        thread.map_err(|error| limit(format!("the manager cannot start a thread: {error}")))?;
        let scrub = Scrub {
            region,
            asked: Instant::now(),
            state: state.clone(),
        };
        running.scrubs.insert(number, scrub);
        Ok(state)
    }

    /// Begins a scrub, or says how far it is.
    ///
    /// # Errors
    /// `NO_ACCESS` without a worker; `LIMIT`.
    pub(crate) async fn scrub_region(
        &self,
        caller: &Caller,
        request: &ScrubRegionRequest,
    ) -> Result<ScrubRegionResponse, ControlError> {
        let region = self.units.authorised(caller, &request.want())?;
        let mut state = self.find_or_begin(region.id, request)?;
        let ended = tokio::time::timeout(ANSWER_AFTER, state.wait_for(|state| state.result.is_some()));
        let has_panicked = matches!(ended.await, Ok(Err(_)));
        let mut answer = state.borrow().clone();
        if has_panicked {
            answer.result = Some(ScrubResult {
                failure: "its thread has ended by a panic, which the manager's log has".to_owned(),
                ..ScrubResult::default()
            });
        }
        if answer.result.is_some() {
            self.running().scrubs.remove(&answer.scrub);
        }
        Ok(answer)
    }

    /// Acts on what the units' own scrubs have found. `statuses` asks them.
    pub(crate) async fn collect_scrubs(
        &self,
        statuses: impl Future<Output = Result<Vec<UnitStatus>, ControlError>>,
    ) {
        drop(self.running());
        if self.findings.can_exist() {
            self.findings.collect(statuses.await.unwrap_or_default()).await;
        }
    }
}
