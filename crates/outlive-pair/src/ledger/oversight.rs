//! What a primary knows of the failures and the progress of timers and consumers.
//!
//! None of it is replicated. So it survives a rollback, and the next primary begins without it.

use std::collections::HashMap;
use std::sync::Arc;

use outlive::status::{ConsumerView, LedgerView, TimerView};

use super::Ledger;
use super::timers::Timers;

/// The status warns of a consumer whose events have waited so long without any progress.
const STALLED_AFTER_MS: u64 = 60_000;
/// An error is kept up to this length, so that many failures take little memory.
const ERROR_BYTES: usize = 200;

#[derive(Default)]
pub(super) struct Oversight {
    timer_errors: HashMap<Arc<str>, String>,
    consumers: HashMap<String, Progress>,
}

struct Progress {
    /// The consumer's position while events waited for it, and when that was first seen.
    stalled: Option<(u64, u64)>,
    error: Option<String>,
    /// The most events that its handler gets next. It falls to one after a failure, and doubles
    /// with each success. So the consumer gets past a receiver that accepts only a part of a page.
    most_events: usize,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            stalled: None,
            error: None,
            most_events: usize::MAX,
        }
    }
}

impl Oversight {
    pub(super) fn timer_failed(&mut self, name: &Arc<str>, why: &str, timers: &Timers) {
        // This takes constant time on average, and bounds the errors of timers that are gone.
        if self.timer_errors.len() == self.timer_errors.capacity() {
            self.timer_errors.retain(|name, _| timers.has_failed(name));
            self.timer_errors.reserve(self.timer_errors.len());
        }
        self.timer_errors.insert(Arc::clone(name), clipped(why));
    }

    pub(super) fn consumer_failed(&mut self, name: &str, why: &str) {
        let progress = self.consumers.entry(name.to_owned()).or_default();
        (progress.error, progress.most_events) = (Some(clipped(why)), 1);
    }

    pub(super) fn consumer_succeeded(&mut self, name: &str) {
        if let Some(progress) = self.consumers.get_mut(name) {
            (progress.error, progress.most_events) = (None, progress.most_events.saturating_mul(2));
        }
    }

    pub(super) fn forget_consumer(&mut self, name: &str) {
        self.consumers.remove(name);
    }

    pub(super) fn most_events(&self, consumer: &str) -> usize {
        self.consumers
            .get(consumer)
            .map_or(usize::MAX, |it| it.most_events)
    }

    /// All timers, beginning with those that have failed.
    pub(super) fn timers(&self, timers: &Timers) -> impl Iterator<Item = TimerView> {
        timers.failed_first().map(|timer| {
            let mut view = TimerView::default();
            (view.name, view.failures) = (timer.name.to_string(), timer.failures);
            (view.next_unix_ms, view.due_unix_ms) = (timer.due_ms, timer.first_due_ms());
            let error = self.timer_errors.get(&timer.name);
            view.error = error.filter(|_| timer.failures > 0).cloned();
            view
        })
    }

    /// Also notes which consumers have made progress. `None` without timers and consumers.
    pub(super) fn view(&mut self, ledger: &Ledger, at_ms: u64) -> Option<LedgerView> {
        let mut view = LedgerView::default();
        view.timer_count = ledger.timers.len() as u64;
        view.timers = self.timers(&ledger.timers).take(LedgerView::LISTED).collect();
        for (name, handled) in ledger.events.consumers() {
            let waiting = ledger.events.last() - handled;
            let progress = self.consumers.entry(name.to_owned()).or_default();
            let unchanged = progress.stalled.filter(|(position, _)| *position == handled);
            progress.stalled = (waiting > 0).then(|| unchanged.unwrap_or((handled, at_ms)));
            let mut consumer = ConsumerView::default();
            (consumer.name, consumer.error) = (name.to_owned(), progress.error.clone());
            (consumer.handled, consumer.waiting) = (ledger.events.ids.at(handled), waiting);
            consumer.stalled_unix_ms = progress.stalled.map(|(_, since_ms)| since_ms);
            view.consumers.push(consumer);
        }
        view.consumer_count = view.consumers.len() as u64;
        view.consumers
            .sort_by_key(|it| it.stalled_unix_ms.unwrap_or(u64::MAX));
        Some(view).filter(|view| view.timer_count + view.consumer_count > 0)
    }
}

/// Names the first timer that has failed, and the consumer that has been stalled for longest.
pub(crate) fn warning(view: &LedgerView, pair: &str, at_ms: u64) -> Option<String> {
    let cause = |error: &Option<String>| error.as_ref().map_or(String::new(), |why| format!(" ({why})"));
    let timer = view.timers.first().filter(|it| it.failures > 0).map(|timer| {
        let (name, cause) = (clipped(&timer.name), cause(&timer.error));
        format!("the timer {name:?} has failed{cause}, and is tried again")
    });
    let is_stalled = |since_ms: u64| at_ms.saturating_sub(since_ms) >= STALLED_AFTER_MS;
    let consumer = view.consumers.first();
    let consumer = consumer
        .filter(|it| it.stalled_unix_ms.is_some_and(is_stalled))
        .map(|consumer| {
            let (name, cause) = (clipped(&consumer.name), cause(&consumer.error));
            format!("the consumer {name:?} has handled none of its waiting events for over a minute{cause}")
        });
    let problems = timer.into_iter().chain(consumer);
    let problems = problems.reduce(|timer, consumer| format!("{timer}; {consumer}"))?;
    Some(format!(
        "{problems}: `outlive status {pair}` lists timers and consumers"
    ))
}

pub(crate) fn inactive_warning(pair: &str) -> String {
    format!(
        "its region was restored or copied, so its timers and consumers wait: unless this is a trial, run \
         `outlive activate {pair}`"
    )
}

fn clipped(text: &str) -> String {
    text[..text.floor_char_boundary(ERROR_BYTES)].to_owned()
}
