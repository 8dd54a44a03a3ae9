//! What a host does when it begins and ceases to serve: it takes or releases the service's
//! addresses, and runs the operator's commands.

use std::cell::Cell;
use std::ffi::OsStr;
use std::process::Command;
use std::time::{Duration, Instant};

use outlive_directory::died_as_owner;

use super::host::Host;
use super::owner::Held;
use crate::address::{OUTLASTS_LEASE, SHORTEST_LEASE};
use crate::machine::{HookEnd, Topic};
use crate::shell::{Shell, ShellError};

pub(super) struct Hooks {
    /// The last supervisor of this directory was killed while it served.
    may_be_engaged: bool,
}

impl Hooks {
    pub(super) fn new(host: &Host<'_>) -> Self {
        Self {
            may_be_engaged: died_as_owner(&host.files()),
        }
    }

    /// Gives the addresses up, and runs the hook for releases. If that `may_be_needless`, its
    /// failure counts only if there was something to undo.
    pub(super) fn release(&self, host: &Host<'_>, may_be_needless: bool) {
        host.addresses.iter().for_each(|it| it.release());
        let failure = run(host, host.supervision.on_release.as_deref(), &|| true);
        let warning = failure.filter(|_| !may_be_needless || self.may_be_engaged).map(|how| {
            format!("--on-release failed here ({how}): see to it that clients do not come to this host, repair the command, and start this host again")
        });
        host.warn(Topic::ReleaseHook, warning);
    }
}

/// Takes the addresses, and runs the hook for takeovers, while this host may serve. After that,
/// another host may do the same.
pub(super) fn engage(host: &Host<'_>, held: &Held) -> HookEnd {
    let is_cut = Cell::new(false);
    let is_wanted = || {
        is_cut.update(|is_cut| is_cut || host.orders.is_stopping() || !held.may_serve());
        !is_cut.get()
    };
    if let Some(addresses) = &host.addresses {
        // An address outlasts a lease that is too short for it, and so does the successor's wait.
        let (lease, extension) = (
            held.directory.parts().2,
            SHORTEST_LEASE.saturating_sub(host.keeping.lease),
        );
        let margin = host.options.suspect_after.saturating_sub(host.keeping.lease);
        let wait = (extension + OUTLASTS_LEASE).saturating_sub(margin);
        addresses.hold(Instant::now() + wait, move || match lease.left() {
            Duration::ZERO => Duration::ZERO,
            left => left.saturating_add(extension),
        });
        addresses.await_outcome(is_wanted);
        if !is_wanted() {
            return HookEnd::CutShort;
        }
    }
    match run(host, host.options.on_takeover.as_deref(), &is_wanted) {
        Some(_) if !is_wanted() => HookEnd::CutShort,
        Some(how) => HookEnd::Failed(how.to_string()),
        None => HookEnd::Done,
    }
}

/// Returns how it failed, if it did.
fn run(host: &Host<'_>, script: Option<&OsStr>, is_wanted: &dyn Fn() -> bool) -> Option<ShellError> {
    let shell = Shell::start(Command::new("sh").arg("-c").arg(script?));
    shell
        .and_then(|shell| shell.wait(host.options.stop_within, is_wanted))
        .err()
}
