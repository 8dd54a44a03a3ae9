//! Signals from the operator to a running server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::ServerError;

/// Whether the process was asked to end since handlers were last installed. A standby manager
/// changes its runtime when it takes over, and no task listens in between.
static WAS_ASKED: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| {
    let flag = Arc::default();
    for signal in [SIGTERM, SIGINT] {
        // If this fails, so does the installation of the handlers, which reports it.
        let _ = signal_hook::flag::register(signal, Arc::clone(&flag));
    }
    flag
});

/// The meaning of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    /// SIGHUP: reload the certificates and reopen the audit log.
    Reload,
    /// SIGTERM, SIGINT: end cleanly.
    End,
}

/// The signals that this process handles.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
    /// The process was asked to end before these handlers were there.
    was_missed: bool,
}

impl Signals {
    /// Installs the handlers; from now on the signals do not end the process. Must be called inside
    /// a tokio runtime.
    pub(super) fn catch() -> Result<Self, ServerError> {
        let catch = |kind| signal(kind).map_err(ServerError::system("catch signals"));
        let signals = Self {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
            hang_up: catch(SignalKind::hangup())?,
            was_missed: WAS_ASKED.swap(false, Ordering::Relaxed),
        };
        super::first_process::signals_are_handled();
        Ok(signals)
    }

    /// As [`catch`](Self::catch), from outside the runtime.
    pub(super) fn catch_in(runtime: &Runtime) -> Result<Self, ServerError> {
        let _inside = runtime.enter();
        Self::catch()
    }

    /// Waits for the next signal.
    pub(super) async fn next(&mut self) -> Asked {
        if std::mem::take(&mut self.was_missed) {
            return Asked::End;
        }
        tokio::select! {
            _ = self.terminate.recv() => Asked::End,
            _ = self.interrupt.recv() => Asked::End,
            _ = self.hang_up.recv() => Asked::Reload,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_between_two_runtimes_is_not_lost() {
        let runtime = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
        };
        runtime().block_on(async { drop(Signals::catch()) });
        signal_hook::low_level::raise(SIGTERM).unwrap();
        let signals = runtime().block_on(async { Signals::catch().ok() });
        assert!(signals.is_some_and(|signals| signals.was_missed));
    }
}
