//! A managed service on a standby host. It must be able to start there, and must not run.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::time::{Duration, Instant};

use super::command::Patience;
use super::guard::Turn;
use super::{Service, cgroups};
use crate::supervisor::SupervisorError;
use crate::supervisor::threads::spawn;

/// Interval between two looks at the cgroups.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Interval between two questions to the manager while the host has all that it needs.
const CHECK_EVERY: Duration = Duration::from_secs(15);
/// The same while it lacks something.
const RECHECK_EVERY: Duration = Duration::from_secs(3);

/// Watches until it is dropped, and stops the service whenever something else has started it.
pub(in crate::supervisor) struct Idle {
    remarks: Receiver<String>,
    _goes_on: Sender<()>,
}

impl Idle {
    pub(in crate::supervisor) fn watch(service: &Arc<Service>) -> Result<Self, SupervisorError> {
        let ((goes_on, ends), (remark, remarks)) = (channel(), sync_channel(1));
        let service = Arc::clone(service);
        spawn("run-idle", move || keep_idle(&service, &ends, &remark))?;
        Ok(Self {
            remarks,
            _goes_on: goes_on,
        })
    }

    /// What a person should be told since the last call.
    pub(in crate::supervisor) fn remark(&self) -> Option<String> {
        self.remarks.try_recv().ok()
    }
}

fn keep_idle(service: &Service, ends: &Receiver<()>, remarks: &SyncSender<String>) {
    let is_wanted = || ends.try_recv() == Err(TryRecvError::Empty);
    let (mut known, mut checked_at) = (Vec::new(), Instant::now());
    while ends.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
        let census = cgroups::census(&[]);
        let pause = service.lack().map_or(CHECK_EVERY, |_| RECHECK_EVERY);
        if census != known || !service.is_checked() || checked_at.elapsed() >= pause {
            service.check();
            (known, checked_at) = (census, Instant::now());
        }
        let managed = service.managed();
        // The turn keeps this stop from meeting the start after a takeover.
        if service.has_processes()
            && let Ok(turn) = Turn::of(&managed)
            && matches!(turn.take(&is_wanted), Ok(true))
        {
            service.kill();
            let stopped = service.stop(Patience::QUESTION);
            drop(remarks.try_send(format!(
                "the {managed} was started on this backup host, and was killed: let only `outlive run` start it{}",
                stopped.err().map(|failure| format!("; {failure}")).unwrap_or_default()
            )));
        }
    }
}
