//! Chooses how the writes that the program acknowledges are kept, and reports that.

use outlive::membership::{GateWaits, Protection};
use outlive_directory::Owned;

use super::host::Host;
use crate::gate::{self, Safeguard};
use crate::machine::Topic;

/// The owner's safeguard, and what the log has said about it.
pub(super) struct Protected {
    pub(super) safeguard: Safeguard,
    /// The gate's present obstacle as the log has named it, without its digits.
    said: Option<String>,
}

/// Finds out at the start which protection this host could give, and removes what a crash has left
/// of a gate.
pub(super) fn try_gate(host: &mut Host<'_>) {
    // A process without the right has left nothing.
    drop(gate::sweep::sweep(&[]));
    prepare_gate(host);
}

/// Does the slow part of a gate's installation before the takeover. A backup host reports no waits,
/// and no obstacle from the time when it was the owner.
pub(super) fn prepare_gate(host: &mut Host<'_>) {
    match host.supervision.trusts_syncs {
        true => _ = host.state.protect(Protection::TrustedSyncs, GateWaits::default()),
        false => match host.hooks.take().map_or_else(gate::prepare, Ok) {
            Ok(hooks) => {
                host.hooks = Some(hooks);
                host.state.protect(Protection::Gate, GateWaits::default());
            }
            Err(cause) => do_without_gate(host, &cause),
        },
    }
}

impl Protected {
    pub(super) fn new(host: &mut Host<'_>, directory: &Owned) -> Self {
        let hooks = host.hooks.take();
        let gate = || {
            Safeguard::gate(
                host.service.clone(),
                hooks.map_or_else(gate::prepare, Ok)?,
                directory,
            )
        };
        let safeguard = match host.supervision.trusts_syncs {
            true => Safeguard::TrustedSyncs,
            false => gate().unwrap_or_else(|cause| {
                do_without_gate(host, &cause);
                Safeguard::WaitingWrites
            }),
        };
        Self {
            safeguard,
            said: None,
        }
    }

    /// Call it several times a second while the program runs.
    pub(super) fn report_gate_status(&mut self, host: &Host<'_>) {
        let Some(status) = self.safeguard.status() else {
            return;
        };
        let protection = status
            .obstacle
            .as_ref()
            .map_or(Protection::Gate, |_| Protection::WaitingWrites);
        host.state.protect(protection, status.waits);
        host.warn(Topic::MappedStores, status.warning);
        let words = status
            .obstacle
            .as_ref()
            .map(|it| it.replace(char::is_numeric, ""));
        if std::mem::replace(&mut self.said, words) != self.said {
            match status.obstacle {
                Some(cause) => say_that_writes_wait(host, &cause),
                None => host.remark("writes no longer wait, and the gate holds all replies again".to_owned()),
            }
        }
    }
}

fn do_without_gate(host: &Host<'_>, cause: &str) {
    if host
        .state
        .protect(Protection::WaitingWrites, GateWaits::default())
    {
        say_that_writes_wait(host, cause);
    }
}

fn say_that_writes_wait(host: &Host<'_>, cause: &str) {
    host.remark(format!(
        "each write waits for its commit, which is slow and does not cover mapped files, because {cause}, or add --trust-syncs if the program syncs whatever it acknowledges"
    ));
}
