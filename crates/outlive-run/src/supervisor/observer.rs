//! Lets other threads see what a supervisor does.

use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use outlive::{MemberNotes, RegionId};
use outlive_directory::lock;

use super::disk::Disk;
use super::notice::Topic;
use super::report::{Doing, State};

/// Shows the state of the supervisor that has it in its [`Supervision`](super::Supervision). Clones
/// show the same. No call waits for a unit, a manager or a disk.
#[derive(Clone, Default)]
pub struct Observer(Arc<Mutex<Observed>>);

#[derive(Default)]
struct Observed {
    state: Weak<Mutex<State>>,
    disk: Weak<Disk>,
    owned: Option<(RegionId, u64)>,
    warning: Option<String>,
}

impl Observed {
    fn pass_warning_on(&self) {
        if let Some(state) = self.state.upgrade() {
            lock(&state).warn(Topic::Outside, self.warning.clone());
        }
    }
}

impl Observer {
    /// Why this host neither serves nor could take over now. `None` for an owner whose program runs
    /// and passes its check, and for a standby that has caught up.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        let observed = lock(&self.0);
        let (Some(state), Some(disk)) = (observed.state.upgrade(), observed.disk.upgrade()) else {
            return Some("the supervisor does not run".to_owned());
        };
        let state = lock(&state);
        let warning = |topic| state.warnings.get(&topic).cloned();
        let obstacle = match &state.doing {
            None => Some("it looks for its region".to_owned()),
            Some(Doing::Starting { why }) if why.is_empty() => Some("it opens its region".to_owned()),
            Some(Doing::Starting { why } | Doing::Unready { why, .. }) => Some(why.clone()),
            Some(Doing::Running { .. }) => warning(Topic::Frozen).or_else(|| warning(Topic::Check)),
            Some(Doing::Following { .. }) => {
                let mut notes = MemberNotes::default();
                notes.followed(state.followed.map(|at| at.elapsed()).unwrap_or_default());
                let stuck = Some(notes.why).filter(|why| !why.is_empty());
                stuck.or_else(|| warning(Topic::Refused).or_else(|| warning(Topic::Unfit)))
            }
        };
        obstacle.or_else(|| disk.problem(Instant::now()))
    }

    /// The region and its generation, while this host owns it and its lease holds.
    #[must_use]
    pub fn owned(&self) -> Option<(RegionId, u64)> {
        let observed = lock(&self.0);
        let state = observed.state.upgrade()?;
        let is_frozen = lock(&state).warnings.contains_key(&Topic::Frozen);
        observed.owned.filter(|_| !is_frozen)
    }

    /// Has `status` show this warning for the host, until it is `None`.
    pub fn warn(&self, warning: Option<String>) {
        let mut observed = lock(&self.0);
        observed.warning = warning;
        observed.pass_warning_on();
    }

    pub(super) fn attach(&self, state: &Arc<Mutex<State>>, disk: &Arc<Disk>) {
        let mut observed = lock(&self.0);
        (observed.state, observed.disk) = (Arc::downgrade(state), Arc::downgrade(disk));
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
