//! Starts the supervisor's threads.

use std::thread;

use crate::error::SupervisorError;

pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), SupervisorError> {
    let thread = thread::Builder::new().name(name.to_owned());
    thread.spawn(run).map(drop).map_err(SupervisorError::Thread)
}
