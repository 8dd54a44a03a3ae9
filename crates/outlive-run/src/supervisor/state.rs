//! What a host does and warns of. The supervisor writes it, and reports and probes read it.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive::membership::{GateWaits, Membership, Protection, Restarted, Standing};
use outlive::status::{Condition, MemberState};
use outlive_directory::{OwnedStatus, lock};

use super::monitors::disk::Disk;
use crate::address::Report;
use crate::machine::{Doing, FOLLOW_EVERY, Topic};

/// The warnings on which other processes act.
const CONDITIONS: [(Topic, Condition); 2] = [
    (Topic::FailedHere, Condition::ProgramFailed),
    (Topic::TakeoverHook, Condition::HookFailed),
];

/// A change of the requirements waits at most so long for the manager to know of it.
const REPORTED_WITHIN: Duration = Duration::from_millis(250);

pub(crate) struct State {
    pub(super) membership: Membership,
    pub(super) disk: Arc<Disk>,
    /// No host is to run the program again, so none is missed.
    is_finished: AtomicBool,
    /// The program's last run was to end in good order, but a process had to be killed.
    was_killed: AtomicBool,
    /// `None` until there is a region to report about.
    doing: Mutex<Option<Doing>>,
    /// Those of the directory, while this host owns it.
    figures: Mutex<Option<OwnedStatus>>,
    /// The digest of its [requirements](crate::service::requirements), while this host owns it.
    requirements: AtomicU64,
    /// The answer to the last order to restart.
    restarted: Mutex<Restarted>,
    warnings: Mutex<BTreeMap<Topic, String>>,
    addresses: Mutex<Vec<IpAddr>>,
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
            figures: Mutex::default(),
            requirements: AtomicU64::default(),
            restarted: Mutex::default(),
            warnings: Mutex::default(),
            addresses: Mutex::default(),
            protection: Mutex::default(),
        }
    }

    pub(super) fn doing(&self) -> Option<Doing> {
        lock(&self.doing).clone()
    }

    pub(super) fn set(&self, doing: Doing) {
        if let Doing::Running { generation } = doing {
            self.membership.has_begun_to_serve(generation);
        }
        let verdict = |doing: &Doing| match doing {
            Doing::Following { requirements, .. } => (discriminant(doing), *requirements),
            _ => (discriminant(doing), 0),
        };
        let new = verdict(&doing);
        if lock(&self.doing).replace(doing).as_ref().map(verdict) != Some(new) {
            self.membership.report_now();
        }
    }

    /// Call it before the history gets these requirements.
    pub(super) fn require(&self, requirements: u64) {
        let has_changed = self.requirements.swap(requirements, Ordering::Relaxed) != requirements;
        // In any other state, the status is not `ok` anyway.
        if has_changed && matches!(self.doing(), Some(Doing::Running { .. })) {
            self.membership.report_within(REPORTED_WITHIN);
        }
    }

    pub(super) fn set_figures(&self, figures: OwnedStatus) {
        *lock(&self.figures) = Some(figures);
    }

    pub(super) fn acknowledge(&self, answer: Restarted) {
        *lock(&self.restarted) = answer;
        self.membership.report_now();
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

    pub(super) fn note_addresses(&self, report: &Report) {
        lock(&self.addresses).clone_from(&report.held);
        self.warn(Topic::Address, report.warning.clone());
        self.membership.report_now();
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
            Doing::Following {
                generation,
                sequence,
                requirements,
            } => {
                standing = Standing::new(MemberState::Backup, generation);
                (standing.sequence, standing.requirements) = (sequence, requirements);
            }
            Doing::Running { generation } => {
                standing = Standing::new(MemberState::Primary, generation);
                standing.requirements = self.requirements.load(Ordering::Relaxed);
                if let Some(figures) = &*lock(&self.figures) {
                    standing.sequence = figures.sequence;
                    standing.state_bytes = figures.directory_bytes;
                    standing.max_state_bytes = figures.directory_limit;
                    standing.journal = figures.journal;
                }
            }
        }
        standing.restarted = Some(lock(&self.restarted).clone());
        standing.service_addresses.clone_from(&lock(&self.addresses));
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
