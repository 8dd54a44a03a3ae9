//! What a host does and warns of. The supervisor writes it, and reports and probes read it.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive::membership::{GateWaits, Membership, Protection, Standing};
use outlive::status::{Condition, MemberState};
use outlive_directory::{OwnedStatus, lock};

use super::health::disk::Disk;

/// How often a standby reads new sets, and looks at its orders, while sets arrive.
pub(super) const FOLLOW_EVERY: Duration = Duration::from_millis(20);
/// The warnings on which other processes act.
const CONDITIONS: [(Topic, Condition); 2] = [
    (Topic::FailedHere, Condition::ProgramFailed),
    (Topic::TakeoverHook, Condition::HookFailed),
];

/// What this host does.
#[derive(Clone, Debug)]
pub(super) enum Doing {
    /// It neither follows nor runs the program.
    Starting {
        why: String,
    },
    /// It owns the directory, and can hand it over, but the program does not serve.
    Unready {
        generation: u64,
        why: String,
    },
    Following {
        generation: u64,
        sequence: u64,
    },
    Running {
        generation: u64,
        status: OwnedStatus,
    },
}

/// What a lasting warning is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Frozen,
    LostPages,
    Directory,
    Mounts,
    NotKept,
    Volumes,
    OtherWriter,
    Unused,
    Check,
    Relay,
    Lockout,
    Address,
    HeldAddress,
    TakeoverHook,
    ReleaseHook,
    OtherProgram,
    Refused,
    Unfit,
    FailedHere,
    OtherSettings,
    /// What [`Observer::warn`](super::Observer::warn) has set.
    Outside,
}

pub(super) struct State {
    pub(super) membership: Membership,
    pub(super) disk: Arc<Disk>,
    /// No host is to run the program again, so none is missed.
    is_finished: AtomicBool,
    /// The program's last run was to end in good order, but a process had to be killed.
    was_killed: AtomicBool,
    /// `None` until there is a region to report about.
    doing: Mutex<Option<Doing>>,
    warnings: Mutex<BTreeMap<Topic, String>>,
    protection: Mutex<(Option<Protection>, GateWaits)>,
}

impl State {
    pub(super) fn new(disk: Arc<Disk>) -> Self {
        Self {
            membership: Membership::new(FOLLOW_EVERY),
            disk,
            is_finished: AtomicBool::default(),
            was_killed: AtomicBool::default(),
            doing: Mutex::default(),
            warnings: Mutex::default(),
            protection: Mutex::default(),
        }
    }

    pub(super) fn doing(&self) -> Option<Doing> {
        lock(&self.doing).clone()
    }

    pub(super) fn set(&self, doing: Doing) {
        if let Doing::Running { generation, .. } = doing {
            self.membership.has_begun_to_serve(generation);
        }
        let kind = discriminant(&doing);
        let before = lock(&self.doing).replace(doing);
        if before.as_ref().map(discriminant) != Some(kind) {
            self.membership.report_now();
        }
    }

    /// Reports why this host neither follows nor serves, if it reports already.
    pub(super) fn hinder(&self, why: String) {
        if self.doing().is_some() {
            self.set(Doing::Starting { why });
        }
    }

    pub(super) fn finish(&self) {
        self.is_finished.store(true, Ordering::Relaxed);
    }

    pub(super) fn note_killed(&self, was_killed: bool) {
        self.was_killed.store(was_killed, Ordering::Relaxed);
    }

    /// Returns whether the protection is another one than before.
    pub(super) fn protect(&self, protection: Protection, waits: GateWaits) -> bool {
        let (before, _) = std::mem::replace(&mut *lock(&self.protection), (Some(protection), waits));
        before != Some(protection)
    }

    /// Sets or ends a warning. Returns whether that is a change.
    pub(super) fn warn(&self, topic: Topic, warning: Option<String>) -> bool {
        let before = match warning.clone() {
            Some(warning) => lock(&self.warnings).insert(topic, warning),
            None => lock(&self.warnings).remove(&topic),
        };
        if before != warning {
            self.membership.report_now();
        }
        before != warning
    }

    pub(super) fn warning(&self, topic: Topic) -> Option<String> {
        lock(&self.warnings).get(&topic).cloned()
    }

    pub(super) fn warns_of(&self, topic: Topic) -> bool {
        lock(&self.warnings).contains_key(&topic)
    }

    /// What the manager is told.
    pub(super) fn standing(&self) -> Option<Standing> {
        let (doing, problem) = match (self.doing()?, self.disk.problem(Instant::now())) {
            (doing @ Doing::Running { .. }, problem) | (doing, problem @ None) => (doing, problem),
            // It could not take over, so it is no standby.
            (_, Some(why)) => (Doing::Starting { why }, None),
        };
        let mut standing = Standing::new(MemberState::Starting, 0);
        match doing {
            Doing::Starting { why } => standing.why = why,
            Doing::Unready { generation, why } => (standing.generation, standing.why) = (generation, why),
            Doing::Following { generation, sequence } => {
                standing = Standing::new(MemberState::Backup, generation);
                standing.sequence = sequence;
            }
            Doing::Running { generation, status } => {
                standing = Standing::new(MemberState::Primary, generation);
                standing.sequence = status.sequence;
                standing.state_bytes = status.directory_bytes;
                standing.max_state_bytes = status.directory_limit;
                standing.journal = status.journal;
            }
        }
        (standing.protection, standing.gate) = *lock(&self.protection);
        let warnings = lock(&self.warnings).clone();
        let held = CONDITIONS
            .iter()
            .filter(|(topic, _)| warnings.contains_key(topic));
        standing.conditions = held.map(|(_, condition)| *condition).collect();
        for (holds, condition) in [
            (&self.is_finished, Condition::Finished),
            (&self.was_killed, Condition::Killed),
        ] {
            standing
                .conditions
                .extend(holds.load(Ordering::Relaxed).then_some(condition));
        }
        standing.warning = Vec::from_iter(problem.into_iter().chain(warnings.into_values())).join("; ");
        Some(standing)
    }
}
