//! Shows the node's state to the member's handles, to the manager and in the log.

use std::sync::atomic::Ordering;

use outlive::status::{Condition, MemberKind};
use tracing::{error, info, warn};

use crate::deploy::state_hash::Likeness;
use crate::member::report::takeover_view;
use crate::member::shared::{State, lock};
use crate::{Moment, Role, RoleView, Service, Takeover};

use super::{Core, Link};

const IN_DOUBT: &str = "its snapshot differs from the primary's although both run the same code, so a \
    crash may change the state. Give the members the same settings, make `apply` deterministic and \
    let `restore` read everything, or declare that the service has no stable snapshots";

/// A smaller jump of the host's clock is not worth a line in the log.
const JUMP_MS: u128 = 10_000;
const JUMPED: &str = "this host's clock has jumped, and the pair's time approaches it only by 1 % of the \
    time that passes. If the clock is right now and the pair is behind, stop all members and start them again";

impl<S: Service> Core<S> {
    /// Publishes the state's size. Logs when the state becomes too large for a snapshot, and when
    /// it fits again.
    pub(super) fn publish_size(&mut self) {
        let bytes = self.node.state_bytes();
        let max_snapshot = match &self.link {
            Link::Backup(_) => {
                self.growth.follow(self.backup_max_snapshot, bytes);
                self.backup_max_snapshot
            }
            Link::Primary(primary, _) if !self.node.is_outgrown() => primary.max_snapshot(),
            _ => self.node.max_state_bytes(),
        };
        self.node.prospect = if self.node.is_outgrown() {
            0
        } else {
            self.growth.prospect(bytes)
        };
        let max_bytes = max_snapshot.max(self.node.prospect);
        let counters = &self.shared.counters;
        counters.state_bytes.store(bytes, Ordering::Relaxed);
        counters.max_state_bytes.store(max_bytes, Ordering::Relaxed);
        let outgrown = self.node.is_outgrown();
        if std::mem::replace(&mut self.outgrown, outgrown) == outgrown {
            return;
        }
        let pair = &self.config.pair;
        if outgrown {
            error!(
                pair,
                bytes, max_bytes, "the state has outgrown its snapshots: what would add to it is refused"
            );
        } else if self.node.role() == Role::Primary {
            info!(pair, bytes, max_bytes, "the state fits into a snapshot again");
        }
    }

    /// Publishes a primary's time and the warning of its service. Both change without an event.
    pub(super) fn publish_service(&mut self) {
        let (mut warning, before_ms) = (None, self.ahead_ms.take());
        if self.node.role() == Role::Primary {
            let host = self.clock();
            let unix_ms = self.node.time_ms(host);
            let ahead_ms = *self
                .ahead_ms
                .insert(i128::from(unix_ms) - i128::from(host.unix_ms));
            if before_ms.is_some_and(|it| it.abs_diff(ahead_ms) >= JUMP_MS) {
                self.log_finding(JUMPED);
            }
            let offset_ms = unix_ms.wrapping_sub(host.mono_ms);
            self.shared.clock_offset_ms.store(offset_ms, Ordering::Relaxed);
            warning = self.node.replica().service().status_warning(Moment { unix_ms });
        }
        *lock(&self.shared.service_warning) = warning;
    }

    /// Publishes the timers and consumers of a primary.
    pub(super) fn publish_ledger(&self) {
        let at = Moment {
            unix_ms: self.shared.now_ms(),
        };
        let service = self.node.replica().service();
        let is_primary = self.node.role() == Role::Primary;
        *lock(&self.shared.ledger) = is_primary.then(|| service.ledger_view(at)).flatten();
    }

    /// Whether it is a backup that is not ready yet. Users and the manager see it as starting.
    fn is_catching_up(&self) -> bool {
        self.node.role() == Role::Backup && !self.has_caught_up
    }

    /// Publishes the role when it has changed.
    pub(in crate::member) fn publish(&mut self) {
        self.shared.counters.pulse.fetch_add(1, Ordering::Relaxed);
        let has_leased_reads = &self.shared.counters.has_leased_reads;
        has_leased_reads.store(self.lease().is_some(), Ordering::Relaxed);
        self.publish_size();
        self.publish_service();
        let role = if self.is_catching_up() {
            Role::Starting
        } else {
            self.node.role()
        };
        let lacks_another = self.publish_standing();
        let takeover = self.finish_takeover(role);
        let primary = match (&self.link, role) {
            (Link::Primary(..), Role::Primary | Role::HandingOver) => Some(self.config.advertise.clone()),
            (Link::Backup(backup), _) => Some(backup.region().owner).filter(|owner| !owner.is_empty()),
            _ => None,
        };
        let generation = match &self.link {
            Link::Backup(backup) => backup.region().generation,
            Link::Primary(primary, _) => primary.generation(),
            Link::None => self.node.generation(),
        };
        if let Link::Backup(_) = &self.link {
            self.standing.generation = self.standing.generation.max(generation);
        }
        let before = self.shared.view.borrow().role;
        if role != before {
            self.publish_ledger();
        }
        // The last primary's warning has ended with it.
        if let (Link::Primary(primary, _), Role::Primary, false) = (&self.link, role, before == role) {
            self.growth.resume(primary, self.node.state_bytes());
        }
        // A handle that sees `Stopped` expects that all work is done. So `run` publishes that role
        // at its end.
        let shown = if role == Role::Stopped { before } else { role };
        let stopped = self.node.stopped().map(str::to_owned);
        if let Some(takeover) = &takeover {
            self.shared.membership.has_taken_over(takeover_view(takeover));
        }
        let changed = self.shared.view.send_if_modified(|view| {
            let last_takeover = takeover.or_else(|| view.last_takeover.clone());
            let now = RoleView {
                role: shown,
                primary,
                generation,
                stopped,
                last_takeover,
            };
            let changed = *view != now || lacks_another;
            *view = now;
            changed
        });
        if changed {
            self.shared.membership.report_now();
        }
        if role != before {
            match self.node.stopped() {
                Some(why) => self.log_error("the member stops", why),
                None => info!(pair = self.config.pair, from = %before, to = %role, generation, "role"),
            }
        }
    }

    /// Publishes how complete the state in memory is and why the region is missing. Returns whether
    /// the latter has changed.
    fn publish_standing(&self) -> bool {
        let catches_up = self
            .is_catching_up()
            .then(|| "it has not caught up yet".to_owned());
        let now = State {
            held: self.standing.held(self.node.holds()),
            missing: self.node.missing().map(str::to_owned),
            is_forked: self.node.is_forked(),
            waits_for: catches_up.or_else(|| self.waits_for.clone()),
            findings: self.findings(),
            unchecked: self.unchecked(),
            divergence: self.node.divergence(),
            refuses_takeover_until_ms: self.node.refuses_takeover_until_ms(),
            region: self.standing.region,
            generation: self.standing.generation,
            is_volatile: self.standing.is_volatile,
        };
        // The service's log may be slow, so the lock is released first.
        let before = std::mem::replace(&mut *lock(&self.shared.state), now.clone());
        let lacks_another = now.missing.is_some() && before.missing != now.missing;
        if let (true, Some(why)) = (lacks_another, &now.missing) {
            self.log_error("the member keeps its state and serves nobody", why);
        }
        let replay = self.node.replica().replay();
        match (&before.divergence, &now.divergence) {
            // This is normal in the middle of a deploy.
            (None, Some(why)) if replay.is_foreign() && !replay.is_alike() || self.node.would_drop() => {
                self.log_finding(why)
            }
            (None, Some(why)) => self.log_error("the member has diverged", why),
            (Some(_), None) => info!(
                pair = self.config.pair,
                "the member's state counts as right again"
            ),
            _ => {}
        }
        for finding in now.findings.iter().filter(|it| !before.findings.contains(it)) {
            self.log_finding(finding);
        }
        lacks_another
    }

    /// What the checks of the service's snapshots have found.
    fn findings(&self) -> Vec<String> {
        let replica = self.node.replica();
        let failure = self.node.snapshot_failure();
        let dropped = replica.basis.dropped.as_ref().filter(|_| !self.node.would_drop());
        let repeats_primary = self.node.role() == Role::Backup && !replica.basis.is_outdated;
        let findings = [
            failure.map(|why| {
                format!("it cannot write a snapshot, so the journal fills up and a deploy would fail: {why}")
            }),
            replica
                .service()
                .omission()
                .filter(|_| failure.is_none() && !repeats_primary),
            dropped.map(|it| format!("if it takes over, its code drops {} of the state", it.what)),
            (replica.replay().is_in_doubt() && !replica.has_diverged()).then(|| IN_DOUBT.to_owned()),
        ];
        findings.into_iter().flatten().collect()
    }

    /// What keeps a backup from knowing that its state is the primary's, if no warning says more.
    /// `outlive kv` runs no code of its users, which is what these checks are for.
    fn unchecked(&self) -> Option<Condition> {
        let replica = self.node.replica();
        if self.node.role() != Role::Backup
            || self.config.kind == MemberKind::KeyValue
            || replica.has_diverged()
        {
            return None;
        }
        match replica.replay().likeness() {
            Likeness::Equal | Likeness::Different => None,
            Likeness::ButForOrder => Some(Condition::OrderDiffers),
            Likeness::SameByteCounts | Likeness::Unknown => Some(Condition::NotCompared),
        }
    }

    pub(super) fn log_finding(&self, finding: &str) {
        warn!(pair = self.config.pair, "{finding}");
        self.node.replica().service().log(finding);
    }

    fn log_error(&self, what: &str, why: &str) {
        error!(pair = self.config.pair, why, "{what}");
        self.node.replica().service().log(&format!("{what}: {why}"));
    }

    fn finish_takeover(&mut self, role: Role) -> Option<Takeover> {
        if role == Role::TakingOver {
            return None;
        }
        let (certificate, began) = self.taking_over.take()?;
        if role != Role::Primary {
            return None;
        }
        self.shared.counters.takeovers.fetch_add(1, Ordering::Relaxed);
        let took = began.elapsed();
        let read = certificate.read + certificate.persist;
        Some(Takeover {
            fenced_generation: certificate.fenced_generation,
            generation: certificate.generation,
            last_sequence: certificate.last_sequence,
            unread_sets: certificate.unread_sets,
            unread_bytes: certificate.unread_bytes,
            torn_sets: certificate.torn_sets,
            detect: certificate.detect,
            fence: certificate.fence,
            read,
            resume: took.saturating_sub(certificate.fence + read),
            total: certificate.detect + took,
            unix_ms: self.clock().unix_ms,
        })
    }
}
