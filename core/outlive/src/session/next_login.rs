//! Tries whether a member could log in again.
//!
//! Certificates are checked only in a handshake. A wrong context file or clock would therefore show
//! at the next connect, which comes when a host is lost and the member has to take over.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use outlive_identity::{Credentials, Validity};

use super::{Session, SessionOptions};
use crate::connecting::Transport;
use crate::locks::lock;
use crate::{Context, Error};

/// Least time between two looks at the file.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A login that worked is tried again when the clock has moved this far, in either direction: the
/// manager's certificate changes too. Each trial also repeats the report of a certificate that
/// cannot be renewed, on which the manager's warning about this member's access depends.
const PROOF_LASTS: Duration = Duration::from_secs(60);
/// How long a trial looks for the active manager.
const TRY_FOR: Duration = Duration::from_secs(2);
/// A pair that has not reported for this long has left the session.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// A member's warning has at most 1,024 bytes.
const REASON_CHARACTERS: usize = 600;

/// What is known about the next login, for each pair of a session.
#[derive(Default)]
pub(super) struct NextLogin(Mutex<HashMap<String, Trial>>);

#[derive(Clone)]
struct Trial {
    /// When the last look ended. `None` during one.
    ended: Option<Instant>,
    /// The authorities and credentials that last worked.
    proven: Option<(String, Credentials)>,
    proven_at: SystemTime,
    warning: Option<String>,
    /// Why the file was of no use at the last look.
    unusable: Option<String>,
}

impl NextLogin {
    /// The warning of the last look. Begins another if that is due, and waits for no disk.
    pub(super) fn warning(self: &Arc<Self>, transport: &Arc<dyn Transport>, pair: &str) -> Option<String> {
        let context = transport.context()?;
        let mut trials = self.lock();
        trials.retain(|_, it| it.ended.is_none_or(|at| at.elapsed() < FORGET_AFTER));
        let trial = trials.entry(pair.to_owned()).or_insert_with(|| Trial {
            ended: Some(Instant::now()),
            proven: context.credentials().ok(),
            proven_at: SystemTime::now(),
            warning: None,
            unusable: None,
        });
        if trial.ended.is_some_and(|at| at.elapsed() >= LOOK_EVERY) {
            let (this, transport) = (Arc::clone(self), Arc::clone(transport));
            let (context, pair, mut next) = (context.clone(), pair.to_owned(), trial.clone());
            let look = move || {
                let current = next.reload(&context, &pair);
                next.repeat_if_due(&current, &*transport, &pair);
                next.ended = Some(Instant::now());
                this.lock().insert(pair, next);
            };
            let thread = std::thread::Builder::new().name("outlive-login".to_owned());
            trial.ended = thread.spawn(look).is_err().then(Instant::now);
        }
        trial.warning.clone()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Trial>> {
        lock(&self.0)
    }
}

impl Trial {
    /// An unusable file is logged, but no warning: a takeover uses what the file said before.
    fn reload(&mut self, context: &Context, pair: &str) -> Context {
        let reloaded = context.reloaded();
        let before = std::mem::replace(&mut self.unusable, reloaded.as_ref().err().cloned());
        if let (None, Some(why)) = (before, &self.unusable) {
            tracing::error!(
                pair,
                "this member can neither restart nor renew its certificate: {why}"
            );
        }
        reloaded.unwrap_or_else(|_| context.current())
    }

    fn repeat_if_due(&mut self, context: &Context, transport: &dyn Transport, pair: &str) {
        let (held, now) = (context.credentials().ok(), SystemTime::now());
        let has_changed = held.is_none() || held != self.proven;
        let is_recent = now
            .duration_since(self.proven_at)
            .is_ok_and(|age| age < PROOF_LASTS);
        // If the manager has accepted it all the same, that ends when its clock is corrected.
        let validity = held
            .as_ref()
            .and_then(|(_, it)| Validity::of_pem(&it.certificate_pem).ok());
        let is_valid_here = validity.is_none_or(|it| it.problem(now).is_none());
        if is_recent && is_valid_here && !has_changed && self.warning.is_none() {
            return;
        }
        // This also renews an older copy of the file that still works.
        let tried = match Session::connect_with(context, SessionOptions { retry_for: TRY_FOR }) {
            Ok(session) if has_changed => check_right(&session, pair),
            // During a failover, a warning would count against this member.
            Err(Error::Unreachable { .. }) if !has_changed => return,
            other => other.map(drop).map_err(|error| error.to_string()),
        };
        if tried.is_ok() {
            (self.proven, self.proven_at) = (held, now);
            // From here on, the member's own reports show whether a new identity keeps its rights.
            transport.change_certificate();
        }
        self.warning = tried.err().map(|why| {
            let visible = why.chars().filter(|it| it.is_ascii_graphic() || *it == ' ');
            let why: String = visible.take(REASON_CHARACTERS).collect();
            let cause = if has_changed {
                "its context file has changed, and "
            } else {
                ""
            };
            format!("{cause}it could not log in again when a host is lost: {why}")
        });
    }
}

fn check_right(session: &Session, pair: &str) -> Result<(), String> {
    let name = session.who_am_i().map_err(|error| error.to_string())?.name;
    match session.describe(pair) {
        Ok(region) if region.may_own.contains(&name) => Ok(()),
        // A region is hidden from an identity that has no right to it.
        Ok(_) | Err(Error::NoSuchRegion { .. }) => Err(format!(
            "{name} may not own the region. Put the file back, or run `outlive region grant {pair} --owner {name}`"
        )),
        Err(error) => Err(error.to_string()),
    }
}
