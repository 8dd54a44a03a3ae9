//! What the manager knows about this unit's place in its mirrored regions.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::core::Core;
use crate::events::Event;

/// Advice is reused for this long, so that frequent callers cost the manager little.
const FRESH: Duration = Duration::from_millis(250);
/// How long a caller waits for new advice.
const ANSWER: Duration = Duration::from_millis(600);
/// Older advice does not count. The manager answers late while it waits for a silent unit.
const VALID: Duration = Duration::from_secs(5);

/// The manager's answer to [`Event::Leaving`].
#[derive(Debug, Default)]
pub(crate) struct Advice {
    /// What the unit should wait for before it ends.
    pub(crate) awaited: Vec<String>,
    /// What its own copies lack, and when that was said.
    pub(crate) lack: Option<(String, Instant)>,
}

/// See [`Unit::lack`](crate::Unit::lack).
pub(crate) async fn lack(core: &Core) -> Option<String> {
    if core.volume.medium().failure().is_some() {
        return Some("its medium has failed: repair the disk, and restart the unit".to_owned());
    }
    if core.presence.state().absent_ms.is_some() {
        return None;
    }
    let mut advice = core.advice.subscribe();
    let within = |age| {
        let lack = core.advice.borrow().lack.clone();
        lack.filter(|(_, said)| said.elapsed() < age)
            .map(|(lack, _)| lack)
    };
    if within(FRESH).is_none() {
        core.events.send(Event::Leaving);
        // Without an answer, the last one may still count.
        let _ = timeout(ANSWER, advice.changed()).await;
    }
    within(VALID)
}
