//! Lets other threads see what a supervisor does.

use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use outlive::status::RegionId;
use outlive_directory::lock;

use super::state::State;
use crate::machine::{Doing, Topic};

/// Shows the state of the supervisor that has it in its [`Supervision`](super::Supervision). Clones
/// show the same. No call waits for a unit, a manager or a disk.
#[derive(Clone, Default)]
pub struct Observer(Arc<Mutex<Observed>>);

#[derive(Default)]
struct Observed {
    state: Weak<State>,
    owned: Option<(RegionId, u64)>,
    warning: Option<String>,
}

impl Observed {
    fn pass_warning_on(&self) {
        if let Some(state) = self.state.upgrade() {
            state.warn(Topic::Outside, self.warning.clone());
        }
    }
}

impl Observer {
    /// Why this host neither serves nor could take over now. `None` for an owner whose program runs
    /// and passes its check, and for a standby that has caught up.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        let Some(state) = lock(&self.0).state.upgrade() else {
            return Some("the supervisor does not run".to_owned());
        };
        let warning = |topic| state.warning(topic);
        let obstacle = match state.doing() {
            None => Some("it looks for its region".to_owned()),
            Some(Doing::Starting { why }) if why.is_empty() => Some("it opens its region".to_owned()),
            Some(Doing::Starting { why } | Doing::Unready { why, .. }) => Some(why),
            Some(Doing::Running { .. }) => warning(Topic::Frozen).or_else(|| warning(Topic::Check)),
            Some(Doing::Following { .. }) => {
                let stuck = state.membership.stall();
                stuck.or_else(|| warning(Topic::Refused).or_else(|| warning(Topic::Unfit)))
            }
        };
        obstacle.or_else(|| state.disk.problem(Instant::now()))
    }

    /// Why clients do not belong here. `None` from the program's first passed check until it ends
    /// or is frozen.
    #[must_use]
    pub fn why_not_primary(&self) -> Option<String> {
        let state = lock(&self.0).state.upgrade();
        match state.filter(|state| matches!(state.doing(), Some(Doing::Running { .. }))) {
            Some(state) => state.warning(Topic::Frozen),
            None => Some(self.obstacle().unwrap_or_else(|| "it stands by".to_owned())),
        }
    }

    /// The region and its generation, while this host owns it and its lease holds.
    #[must_use]
    pub fn owned(&self) -> Option<(RegionId, u64)> {
        let observed = lock(&self.0);
        let state = observed.state.upgrade()?;
        let is_frozen = state.warns_of(Topic::Frozen);
        observed.owned.filter(|_| !is_frozen)
    }

    /// Has `status` show this warning for the host, until it is `None`.
    pub fn warn(&self, warning: Option<String>) {
        let mut observed = lock(&self.0);
        observed.warning = warning;
        observed.pass_warning_on();
    }

    pub(super) fn attach(&self, state: &Arc<State>) {
        let mut observed = lock(&self.0);
        observed.state = Arc::downgrade(state);
        observed.pass_warning_on();
    }

    pub(super) fn set_owned(&self, owned: Option<(RegionId, u64)>) {
        lock(&self.0).owned = owned;
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer").finish_non_exhaustive()
    }
}
