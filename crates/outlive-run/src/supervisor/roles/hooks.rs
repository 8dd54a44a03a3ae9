//! The operator's commands for the moments at which a host begins and ceases to serve.

use std::cell::Cell;
use std::ffi::OsStr;
use std::process::Command;
use std::time::{Duration, Instant};

use outlive::status::{Condition, MemberState};
use outlive_directory::clock;

use crate::relay::own_addresses;
use crate::supervisor::shell::Shell;
use crate::supervisor::site::peers::stands_by;
use crate::supervisor::state::Topic;
use crate::supervisor::{Held, Supervisor};

/// Interval at which a host whose hook has failed asks for another one, until it knows.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// How the hook for takeovers has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hook {
    Done,
    Failed,
    /// It was killed and undone, since this host is not to serve now.
    CutShort,
}

impl Supervisor<'_> {
    /// Runs the hook for takeovers, unless it was the last one. It is cut short by an order to
    /// stop, by a fence, and by the end of the lease: another host may run its own hook then.
    pub(super) fn engage(&self, held: &Held) -> Hook {
        if self.is_engaged.replace(Some(true)) == Some(true) {
            return Hook::Done;
        }
        let is_cut = Cell::new(false);
        let is_wanted = || {
            is_cut.set(
                is_cut.get()
                    || self.orders.stop_within(Duration::ZERO).is_some()
                    || held.directory.await_end(Duration::ZERO).is_some()
                    || held.leased_until() <= clock::now(),
            );
            !is_cut.get()
        };
        let before: Vec<_> = own_addresses().collect();
        let failure = self.run_hook(self.options.on_takeover.as_deref(), &is_wanted);
        if failure.is_some() && !is_wanted() {
            self.release();
            return Hook::CutShort;
        }
        self.floating.borrow_mut().has_engaged(&before);
        self.warn(Topic::ReleaseHook, None);
        let warning = failure.as_ref().map(|how| {
            let words = Condition::HookFailed.words();
            format!("{words} ({how}), so clients may not find the program on this host: repair the command, and start this host again")
        });
        self.warn(Topic::TakeoverHook, warning);
        failure.map_or(Hook::Done, |_| Hook::Failed)
    }

    /// Whether a host that has not failed can take the program, if this one seeks that. The search
    /// goes on while the manager is silent, or such a host is still starting.
    pub(super) fn finds_relief(&self, held: &Held, patience: Duration) -> bool {
        if held.seeks_relief_at.get().is_none_or(|at| Instant::now() < at) {
            return false;
        }
        held.seeks_relief_at.set(Some(Instant::now() + ASK_EVERY));
        let Some(mut peers) = self.peers.within(patience) else {
            return false;
        };
        peers.retain(|it| !it.has(Condition::HookFailed) && !it.has(Condition::ProgramFailed));
        if peers.iter().all(|it| it.state != MemberState::Starting) {
            held.seeks_relief_at.set(None);
        }
        peers.iter().any(stands_by)
    }

    /// Runs the hook for releases, unless it was the last one. A host that starts as a standby
    /// runs it, too: its last supervisor may have been killed. A failure does not count then if
    /// there was nothing to undo.
    pub(in crate::supervisor) fn release(&self) {
        let was_engaged = self.is_engaged.replace(Some(false));
        if was_engaged == Some(false) {
            return;
        }
        let failure = self.run_hook(self.supervision.on_release.as_deref(), &|| true);
        let counts = was_engaged.is_some() || self.may_be_engaged && !self.floating.borrow().is_released();
        let warning = failure.filter(|_| counts).map(|how| {
            format!("--on-release failed here ({how}): see to it that clients do not come to this host, repair the command, and start this host again")
        });
        self.warn(Topic::ReleaseHook, warning);
    }

    /// Returns how it failed, if it did.
    fn run_hook(&self, script: Option<&OsStr>, is_wanted: &dyn Fn() -> bool) -> Option<String> {
        let shell = Shell::start(Command::new("sh").arg("-c").arg(script?));
        shell
            .and_then(|shell| shell.wait(self.options.stop_within, is_wanted))
            .err()
    }
}
