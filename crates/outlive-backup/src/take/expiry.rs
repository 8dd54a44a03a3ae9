//! Removes what has expired, and decides when the next sweep is due.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use outlive_proto::with_causes;

use super::ledger::Ledger;
use super::millis;
use super::retention::{kept_from_ms, limit_ms};
use super::sweep::Swept;
use crate::format::Head;
use crate::format::commit::{Format, SITE};
use crate::store::log::Occasion;
use crate::{Error, Result, Store};

/// The shortest time between two sweeps of a folder, and of an object store, unless less is kept.
const SWEEP_EVERY: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));
/// A sweep lists the whole store, so the next one waits this many times as long as it took.
const SWEEP_SHARE: u32 = 200;
const HOUR: Duration = Duration::from_secs(3600);
/// In a bucket it also waits this long for each read, which comes to $0.10 a month on S3.
const PAUSE_FOR_READ: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Sweeps from time to time, until `store` is abandoned.
pub(super) fn keep_sweeping(ledger: &Ledger<'_>, store: &Store) {
    let mut is_first = true;
    while !store.must_stop() && !store.is_abandoned() {
        let began = Instant::now();
        let swept = sweep(ledger, store, Occasion::Expiry, is_first);
        if matches!(swept, Err(Error::Interrupted)) {
            return;
        }
        let failure = swept.as_ref().map_or_else(Some, |swept| swept.undeleted.as_ref());
        ledger.report.facts().unswept = failure.map(|error| with_causes(error));
        is_first &= swept.is_err();
        store.pause(pause_after(
            ledger,
            began.elapsed(),
            swept.map_or(0, |swept| swept.reads),
        ));
    }
}

pub(super) fn pause_after(ledger: &Ledger<'_>, took: Duration, reads: u64) -> Duration {
    let least = match (ledger.store.folder(), ledger.outbox.format) {
        (Some(_), _) => SWEEP_EVERY.0,
        (None, Format::One) => SWEEP_EVERY.1,
        (None, Format::Two) => SWEEP_EVERY
            .1
            .max(PAUSE_FOR_READ * reads.try_into().unwrap_or(u32::MAX)),
    };
    let kept = ledger.plan.keep_for.unwrap_or(Duration::MAX);
    least
        .max(HOUR.min(took * SWEEP_SHARE))
        .min(kept)
        .clamp(ledger.plan.interval, LONGEST_PAUSE)
}

/// Commits without the expired times, removes what is no longer needed, and checks the rest.
pub(super) fn sweep(ledger: &Ledger<'_>, store: &Store, occasion: Occasion, is_first: bool) -> Result<Swept> {
    let has_expired = match ledger.plan.keep_for {
        Some(keep_for) => expire(ledger, store, millis(keep_for))?,
        None => false,
    };
    let mut swept = Swept {
        has_expired,
        ..ledger.commit(occasion)?.run(store, is_first)?
    };
    ledger.heed(&swept);
    match swept.undeleted.take() {
        Some(Error::Interrupted) => return Err(Error::Interrupted),
        Some(error) if ledger.plan.keep_for.is_some() => {
            swept.undeleted = Some(Error::Undeleted(error.into()))
        }
        // Without a retention, the user has not asked for any deletion.
        Some(error) => ledger.report.undeleted(ledger.plan, &error),
        None => {}
    }
    Ok(swept)
}

fn expire(ledger: &Ledger<'_>, store: &Store, keep_for_ms: u64) -> Result<bool> {
    let (heads, mut limits) = (ledger.heads(), BTreeMap::new());
    let store = &store.with_loose(ledger.store.view().loose());
    let pauses = ledger.pauses();
    let limit_of = |head: &Head| limit_ms(head, keep_for_ms, &pauses);
    for (name, head) in &heads {
        limits.insert(name.clone(), kept_from_ms(store, head, limit_of(head))?);
    }
    Ok(ledger.expire(&limits, heads.get(SITE).map_or(0, |site| limit_of(site))))
}
