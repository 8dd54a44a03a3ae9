//! Notices when the pair's primary moves, and tells the connections.
//!
//! Clients of a member that is no longer primary would get `READONLY` for ever, because many client
//! libraries ask a sentinel only when they connect. So their connections are closed once the new
//! primary is known, as Redis does after a failover. Commands that arrive in between are not
//! answered with an error: most libraries send them again after a lost connection.
//!
//! A client that connects to a backup gets `READONLY`, and its connection ends a little later.

use std::time::Duration;

use outlive_pair::{Role, RoleView};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::role::without_itself;

/// Clients of a former primary are disconnected after this time even if this member does not learn
/// which member is the new one. It may have lost the unit and the manager, while its clients can
/// find a sentinel.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);

/// The primary was at one address, and is at another.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Move {
    pub(super) from: String,
    pub(super) to: String,
}

/// Follows the member's role until it ends, and calls `announce` for each move. `dismissals`
/// changes when clients have to look for the primary again.
pub(super) async fn follow(
    dismissals: &watch::Sender<()>,
    mut changes: watch::Receiver<RoleView>,
    advertise: &str,
    announce: impl Fn(&Move),
) {
    let mut history = History::default();
    let mut deadline = None;
    loop {
        let view = changes.borrow_and_update().clone();
        let seen = history.see(&without_itself(view, advertise));
        if seen.has_lost_role {
            deadline = Some(Instant::now() + PATIENCE);
        }
        if let Some(to_another) = seen.moved {
            announce(&to_another);
        }
        if history.is_primary {
            deadline = None;
        } else if seen.is_dismissal {
            deadline = None;
            dismissals.send_replace(());
        }
        let overdue = async {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = overdue => {
                deadline = None;
                dismissals.send_replace(());
            }
        }
    }
}

/// What the member has seen so far.
#[derive(Default)]
struct History {
    is_primary: bool,
    primary: Option<String>,
}

struct Seen {
    has_lost_role: bool,
    moved: Option<Move>,
    is_dismissal: bool,
}

impl History {
    fn see(&mut self, view: &RoleView) -> Seen {
        let was_primary = std::mem::replace(&mut self.is_primary, view.role == Role::Primary);
        let moved = view.primary.clone().and_then(|to| {
            let from = self.primary.replace(to.clone())?;
            (from != to).then_some(Move { from, to })
        });
        Seen {
            has_lost_role: was_primary && !self.is_primary,
            is_dismissal: moved.is_some() && !self.is_primary,
            moved,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_dismissed_when_another_member_is_primary() {
        let (own, other) = ("a:1", "b:2");
        let mut history = History::default();
        let mut see = |role, primary: &str| {
            let view = RoleView {
                role,
                primary: Some(primary.to_owned()),
                generation: 1,
                stopped: None,
                last_takeover: None,
            };
            let seen = history.see(&without_itself(view, own));
            let moved = seen.moved.map(|to_another| (to_another.from, to_another.to));
            (seen.has_lost_role, seen.is_dismissal, moved)
        };
        let pair = |from: &str, to: &str| Some((from.to_owned(), to.to_owned()));
        assert_eq!(see(Role::Backup, other), (false, false, None));
        assert_eq!(see(Role::TakingOver, other), (false, false, None));
        assert_eq!(see(Role::Primary, own), (false, false, pair(other, own)));
        assert_eq!(see(Role::HandingOver, own), (true, false, None));
        assert_eq!(see(Role::Backup, own), (false, false, None));
        assert_eq!(see(Role::Backup, other), (false, true, pair(own, other)));
        assert_eq!(see(Role::Backup, "c:3"), (false, true, pair(other, "c:3")));
    }
}
