//! Grows the pair's region with its state.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use outlive::{Growth, Obstacle, Primary, Session};
use tracing::{error, info};

use super::shared::{Shared, lock};
use crate::PairConfig;

/// A growth for which there was no room is tried again after this time.
const REST: Duration = Duration::from_secs(1);
/// The same after a call has failed. Requests may have waited for the manager meanwhile.
const REST_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Decides when the region grows, and runs the slow part on another thread.
pub(super) struct Grower {
    limits: Limits,
    /// Extends the region, and returns the sizes that the new space allows, or when to try again.
    extending: Option<JoinHandle<Result<Growth, Instant>>>,
    rests_until: Instant,
}

#[derive(Clone)]
struct Limits {
    session: Session,
    pair: String,
    max_size: u64,
    shared: Arc<Shared>,
}

impl Grower {
    pub(super) fn new(session: &Session, config: &PairConfig, shared: &Arc<Shared>) -> Self {
        Self {
            limits: Limits {
                session: session.clone(),
                pair: config.pair.clone(),
                max_size: config.max_size.unwrap_or(u64::MAX),
                shared: Arc::clone(shared),
            },
            extending: None,
            rests_until: Instant::now(),
        }
    }

    pub(super) fn is_due(&self) -> bool {
        Instant::now() >= self.rests_until
    }

    /// Called after each snapshot. Starts growing once the state fills half of a snapshot, and
    /// finishes after a later snapshot. Requests wait only for the second part.
    pub(super) fn look_ahead(&mut self, primary: &Primary, state_bytes: u64) {
        if self.extending.as_ref().is_some_and(JoinHandle::is_finished) {
            self.finish(primary);
        }
        self.resume(primary, state_bytes);
    }

    /// The first part alone, for which no request waits.
    pub(super) fn resume(&mut self, primary: &Primary, state_bytes: u64) {
        // The room may end during a rest.
        let owes_warning =
            is_urgent(state_bytes, primary.max_snapshot()) && lock(&self.limits.shared.warning).is_empty();
        if state_bytes <= primary.max_snapshot() / 2 {
            lock(&self.limits.shared.warning).clear();
        } else if self.extending.is_none() && (self.is_due() || owes_warning) {
            self.begin(primary, state_bytes);
        }
    }

    /// Grows immediately. Returns whether a snapshot can hold the state now.
    pub(super) fn make_room(&mut self, primary: &Primary, state_bytes: u64) -> bool {
        self.finish(primary);
        if state_bytes > primary.max_snapshot() / 2 && self.is_due() {
            self.begin(primary, state_bytes);
            self.finish(primary);
        }
        state_bytes <= primary.max_snapshot()
    }

    fn begin(&mut self, primary: &Primary, state_bytes: u64) {
        let (limits, now, extender) = (self.limits.clone(), primary.room(), primary.extender());
        let slots = primary.slots();
        let extend = move || {
            let extended = limits.plan(now, slots, state_bytes).and_then(|growth| {
                extender.extend(growth.size)?;
                Ok(growth)
            });
            extended.map_err(|why| {
                limits.warn(now, state_bytes, &why);
                let has_failed = matches!(why, Obstacle::Failed(_));
                Instant::now() + if has_failed { REST_AFTER_FAILURE } else { REST }
            })
        };
        // Without a thread, the next snapshot tries again.
        self.extending = thread::Builder::new().name("pair-grow".into()).spawn(extend).ok();
    }

    fn finish(&mut self, primary: &Primary) {
        let Some(extending) = self.extending.take() else {
            return;
        };
        let now = primary.room();
        let extended = extending
            .join()
            .unwrap_or_else(|_| Err(Instant::now() + REST_AFTER_FAILURE));
        match extended.map(|growth| primary.try_grow(&growth)) {
            Ok(Ok(())) => {
                info!(
                    pair = self.limits.pair,
                    size = primary.room().size,
                    "the region has grown"
                );
                lock(&self.limits.shared.warning).clear();
            }
            Ok(Err(error)) => {
                self.limits.warn(now, now.max_snapshot, &error.into());
                self.rests_until = Instant::now() + REST_AFTER_FAILURE;
            }
            Err(due) => self.rests_until = due,
        }
    }
}

impl Limits {
    fn plan(&self, now: Growth, slots: u32, state_bytes: u64) -> Result<Growth, Obstacle> {
        // Requests may wait for this, and the limit needs no manager.
        grown(now, slots, state_bytes, self.max_size).ok_or(Obstacle::MaxSize)?;
        let ceiling = self.session.ceiling(&self.pair, self.max_size)?;
        let has_mirrors = !matches!(ceiling.obstacle, Obstacle::Mirror);
        let growth = grown(now, slots, state_bytes, ceiling.size).filter(|_| has_mirrors);
        let mut growth = growth.ok_or(ceiling.obstacle)?;
        // An earlier primary may have extended the region further, and a region cannot shrink.
        growth.size = growth.size.max(self.session.describe(&self.pair)?.size);
        Ok(growth)
    }

    fn warn(&self, now: Growth, state_bytes: u64, why: &Obstacle) {
        if !is_urgent(state_bytes, now.max_snapshot) {
            return;
        }
        let warning = format!("its state will soon fill the region, which cannot grow: {why}");
        if std::mem::replace(&mut *lock(&self.shared.warning), warning.clone()) != warning {
            error!(pair = self.pair, "{warning}");
        }
    }
}

/// A state that fills only half of a snapshot needs no operator yet. The next measurement may be a
/// quarter of a snapshot later, and must still come before the end of the room.
fn is_urgent(state_bytes: u64, max_snapshot: u64) -> bool {
    state_bytes > max_snapshot / 8 * 5
}

/// Doubles snapshots and region until the state takes at most half of a snapshot, within `most`.
fn grown(now: Growth, slots: u32, state_bytes: u64, most: u64) -> Option<Growth> {
    let wanted = (2 * state_bytes)
        .div_ceil(now.max_snapshot.max(1))
        .next_power_of_two()
        .max(2);
    let mut factors = std::iter::successors(Some(wanted), |times| Some(times / 2).filter(|times| *times > 1));
    factors.find_map(|times| {
        let least = now.for_snapshot(now.max_snapshot * times, slots);
        let size = (now.size * times).max(least.size).min(most);
        (least.size <= most).then(|| Growth::new(size, least.max_snapshot, 0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_doubles_as_often_as_the_state_needs_and_the_limit_allows() {
        let now = Growth::new(256 << 20, 64 << 20, (128 << 20) - 20480);
        let mib = |state: u64, most: u64| {
            grown(now, 2, state << 20, most << 20).map(|it| (it.size >> 20, it.max_snapshot >> 20))
        };
        assert_eq!(mib(33, 9999), Some((512, 128)));
        assert_eq!(mib(70, 9999), Some((1024, 256)));
        assert_eq!(mib(70, 400), Some((400, 128)));
        assert_eq!(mib(70, 380), None);
    }
}
