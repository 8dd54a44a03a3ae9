//! The timers and consumers of a typed state, as its primary reports them.

use outlive_proto::v1;
use serde::{Deserialize, Serialize};

/// The timers and consumers of a typed state. Times are those of the pair's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LedgerView {
    /// How many timers are set.
    pub timer_count: u64,
    /// The first few of them. Those that have failed come first, and then the next ones to fire.
    pub timers: Vec<TimerView>,
    /// How many consumers the state knows.
    pub consumer_count: u64,
    /// The first few of them, beginning with the one that has waited longest.
    pub consumers: Vec<ConsumerView>,
}

/// A timer that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TimerView {
    /// Its name.
    pub name: String,
    /// When it fires, or is tried again.
    pub next_unix_ms: u64,
    /// When it falls due. After a failure, it was due at this time or earlier.
    pub due_unix_ms: u64,
    /// How often its command has failed.
    pub failures: u32,
    /// The last failure, if this primary has seen one.
    pub error: Option<String>,
}

/// A consumer of events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ConsumerView {
    /// Its name.
    pub name: String,
    /// The id of the last event that it has handled.
    pub handled: u64,
    /// How many events follow that one.
    pub waiting: u64,
    /// Since when this primary has seen events wait without any progress.
    pub stalled_unix_ms: Option<u64>,
    /// The last failure of its handler in this primary, unless it has made progress since.
    pub error: Option<String>,
}

impl From<v1::Ledger> for LedgerView {
    fn from(ledger: v1::Ledger) -> Self {
        let timer = |it: v1::LedgerTimer| TimerView {
            name: it.name,
            next_unix_ms: it.next_unix_ms,
            due_unix_ms: it.due_unix_ms,
            failures: it.failures,
            error: it.error,
        };
        let consumer = |it: v1::LedgerConsumer| ConsumerView {
            name: it.name,
            handled: it.handled,
            waiting: it.waiting,
            stalled_unix_ms: it.stalled_unix_ms,
            error: it.error,
        };
        Self {
            timer_count: ledger.timer_count,
            timers: ledger.timers.into_iter().map(timer).collect(),
            consumer_count: ledger.consumer_count,
            consumers: ledger.consumers.into_iter().map(consumer).collect(),
        }
    }
}

impl LedgerView {
    /// The most timers, and the most consumers, that a report lists.
    pub const LISTED: usize = outlive_proto::LEDGER_ENTRIES;

    /// Shortens its lists and texts to what a manager accepts.
    pub(crate) fn to_proto(&self) -> v1::Ledger {
        let brief = |text: &String| crate::holding::within(outlive_proto::LEDGER_TEXT_BYTES, text);
        let timer = |it: &TimerView| v1::LedgerTimer {
            name: brief(&it.name),
            next_unix_ms: it.next_unix_ms,
            due_unix_ms: it.due_unix_ms,
            failures: it.failures,
            error: it.error.as_ref().map(brief),
        };
        let consumer = |it: &ConsumerView| v1::LedgerConsumer {
            name: brief(&it.name),
            handled: it.handled,
            waiting: it.waiting,
            stalled_unix_ms: it.stalled_unix_ms,
            error: it.error.as_ref().map(brief),
        };
        v1::Ledger {
            timer_count: self.timer_count,
            timers: self.timers.iter().take(Self::LISTED).map(timer).collect(),
            consumer_count: self.consumer_count,
            consumers: self.consumers.iter().take(Self::LISTED).map(consumer).collect(),
        }
    }
}
