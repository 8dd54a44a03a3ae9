//! The operator's commands for the moments at which a host begins and ceases to serve.

use std::cell::Cell;
use std::ffi::OsStr;
use std::process::Command;

use outlive_directory::died_as_owner;

use super::host::Host;
use super::network::floating::Floating;
use crate::machine::{HookEnd, Topic};
use crate::relay::own_addresses;
use crate::shell::{Shell, ShellError};

pub(super) struct Hooks {
    /// The last supervisor of this directory was killed while it served.
    may_be_engaged: bool,
    pub(super) floating: Floating,
}

impl Hooks {
    pub(super) fn new(host: &Host<'_>) -> Self {
        Self {
            may_be_engaged: died_as_owner(&host.files()),
            floating: Floating::of(host.options.on_takeover.as_deref()),
        }
    }

    /// Runs the hook for takeovers while this host `may_serve`. After that, another host may run
    /// its own.
    pub(super) fn engage(&mut self, host: &Host<'_>, may_serve: impl Fn() -> bool) -> HookEnd {
        let is_cut = Cell::new(false);
        let is_wanted = || {
            is_cut.update(|is_cut| is_cut || host.orders.is_stopping() || !may_serve());
            !is_cut.get()
        };
        let before = Vec::from_iter(own_addresses());
        let failure = run(host, host.options.on_takeover.as_deref(), &is_wanted);
        if failure.is_some() && !is_wanted() {
            return HookEnd::CutShort;
        }
        self.floating.has_engaged(&before);
        failure.map_or(HookEnd::Done, |how| HookEnd::Failed(how.to_string()))
    }

    /// Runs the hook for releases. If it `may_be_needless`, its failure counts only if there was
    /// something to undo.
    pub(super) fn release(&self, host: &Host<'_>, may_be_needless: bool) {
        let failure = run(host, host.supervision.on_release.as_deref(), &|| true);
        let counts = !may_be_needless || self.may_be_engaged && !self.floating.is_released();
        let warning = failure.filter(|_| counts).map(|how| {
            format!("--on-release failed here ({how}): see to it that clients do not come to this host, repair the command, and start this host again")
        });
        host.warn(Topic::ReleaseHook, warning);
    }
}

/// Returns how it failed, if it did.
fn run(host: &Host<'_>, script: Option<&OsStr>, is_wanted: &dyn Fn() -> bool) -> Option<ShellError> {
    let shell = Shell::start(Command::new("sh").arg("-c").arg(script?));
    shell
        .and_then(|shell| shell.wait(host.options.stop_within, is_wanted))
        .err()
}
