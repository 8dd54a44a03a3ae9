//! What a member does whose [replay](crate::replay) differs from what the primary did.
//!
//! Its state is not the one that clients have seen, so it must not serve. It does not even fence
//! the primary, which may be alive and has the only right state. A snapshot of the primary from
//! after the divergence makes its state right again, so it looks for one before it gives up.

use crate::config::ACCEPT_REPLAY;
use crate::{Role, Service, batch};

use super::{Cause, Clock, Effect, Node, Purpose};

/// A large state waits this long for each MiB between two fingerprints, because requests wait
/// while one is taken.
const FINGERPRINT_MS_PER_MIB: u64 = 2000;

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
        let advice = if replay.is_alike() {
            "The service declares that its editions replay alike, so a switchover would fail too"
        } else if replay.is_foreign() {
            "It needs the primary's final snapshot, so finish the deploy with `outlive switchover`. Do not stop a primary that cannot write a snapshot"
        } else {
            "Give the members the same settings, change nothing in queries, and make `apply` deterministic (the order of a set or hash map may differ between processes)"
        };
        Some(format!(
            "{cause}, so it will not take over after a crash. {advice}"
        ))
    }

    fn cause(&self) -> Option<String> {
        let replay = self.replica.replay();
        let cause = replay.divergence()?;
        Some(match replay.is_foreign() {
            true => format!("other code has written the journal, and {cause}"),
            false => cause.to_string(),
        })
    }

    /// Whether it has diverged, and neither a final snapshot nor an operator helps.
    pub(crate) fn must_not_serve(&self) -> bool {
        let is_accepted = self.accepted_replay == Some(self.replica.at_ms());
        self.replica.has_diverged() && self.unread_final.is_none() && !is_accepted
    }

    /// What a backup that suspects the primary does instead of a takeover, if it has diverged.
    pub(super) fn instead_of_takeover(&mut self, cause: Cause) -> Option<Vec<Effect>> {
        if self.rereads_diverged && !self.is_up_to_date {
            return Some(vec![]);
        }
        self.must_not_serve()
            .then(|| match std::mem::replace(&mut self.rereads_diverged, true) {
                false => [vec![Effect::Abandon], self.follow()].concat(),
                // The primary may only be slow, and still hand over.
                true if cause == Cause::Silent => vec![],
                true => self.stop_diverged(Effect::Abandon),
            })
    }

    pub(super) fn stop_diverged(&mut self, effect: Effect) -> Vec<Effect> {
        let why = format!(
            "this member has diverged: {}. Start the code that served last once, with its settings, and \
             switch over or stop it cleanly. If that code is gone, cannot write a snapshot or is not \
             deterministic, start this member with {ACCEPT_REPLAY}={}, which may change what clients were told",
            self.cause().unwrap_or_default(),
            self.replica.at_ms()
        );
        self.stop(why, vec![effect])
    }

    /// Whether the driver should send [`Event::FingerprintDue`](super::Event::FingerprintDue).
    pub(crate) fn wants_fingerprint(&self, now: Clock) -> bool {
        let large_mib = self.replica.large_bytes().unwrap_or(0) as u64 >> 20;
        self.role == Role::Primary
            && self.replica.wants_fingerprint()
            && now.mono_ms >= self.fingerprinted_ms + large_mib * FINGERPRINT_MS_PER_MIB
            && !self.replica.is_spoilt()
            && self.room.takes(batch::set_bound_bytes(0), Purpose::Any)
    }

    pub(super) fn fingerprint(&mut self, now: Clock) -> Option<Effect> {
        let set = self.wants_fingerprint(now).then(|| self.replica.fingerprint())?;
        self.fingerprinted_ms = now.mono_ms;
        // The next one is too far away for another edition to rely on this one.
        self.owes_blank |= self.replica.large_bytes().is_some();
        // A fingerprint does not show that the next snapshot would pass its trial.
        if set.is_err() || !self.replica.saves_early() {
            self.snapshot_failure = set.as_ref().err().map(ToString::to_string);
        }
        let set = set.ok().flatten().or_else(|| self.replica.blank_fingerprint())?;
        Some(self.append_check(set))
    }

    /// Appends a digest or a fingerprint for which no reply waits.
    pub(super) fn append_check(&mut self, set: Vec<u8>) -> Effect {
        let effect = Effect::AppendDigest { set, answers: vec![] };
        self.room.note(&effect);
        effect
    }
}
