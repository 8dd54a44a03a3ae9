//! Learns the site's format level, so that no request and no takeover has to ask a manager.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use outlive::Session;
use tracing::debug;

use crate::lead::NEWEST_LEVEL;
use crate::machine::Event;

use super::region::open_failed;

/// How often a member asks while the site's upgrade is not finished.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The level that a manager has last named, or 0 before the first answer.
#[derive(Default)]
pub(super) struct FormatLevel(Arc<AtomicU32>);

impl FormatLevel {
    pub(super) fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    /// Waits for the first answer. Below the newest level, a thread then keeps asking.
    pub(super) fn learn(&self, session: &Session) -> Result<(), Event> {
        if self.get() > 0 {
            return Ok(());
        }
        let level = session.format_level().map_err(|error| open_failed(&error))?;
        if level < NEWEST_LEVEL {
            let (known, session) = (Arc::downgrade(&self.0), session.clone());
            let thread = thread::Builder::new().name("pair-level".into());
            let started = thread.spawn(move || await_newest(&known, &session));
            started.map_err(|error| Event::OpenFailed {
                why: format!("cannot start a thread: {error}"),
                fatal: false,
            })?;
        }
        self.0.fetch_max(level, Ordering::Relaxed);
        Ok(())
    }
}

/// Also returns when the member has ended.
fn await_newest(known: &Weak<AtomicU32>, session: &Session) {
    loop {
        thread::sleep(ASK_EVERY);
        let Some(known) = known
            .upgrade()
            .filter(|it| it.load(Ordering::Relaxed) < NEWEST_LEVEL)
        else {
            return;
        };
        match session.format_level() {
            Ok(level) => _ = known.fetch_max(level, Ordering::Relaxed),
            Err(error) => debug!(%error, "the manager did not name the format level"),
        }
    }
}
