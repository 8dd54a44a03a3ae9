//! The timers and consumers in the status of one pair.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outlive::status::LedgerView;

use crate::output::{table, time};
use crate::views::age_text;

/// One table for the timers and one for the consumers, if there are any.
pub(super) fn tables(ledger: &LedgerView, now: SystemTime) -> impl Iterator<Item = String> {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let age = |unix_ms| now.checked_sub(Duration::from_millis(unix_ms)).map(age_text);
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let timers = table(
        ["timer", "fires at", "overdue for", "failures", "last error"],
        ledger.timers.iter().map(|timer| {
            [
                timer.name.clone(),
                time(timer.next_unix_ms),
                or_dash(age(timer.due_unix_ms)),
                timer.failures.to_string(),
                or_dash(timer.error.clone()),
            ]
        }),
    );
    let consumers = table(
        ["consumer", "handled", "waiting", "no progress for", "last error"],
        ledger.consumers.iter().map(|consumer| {
            [
                consumer.name.clone(),
                consumer.handled.to_string(),
                consumer.waiting.to_string(),
                or_dash(consumer.stalled_unix_ms.and_then(age)),
                or_dash(consumer.error.clone()),
            ]
        }),
    );
    let with_rest = |text: String, listed: usize, count: u64| match count.saturating_sub(listed as u64) {
        0 => (listed > 0).then_some(text),
        rest => Some(format!("{text}\nand {rest} more")),
    };
    let timers = with_rest(timers, ledger.timers.len(), ledger.timer_count);
    let consumers = with_rest(consumers, ledger.consumers.len(), ledger.consumer_count);
    timers.into_iter().chain(consumers)
}
