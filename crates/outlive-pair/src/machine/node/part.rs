//! How the member opens the pair's region, gives it up, and keeps the state while the region is
//! missing.

use crate::{CallError, Service};

use super::super::standing::{Found, Holds, Missing, Verdict, judge};
use super::{Clock, Effect, Entrance, Fed, Journal, Node, RETRY_MS, Role, serve};

/// Wait after a handover before this member takes the region back. Long enough for a backup that
/// polls every few milliseconds, even on a loaded machine.
const HAND_OVER_MS: u64 = 1500;

/// How often a member whose region is missing looks for it.
const HOLD_MS: u64 = 1000;

/// How the state in memory relates to the region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Part {
    /// How complete the state in memory is. `None`: it is the initial state.
    pub(super) holds: Option<Holds>,
    pub(super) transfer: Transfer,
    /// An operator has told the member to continue with the region that the unit has.
    is_told: bool,
    /// Why the role is [`Role::Holding`].
    pub(super) missing: Option<String>,
    /// The region has another history than the state.
    pub(super) is_forked: bool,
    /// The member has served, and each change of its state was in a set that it had to append.
    pub(super) is_journalled: bool,
}

/// A transfer of the whole state between region and memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Transfer {
    #[default]
    None,
    /// The region is read from its beginning. The state in memory is dropped only when the first
    /// set arrives.
    Reading,
    /// The state in memory is being written to a region that holds less.
    Writing,
    /// Why the write failed. The region is being given up.
    Failed(String),
}

impl Part {
    /// Another member can serve from now on, so this member may lack newer sets.
    pub(super) fn replaced(&mut self) {
        self.holds = self.holds.map(|holds| holds.min(Holds::Replaced));
    }
}

impl<S: Service> Node<S> {
    pub(super) fn opened(
        &mut self,
        now: Clock,
        generation: u64,
        sets: &[Fed],
        journal: Journal,
    ) -> Vec<Effect> {
        self.generation = generation;
        if let Err(error) = self.load(sets) {
            return self.stop(error.to_string(), vec![Effect::Close]);
        }
        self.loaded(now, generation, journal)
    }

    /// Continues as the region's owner, whose state is now the region's.
    pub(super) fn loaded(&mut self, now: Clock, generation: u64, journal: Journal) -> Vec<Effect> {
        if self.role == Role::Primary {
            return self.rolled_back(now, journal);
        }
        self.generation = generation;
        self.refusal(now, Entrance::Opened)
            .unwrap_or_else(|| self.assume(now, journal, false))
    }

    /// Writes the state in memory to the region before any client is served.
    pub(super) fn opened_behind(&mut self, now: Clock, generation: u64, journal: Journal) -> Vec<Effect> {
        self.generation = generation;
        self.part.transfer = Transfer::Writing;
        self.refusal(now, Entrance::WritesBack { is_owner: true })
            .unwrap_or_else(|| self.assume(now, journal, true))
    }

    pub(super) fn open_failed(&mut self, now: Clock, why: String, fatal: bool) -> Vec<Effect> {
        if fatal && self.part.holds.is_some() {
            self.part.is_forked = false;
            // Keep the state: this member may be the only one that has it. The error may be
            // temporary, for example because a server that restarts briefly refuses every client.
            return self.hold(now, why);
        }
        if fatal {
            return self.stop(why, vec![Effect::Abandon]);
        }
        self.start_over(now)
    }

    pub(super) fn region_missing(&mut self, now: Clock, missing: &Missing) -> Vec<Effect> {
        self.part.is_forked = matches!(missing.found, Found::Parted);
        match judge(self.part.holds, self.part.is_told, missing) {
            Verdict::Write => self
                .refusal(now, Entrance::WritesBack { is_owner: false })
                .unwrap_or_else(|| vec![Effect::OpenAnew]),
            Verdict::Adopt => vec![Effect::Adopt],
            Verdict::Wait => self.start_over(now),
            Verdict::Hold => self.hold(now, missing.why.clone()),
            Verdict::Stop => self.stop(missing.why.clone(), vec![Effect::Abandon]),
        }
    }

    /// Whether an operator has told the member to replace whatever its region holds.
    pub fn is_told(&self) -> bool {
        self.part.is_told
    }

    /// An operator tells the member to continue with the region that the unit has now.
    pub(super) fn rehome(&mut self) -> Vec<Effect> {
        self.part.is_told = true;
        match self.role {
            Role::Holding => vec![Effect::OpenPrimary],
            _ => vec![],
        }
    }

    /// Keeps the state, refuses calls, and looks for the region again later.
    pub(super) fn hold(&mut self, now: Clock, why: String) -> Vec<Effect> {
        if self.leaving {
            self.role = Role::Stopped;
            return vec![Effect::Abandon];
        }
        self.role = Role::Holding;
        self.retry_at_ms = now.mono_ms + HOLD_MS;
        let refused = serve::refuse(
            self.waiting.drain(..),
            &CallError::RegionMissing { why: why.clone() },
        );
        self.part.missing = Some(why);
        vec![Effect::Abandon, refused, Effect::Rest { ms: HOLD_MS }]
    }

    /// Assumes `role` in the region. The record of a missing region is cleared.
    pub(super) fn enter_role(&mut self, role: Role) {
        self.role = role;
        self.part = Part {
            holds: self.part.holds,
            ..Part::default()
        };
    }

    pub(super) fn follow(&mut self) -> Vec<Effect> {
        if self.role != Role::Holding {
            self.role = Role::Starting;
        }
        vec![Effect::OpenBackup]
    }

    pub(super) fn following(&mut self) -> Vec<Effect> {
        self.enter_role(Role::Backup);
        self.retry_ms = RETRY_MS.0;
        self.part.transfer = Transfer::Reading;
        self.following.is_up_to_date = false;
        self.snapshot_failure = None;
        vec![]
    }

    pub(super) fn closed(&mut self, now: Clock) -> Vec<Effect> {
        if self.leaving {
            self.role = Role::Stopped;
            return vec![Effect::Abandon];
        }
        if let Transfer::Failed(why) = std::mem::take(&mut self.part.transfer) {
            return self.hold(now, why);
        }
        // The next owner may serve before this member reads any of its sets.
        self.part.replaced();
        self.yielding_until_ms = now.mono_ms + HAND_OVER_MS;
        let mut effects = vec![Effect::Abandon];
        effects.extend(self.follow());
        effects
    }
}
