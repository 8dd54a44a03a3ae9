//! Events that a manager receives without asking.

use std::sync::atomic::{AtomicBool, Ordering};

use outlive_media::MediaError;
use outlive_proto::v1::LiveConnection;
use tokio::sync::broadcast;

/// Events kept for a slow stream: several times the connections of a busy unit. A manager that lags
/// further behind gets an error, and asks for the current state again.
pub(crate) const BOUND: usize = 4096;

/// Sends events to every event stream. Never blocks.
#[derive(Debug)]
pub(crate) struct Events {
    sender: broadcast::Sender<Event>,
    media_failed: AtomicBool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Event {
    Opened(LiveConnection),
    Closed(LiveConnection),
    MediaFailed(String),
    /// A manager attached with this generation. The streams of earlier managers end.
    Attached(u64),
    /// The unit wants its manager's advice: it was asked to end, or whether it is ready.
    Leaving,
    /// The unit is closing, and all streams end.
    Ending,
}

impl Events {
    pub(crate) fn new() -> Self {
        Self {
            sender: broadcast::Sender::new(BOUND),
            media_failed: AtomicBool::new(false),
        }
    }

    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Event> {
        self.sender.subscribe()
    }

    pub(crate) fn send(&self, event: Event) {
        // An error only means that there are no receivers.
        let _ = self.sender.send(event);
    }

    /// Reports a poisoned medium, once.
    pub(crate) fn note_media(&self, error: &MediaError) {
        if let MediaError::Poisoned { reason } = error
            && !self.media_failed.swap(true, Ordering::Relaxed)
        {
            tracing::error!(%reason, "the unit's medium failed; everything is refused until it is opened again");
            self.send(Event::MediaFailed(reason.clone()));
        }
    }
}
