//! Decides whether a member's state may be served or stored.
//!
//! A state whose [replay](crate::deploy::replay) has diverged is not the one that clients have
//! seen. Its member does not even fence the primary, which may be alive and has the only right
//! state. A later snapshot of the primary makes the state right again, so the member looks for one
//! before it gives up.

use crate::Service;
use crate::config::ACCEPT_REPLAY;
use crate::deploy::basis::Dropped;
use crate::deploy::replay::Divergence;
use crate::guard::guard;

use super::{Aside, Cause, Clock, Effect, Node, Transfer};

const DROP_ADVICE: &str = "If that is meant, raise the state's VERSION, and let `from_previous` keep the \
    values of a field that has a new name";

/// How a member comes to serve or store a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entrance {
    /// It has read the whole region as its owner.
    Opened,
    TookOver,
    /// The primary has read its region again.
    RolledBack,
    /// The region holds less than its memory. It may not own that region yet.
    WritesBack {
        is_owner: bool,
    },
}

impl<S: Service> Node<S> {
    /// See [`PairConfig::accept_replay`](crate::PairConfig::accept_replay).
    pub(crate) fn accepting(self, accepted_replay: Option<u64>) -> Self {
        Self {
            accepted_replay,
            ..self
        }
    }

    /// What is wrong, if this member's state has diverged.
    pub(crate) fn divergence(&self) -> Option<String> {
        let (cause, replay) = (self.cause()?, self.replica.replay());
        if self.would_drop() {
            return Some(format!("{cause}, so it will not take over. {DROP_ADVICE}"));
        }
        let advice = if replay.is_alike() {
            "The service declares that its editions replay alike, so a switchover would fail too"
        } else if replay.is_foreign() {
            "It needs the primary's final snapshot: if its code is to serve, finish the deploy with `outlive switchover`, and otherwise replace it. Do not stop a primary that cannot write a snapshot"
        } else {
            "Give the members the same settings, change nothing in queries, and make `apply` deterministic (the order of a set or hash map may differ between processes)"
        };
        Some(format!(
            "{cause}, so it will not take over after a crash. {advice}"
        ))
    }

    /// Whether its code would lose a field, and neither its version nor a rollback explains that.
    pub(crate) fn would_drop(&self) -> bool {
        matches!(self.replica.replay().divergence(), Some(Divergence::Drops(_)))
    }

    fn cause(&self) -> Option<String> {
        let replay = self.replica.replay();
        let cause = replay.divergence()?;
        Some(match replay.is_foreign() && !self.would_drop() {
            true => format!("other code has written the journal, and {cause}"),
            false => cause.to_string(),
        })
    }

    /// What the member does instead, if it may not go on with its state. Every way to the role of
    /// primary leads through here.
    pub(super) fn refusal(&mut self, now: Clock, entrance: Entrance) -> Option<Vec<Effect>> {
        match entrance {
            // As owner, so that the previous primary does not take the region back meanwhile.
            Entrance::TookOver
                if self.following.unread_final.is_some() || self.replica.replay().is_unjudged() =>
            {
                Some(vec![Effect::Reload])
            }
            Entrance::TookOver if self.is_wrong() => {
                // The previous primary can take the region back, if it is alive.
                self.following.rereads_diverged = true;
                Some(vec![Effect::Close])
            }
            Entrance::WritesBack { is_owner } if self.is_wrong() => Some(self.withhold(now, is_owner)),
            _ if self.is_wrong() => Some(self.stop_diverged(Effect::Close)),
            // The sets that were just read may record further takeovers.
            Entrance::Opened | Entrance::TookOver => self
                .crash_loop(now)
                .map(|why| self.stop(why, vec![Effect::Close])),
            Entrance::RolledBack | Entrance::WritesBack { .. } => None,
        }
    }

    /// Whether the state has diverged, and no operator has accepted it.
    fn is_wrong(&self) -> bool {
        self.replica.has_diverged() && !self.is_accepted()
    }

    pub(super) fn is_accepted(&self) -> bool {
        self.accepted_replay == Some(self.replica.at_ms())
    }

    /// The previous code's state, if this code is about to serve without a part of it.
    pub(super) fn dropped_state(&mut self) -> Option<Aside> {
        let Dropped { what, state } = self.replica.basis.dropped.take()?;
        let refusal = format!(
            "its code would drop {what} of the previous code's state. Start the previous code again, or let \
             this member create a region for that state. To give that part up, stop the other members and \
             start this one with {ACCEPT_REPLAY}={}",
            self.replica.at_ms()
        );
        Some(Aside {
            why: format!("its code has dropped {what} of the previous code's state"),
            state,
            refusal: (!self.is_accepted()).then_some(refusal),
        })
    }

    /// Whether a takeover would end in a refusal, because no final snapshot helps either.
    pub(crate) fn must_not_serve(&self) -> bool {
        self.is_wrong() && self.following.unread_final.is_none()
    }

    /// Keeps a wrong state out of the region. It may be all that is left, so it is set aside.
    fn withhold(&mut self, now: Clock, is_owner: bool) -> Vec<Effect> {
        let why = format!(
            "its state is not written to the pair's region, because it has diverged: {}",
            self.cause().unwrap_or_default()
        );
        if !std::mem::replace(&mut self.following.is_set_aside, true) {
            let (service, why) = (self.replica.service(), why.clone());
            let state = guard(|| service.payload(&service.snapshot()).to_vec());
            self.aside = state.ok().map(|state| Aside {
                why,
                state,
                refusal: None,
            });
        }
        let why = format!("{why}; bring the unit's medium back, or restore a backup");
        if !is_owner {
            return self.hold(now, why);
        }
        self.part.transfer = Transfer::Failed(why);
        vec![Effect::Close]
    }

    /// What a backup that suspects the primary does instead of a takeover, if it has diverged.
    pub(super) fn instead_of_takeover(&mut self, cause: Cause) -> Option<Vec<Effect>> {
        if self.following.rereads_diverged && !self.following.is_up_to_date {
            return Some(vec![]);
        }
        self.must_not_serve().then(
            || match std::mem::replace(&mut self.following.rereads_diverged, true) {
                false => [vec![Effect::Abandon], self.follow()].concat(),
                // The primary may only be slow, and still hand over.
                true if cause == Cause::Silent => vec![],
                true => self.stop_diverged(Effect::Abandon),
            },
        )
    }

    fn stop_diverged(&mut self, effect: Effect) -> Vec<Effect> {
        if self.would_drop() {
            let why = format!(
                "{}, so this member does not serve. {DROP_ADVICE}. To give the values up without a new version, \
                 stop the other members and start this one with {ACCEPT_REPLAY}={}",
                self.cause().unwrap_or_default(),
                self.replica.at_ms()
            );
            return self.stop(why, vec![effect]);
        }
        let advice = match self.replica.replay().divergence() {
            Some(Divergence::Omitted) => "To get them back, stop the other members and",
            _ => {
                "Start the code that served last once, with its settings, and switch over or stop it cleanly. \
                 If that code is gone, cannot write a whole snapshot or is not deterministic,"
            }
        };
        let why = format!(
            "this member has diverged: {}. {advice} start this member with {ACCEPT_REPLAY}={}, which may \
             change what clients were told",
            self.cause().unwrap_or_default(),
            self.replica.at_ms()
        );
        self.stop(why, vec![effect])
    }
}
