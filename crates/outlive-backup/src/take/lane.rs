//! The thread that keeps one name up to date: when it reads, publishes and tries again.

use std::time::{Duration, Instant};

use super::ledger::{Ledger, Stage};
use super::writer::{Round, Writer};
use crate::{Error, Result, now_ms};

/// Shortest and longest pause between two reads of a journal that is at its end. A small journal
/// wraps soon, but each read disturbs the unit's commits.
const READ_EVERY_MS: (u64, u64) = (50, 200);
/// The pause is too short for an owner of this speed to fill the journal.
const FASTEST_BYTES_PER_MS: u64 = 2 << 20;
/// The idle regions of a large site are read this often in all, though each at least every second.
const IDLE_READ_MS: (u64, u64) = (2, 1000);
/// How often a head without news is published, for the time up to which it is known.
const QUIET_EVERY: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Works until the name has caught up or, if the backup follows, until the order to stop or the
/// region's removal. A failure of the store ends the ledger. Any other concerns only this name.
pub(super) fn run(ledger: &Ledger<'_>, name: &str) -> Result<()> {
    loop {
        match Writer::new(ledger, name).and_then(|writer| write(ledger, name, writer)) {
            Err(error) if error.is_of_store() => return Err(ledger.fail(error)),
            Err(error) if ledger.report.follows && !must_end(ledger, name) => {
                await_retry(ledger, name, &error)
            }
            Err(error) if is_removal(ledger, &error) => return Ok(()),
            ended => return ended,
        }
    }
}

/// After an error the writer is of no more use.
fn write(ledger: &Ledger<'_>, name: &str, mut writer: Writer<'_>) -> Result<()> {
    let (store, follows) = (&ledger.store, ledger.report.follows);
    let (mut published, mut answered) = (Instant::now(), None);
    let (mut has_caught_up, mut ordered_ms) = (false, None);
    while !store.is_abandoned() {
        // Before the round, so that the last one has all that was committed before the order.
        let is_last = must_end(ledger, name);
        ordered_ms = ordered_ms.or(is_last.then(now_ms));
        let round = match writer.round() {
            Err(Error::Empty(_)) if ledger.plan.is_site() || follows && is_last => Ok(Round::CaughtUp),
            Err(error) if !error.spares_writer() => return Err(error),
            round => round,
        };
        let is_busy = matches!(round, Ok(Round::Busy));
        let ends = match follows {
            true => is_last && (matches!(round, Ok(Round::CaughtUp) | Err(_)) || store.must_commit()),
            false => is_last || !is_busy,
        };
        if ends {
            writer.publish()?;
            return match round? {
                // The time has run out in the middle of a copy.
                Round::Busy if !follows || writer.until_ms() < ordered_ms => Err(Error::Interrupted),
                _ => Ok(()),
            };
        }

        let is_first = round.is_ok() && !is_busy && !std::mem::replace(&mut has_caught_up, true);
        let has_news = writer.has_news();
        let mut due = has_news.then(|| ledger.announce(name, answered)).flatten();
        let is_quiet = !has_news && round.is_ok() && published.elapsed() >= QUIET_EVERY;
        let call = due.take_if(|due| *due <= store.now());
        if is_first || is_quiet || call.is_some() {
            writer.publish()?;
            (published, answered) = (Instant::now(), call.or(answered));
        }
        if is_first {
            ledger.set_stage(name, Stage::Read);
        }
        match round {
            Ok(Round::Busy) => {}
            Ok(_) => {
                ledger.report.recover(name);
                let left = due.map_or(Duration::MAX, |due| due.saturating_duration_since(store.now()));
                let others = if has_news { 0 } else { ledger.names() };
                store.pause(read_pause(writer.buffered_bytes(), others).min(left));
            }
            Err(error) => await_retry(ledger, name, &error),
        }
    }
    Err(Error::Interrupted)
}

fn read_pause(journal_bytes: u64, idle_beside: usize) -> Duration {
    let own_ms = (journal_bytes / FASTEST_BYTES_PER_MS).clamp(READ_EVERY_MS.0, READ_EVERY_MS.1);
    let shared_ms = (idle_beside as u64 * IDLE_READ_MS.0).min(IDLE_READ_MS.1);
    Duration::from_millis(own_ms.max(shared_ms))
}

fn must_end(ledger: &Ledger<'_>, name: &str) -> bool {
    let is_removed = ledger.head(name).presence.removed_ms.is_some();
    is_removed || ledger.store.must_stop() || ledger.store.is_abandoned()
}

fn await_retry(ledger: &Ledger<'_>, name: &str, error: &Error) {
    if !is_removal(ledger, error) {
        ledger.report.fail(ledger.plan, name, error);
    }
    if ledger.plan.is_site() {
        ledger.set_stage(name, Stage::Read);
    }
    ledger.store.pause(RETRY_AFTER);
}

/// A site's regions come and go. If one is listed and yet not found, the backup's age shows that.
fn is_removal(ledger: &Ledger<'_>, error: &Error) -> bool {
    ledger.plan.is_site() && matches!(error, Error::Region(outlive::Error::NoSuchRegion { .. }))
}
