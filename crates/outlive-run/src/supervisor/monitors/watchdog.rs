//! Gives the region up when the owner's disk hangs or fails. Its heartbeats go on, so no other host
//! would take over. This has a thread of its own: the supervisor may be waiting for that disk, too.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive::Error;
use outlive_directory::{Owned, lock};

use super::disk::HANGS_AFTER;
use crate::error::SupervisorError;
use crate::supervisor::host::Host;
use crate::supervisor::site::peers::Peers;
use crate::threads::spawn;

/// Interval between two looks at the disk, and between two questions for a standby while it hangs.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Watches until it is dropped. The thread may wait for a manager then, and must not keep the
/// directory open.
pub(crate) struct Watchdog(Arc<Mutex<Option<Arc<Owned>>>>);

impl Watchdog {
    pub(in crate::supervisor) fn start(
        host: &Host<'_>,
        directory: &Arc<Owned>,
    ) -> Result<Self, SupervisorError> {
        let watched = Arc::new(Mutex::new(Some(Arc::clone(directory))));
        let watchdog = Self(Arc::clone(&watched));
        let (peers, options) = (Peers::new(&host.session, &host.options), host.options.clone());
        let disk = Arc::clone(&host.state.disk);
        let hangs = move |directory: &Arc<Owned>| {
            directory.stalled_for(disk.is_probed()) >= HANGS_AFTER || disk.is_broken(Instant::now())
        };
        spawn("run-watchdog", move || {
            loop {
                let Some(is_hung) = lock(&watched).as_ref().map(&hangs) else {
                    return;
                };
                // Without another host, waiting is all that can help. The answer may take long.
                if is_hung
                    && peers.has_standby()
                    && let Some(directory) = lock(&watched).as_ref().filter(|it| hangs(it))
                {
                    let dir = options.program.directory.display();
                    let reason = format!("the disk below {dir} fails or hangs, so another host takes over");
                    directory.fail(Error::Invalid { reason });
                }
                thread::sleep(LOOK_EVERY);
            }
        })?;
        Ok(watchdog)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        lock(&self.0).take();
    }
}
