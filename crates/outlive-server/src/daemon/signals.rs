//! Signals from the operator to a running server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Exit;
use crate::failure::Failure;

/// Whether the process was asked to end since handlers were last installed. A manager that goes
/// from standing by to work changes its runtime, and nobody listens in between.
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
pub(crate) enum Asked {
    /// SIGHUP: reload the certificates and reopen the audit log.
    Reload,
    /// SIGTERM, SIGINT: end cleanly.
    End,
}

/// The signals that this process handles.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
    /// The process was asked to end before these handlers were there.
    was_missed: bool,
}

impl Signals {
    /// Installs the handlers; from now on the signals do not end the process. Must be called inside
    /// a tokio runtime.
    pub(crate) fn catch() -> Result<Self, Failure> {
        let catch = |kind| {
            signal(kind)
                .map_err(|error| Failure::new(Exit::Failure, format!("cannot catch signals: {error}")))
        };
        Ok(Self {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
            hang_up: catch(SignalKind::hangup())?,
            was_missed: WAS_ASKED.swap(false, Ordering::Relaxed),
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Asked {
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
