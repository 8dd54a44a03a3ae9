//! Starts the supervisor's threads.

use std::thread;

use super::error::SupervisorError;

pub(super) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), SupervisorError> {
    let thread = thread::Builder::new().name(name.to_owned());
    thread.spawn(run).map(drop).map_err(SupervisorError::Thread)
}
