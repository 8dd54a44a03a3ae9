//! A managed service on a standby host. It must be able to start there, and must not run.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::time::{Duration, Instant};

use super::guard::StartLock;
use super::{ManagedService, cgroups};
use crate::error::SupervisorError;
use crate::machine::Lack;
use crate::service::command::Deadline;
use crate::threads::spawn;

/// Interval between two scans of the cgroups.
const SCAN_EVERY: Duration = Duration::from_secs(1);
/// Interval between two questions to the manager while the host has all that it needs.
const CHECK_EVERY: Duration = Duration::from_secs(15);
/// The same while it lacks something.
const RECHECK_EVERY: Duration = Duration::from_secs(3);

/// Watches until it is dropped, and stops the service whenever something else has started it.
pub(crate) struct Idle {
    remarks: Receiver<String>,
    _stop_signal: Sender<()>,
}

impl Idle {
    pub(crate) fn watch(service: Arc<ManagedService>) -> Result<Self, SupervisorError> {
        let ((stop_signal, ends), (remark, remarks)) = (channel(), sync_channel(1));
        spawn("run-idle", move || keep_idle(&service, &ends, &remark))?;
        Ok(Self {
            remarks,
            _stop_signal: stop_signal,
        })
    }

    /// What a person should be told since the last call.
    pub(crate) fn remark(&self) -> Option<String> {
        self.remarks.try_recv().ok()
    }
}

fn keep_idle(service: &ManagedService, ends: &Receiver<()>, remarks: &SyncSender<String>) {
    let is_wanted = || ends.try_recv() == Err(TryRecvError::Empty);
    let (mut known, mut checked_at) = (Vec::new(), Instant::now());
    while ends.recv_timeout(SCAN_EVERY) == Err(RecvTimeoutError::Timeout) {
        let populated = cgroups::populated(&[]);
        let pause = match service.checked_lack() {
            None => CHECK_EVERY,
            Some(Lack::Known(_) | Lack::Lasting(_)) => RECHECK_EVERY,
            Some(Lack::Unchecked) => Duration::ZERO,
        };
        if populated != known || checked_at.elapsed() >= pause {
            service.check();
            (known, checked_at) = (populated, Instant::now());
        }
        let managed = service.managed();
        // The lock keeps this stop from meeting the start after a takeover.
        if service.has_processes()
            && let Ok(start_lock) = StartLock::of(&managed)
            && matches!(start_lock.take(&is_wanted), Ok(true))
        {
            service.kill_all();
            let stopped = service.stop(Deadline::QUESTION);
            drop(remarks.try_send(format!(
                "the {managed} was started on this backup host, and was killed: let only `outlive run` start it{}",
                stopped.err().map(|failure| format!("; {failure}")).unwrap_or_default()
            )));
        }
    }
}
