//! When a primary journals a fingerprint of its state.

use crate::{Role, Service, batch};

use super::{Clock, Effect, Node, Purpose};

/// A large state waits this long for each MiB between two fingerprints, because requests wait
/// while one is taken.
const FINGERPRINT_MS_PER_MIB: u64 = 2000;

impl<S: Service> Node<S> {
    /// Whether the driver should send [`Event::FingerprintDue`](super::Event::FingerprintDue).
    pub(crate) fn wants_fingerprint(&self, now: Clock) -> bool {
        let large_mib = self.replica.large_bytes().unwrap_or(0) as u64 >> 20;
        self.role == Role::Primary
            && self.replica.wants_fingerprint()
            && now.mono_ms >= self.leading.fingerprinted_ms + large_mib * FINGERPRINT_MS_PER_MIB
            && !self.replica.is_spoilt()
            && self.room.takes(batch::set_bound_bytes(0), Purpose::Any)
    }

    pub(super) fn fingerprint(&mut self, now: Clock) -> Option<Effect> {
        let set = self.wants_fingerprint(now).then(|| self.replica.fingerprint())?;
        self.leading.fingerprinted_ms = now.mono_ms;
        // The next one is too far away for another edition to rely on this one.
        self.leading.must_invalidate_fingerprint |= self.replica.large_bytes().is_some();
        // A fingerprint does not show that the next snapshot would pass its trial.
        if set.is_err() || !self.replica.saves_early() {
            self.snapshot_failure = set.as_ref().err().map(ToString::to_string);
        }
        let set = set.ok().flatten().or_else(|| self.replica.blank_fingerprint())?;
        Some(self.append_check(set))
    }

    /// Appends a check for which no reply waits.
    pub(super) fn append_check(&mut self, set: Vec<u8>) -> Effect {
        let effect = Effect::AppendDigest { set, answers: vec![] };
        self.room.note(&effect);
        effect
    }
}
