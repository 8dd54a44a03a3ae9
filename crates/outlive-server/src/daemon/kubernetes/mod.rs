//! Routes a Kubernetes Service to the owner of a region, by writing the Service's EndpointSlice.
//!
//! Readiness cannot route: the pods of a dead node stay ready for most of a minute. So the owner
//! writes its address, with its region and generation as annotations. Each write names the
//! `resourceVersion` that it has read, so an owner that was fenced meanwhile cannot undo the write
//! of its successor. A thread of its own does this, and the owner never waits for it. A standby
//! rehearses the write, so that `status` is `ok` only if its takeover would move the Service.

mod api;
mod slice;

use std::net::IpAddr;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive::Session;
use outlive::status::RegionId;

use self::api::{Api, ApiError};
use self::slice::{Claim, GENERATION, Verdict};
use super::probes::{self, Required};
use crate::ServerError;
use crate::locks::lock;

/// Interval between two looks at the member's role. It adds to the time of a takeover.
const LOOK_EVERY: Duration = Duration::from_millis(25);
/// Interval between two reads of a slice that was right. An upgrade of the chart may reset it.
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// Pause after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Longest pause after a failure.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// The region that this process owns and serves now, and its generation.
pub type Ownership = Option<(RegionId, u64)>;

/// A Service without selector, and this pod's address.
#[derive(Debug)]
pub struct Service {
    api: Api,
    name: String,
    address: IpAddr,
}

/// Keeps the Service's EndpointSlice up to date, until this is dropped.
pub struct Routing {
    _stop: Sender<()>,
    _required: Required,
}

/// What the thread has achieved.
#[derive(Default)]
struct Progress {
    /// The last ownership for which the slice was right.
    written: Ownership,
    /// Why the last attempt has failed.
    failure: Option<String>,
}

impl Service {
    /// The Service of this name in the pod's namespace. `account` is the folder of the pod's
    /// service account.
    ///
    /// # Errors
    /// Why this process cannot call an API server, and what to do.
    pub fn new(name: &str, address: IpAddr, account: &Path) -> Result<Self, String> {
        Ok(Self {
            api: Api::in_pod(name, account)?,
            name: name.to_owned(),
            address,
        })
    }

    /// Routes the Service here whenever `owned` names an ownership of `region`. An owner is not
    /// ready until that has succeeded once. `warn` gets the member's warning for the status.
    ///
    /// # Errors
    /// [`ServerError::System`].
    pub fn route(
        self,
        session: &Session,
        region: &str,
        owned: impl Fn() -> Ownership + Send + Sync + 'static,
        warn: impl Fn(Option<String>) + Send + 'static,
    ) -> Result<Routing, ServerError> {
        let warning = |name: &str, why: &str| format!("it cannot route the Service {name}: {why}");
        warn(Some(warning(&self.name, "the API server has not answered yet")));
        let (owned, progress) = (Arc::new(owned), Arc::<Mutex<Progress>>::default());
        let required = probes::require({
            let (owned, progress, name) = (Arc::clone(&owned), Arc::clone(&progress), self.name.clone());
            move || {
                let (now, progress) = (owned(), lock(&progress));
                let why = progress.failure.as_deref().unwrap_or("it is being written");
                (now.is_some() && now != progress.written)
                    .then(|| format!("the EndpointSlice {name} does not lead here yet: {why}"))
            }
        });
        let (stop, stopped) = mpsc::channel();
        let (session, region) = (session.clone(), region.to_owned());
        let is_current = move |(id, generation)| {
            let found = session.describe(&region);
            found.is_ok_and(|found| (found.id, found.generation) == (id, generation))
        };
        let started = thread::Builder::new()
            .name("kubernetes".to_owned())
            .spawn(move || {
                let (mut last, mut due, mut pause) = (None, Instant::now(), FIRST_PAUSE);
                while stopped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                    let now = owned();
                    if std::mem::replace(&mut last, now) != now {
                        (due, pause) = (Instant::now(), FIRST_PAUSE);
                        lock(&progress).failure = None;
                    }
                    if Instant::now() < due {
                        continue;
                    }
                    let written = match now {
                        Some(ownership) => self.write(
                            ownership,
                            pause == LONGEST_PAUSE,
                            || is_current(ownership),
                            || owned() == now,
                        ),
                        None => self.rehearse(),
                    };
                    due = Instant::now() + if written.is_ok() { CHECK_EVERY } else { pause };
                    pause = match written {
                        Ok(()) => FIRST_PAUSE,
                        Err(_) => LONGEST_PAUSE.min(pause * 2),
                    };
                    let failure = match written {
                        Ok(()) => None,
                        Err(ApiError::Overtaken) => continue,
                        Err(ApiError::Failed(why)) => Some(why),
                    };
                    warn(failure.as_ref().map(|why| warning(&self.name, why)));
                    self.record(&progress, now, failure);
                }
            });
        started.map_err(ServerError::system("start threads"))?;
        Ok(Routing {
            _stop: stop,
            _required: required,
        })
    }

    /// Makes the slice lead here. `is_current` asks the manager whether the ownership holds, and
    /// `is_served` this process.
    fn write(
        &self,
        (region, generation): (RegionId, u64),
        keeps_failing: bool,
        is_current: impl Fn() -> bool,
        is_served: impl Fn() -> bool,
    ) -> Result<(), ApiError> {
        let claim = Claim {
            region: region.to_string(),
            generation,
            address: self.address,
        };
        let found = self.api.get()?;
        match claim.judge(&found) {
            Verdict::Right => return Ok(()),
            Verdict::Outdated => {}
            // Generations of two regions cannot be compared.
            Verdict::OtherRegion if is_current() => {}
            Verdict::OtherRegion => {
                let why = "it leads to the owner of another region, and no manager confirms that this one has replaced it";
                return Err(ApiError::Failed(why.to_owned()));
            }
            // An owner that was replaced notices that in a moment.
            Verdict::Later(_) if !keeps_failing => return Err(ApiError::Overtaken),
            Verdict::Later(later) => {
                return Err(ApiError::Failed(format!(
                    "it leads to generation {later}, and this is {generation}; if the region was restored from an older medium, run `kubectl annotate endpointslice {} {GENERATION}-`",
                    self.name
                )));
            }
        }
        if !is_served() {
            return Err(ApiError::Overtaken);
        }
        self.api.patch(&claim.patch(&found).map_err(ApiError::Failed)?)?;
        tracing::info!(service = self.name, address = %self.address, generation, "the Service leads here");
        Ok(())
    }

    /// Finds out whether [`write`](Self::write) would be accepted, and changes nothing.
    fn rehearse(&self) -> Result<(), ApiError> {
        let claim = Claim {
            region: String::new(),
            generation: 0,
            address: self.address,
        };
        let patch = claim.patch(&self.api.get()?);
        self.api.rehearse(&patch.map_err(ApiError::Failed)?)
    }

    /// Logs each failure once, however often it repeats.
    fn record(&self, progress: &Mutex<Progress>, ownership: Ownership, failure: Option<String>) {
        let before = {
            let mut progress = lock(progress);
            if failure.is_none() {
                progress.written = ownership;
            }
            std::mem::replace(&mut progress.failure, failure.clone())
        };
        match failure {
            Some(why) if before.as_ref() != Some(&why) => tracing::error!(
                "the EndpointSlice {} cannot be kept up to date: {why}; trying again",
                self.name
            ),
            // As an error, because nothing else is logged by default.
            None if before.is_some() => {
                tracing::error!("the EndpointSlice {} can be written again", self.name)
            }
            _ => {}
        }
    }
}
