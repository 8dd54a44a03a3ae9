//! A managed service on a standby host. It must be able to start there, and must not run.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::time::{Duration, Instant};

use super::guard::StartLock;
use super::record::Record;
use super::{ManagedService, cgroups};
use crate::error::SupervisorError;
use crate::gate::Senders;
use crate::machine::Lack;
use crate::service::command::Deadline;
use crate::service::container::events::Events;
use crate::threads::spawn;

/// Interval between two scans of the cgroups.
const SCAN_EVERY: Duration = Duration::from_secs(1);
/// Interval between two questions to an engine that has reported no change.
const CHECK_EVERY: Duration = Duration::from_secs(15);
/// The same while the host lacks something, and for systemd, which reports no change of a file.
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
    let (mut known, mut checked_at, mut events) = (None, Instant::now(), None::<Events>);
    while ends.recv_timeout(SCAN_EVERY) == Err(RecvTimeoutError::Timeout) {
        let (managed, news) = (service.managed(), events.as_mut().and_then(Events::has_news));
        let seen = Some((cgroups::populated(&[]), times_of_files(&service.record())));
        let pause = match (service.checked_lack(), news) {
            (Some(Lack::Unchecked), _) | (_, Some(true)) => Duration::ZERO,
            (None, Some(false)) => CHECK_EVERY,
            _ => RECHECK_EVERY,
        };
        if seen != known || checked_at.elapsed() >= pause {
            if news.is_none() && service.has_containers() {
                events = managed.engine().ok().and_then(|it| Events::listen(it).ok());
            }
            service.check();
            (known, checked_at) = (seen, Instant::now());
        }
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

/// When each file of a Compose project was last changed.
fn times_of_files(record: &Record) -> Vec<Option<(i64, i64)>> {
    let files = record.compose.iter().flat_map(|(_, files)| files);
    files
        .map(|it| it.metadata().ok().map(|it| (it.ctime(), it.ctime_nsec())))
        .collect()
}
