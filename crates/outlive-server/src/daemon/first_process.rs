//! Lets signals end the first process of a container, as they end any other.
//!
//! The kernel drops signals to process 1 for which it has no handler.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};

static IS_UNHANDLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// If this is process 1, SIGTERM and SIGINT end it until [`signals_are_handled`] is called.
///
/// # Errors
/// If the handlers cannot be installed.
pub fn end_by_signals() -> io::Result<()> {
    if std::process::id() == 1 {
        for signal in [SIGTERM, SIGINT] {
            // The code that a shell reports for a process that the signal has ended.
            let code = 128 + signal;
            signal_hook::flag::register_conditional_shutdown(signal, code, Arc::clone(&IS_UNHANDLED))?;
        }
    }
    Ok(())
}

/// Call it when the process has installed its own handlers.
pub fn signals_are_handled() {
    IS_UNHANDLED.store(false, Ordering::SeqCst);
}
