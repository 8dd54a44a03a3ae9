//! Keeps the certificate in a session's context file valid.
//!
//! A session looks when it connects, when it learns of other authorities, and every hour. It renews
//! only into the file: a renewal in memory would hide from the manager that the next start fails.
//! If it cannot renew, it tells the manager, whose status then announces that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, SystemTime};

use outlive_identity::{
    Validity, date, fixed_end, follow_authorities, lags_behind, misses_rotation, with_predecessors,
};
use outlive_proto::{AUTHORITIES_HEADER, FromStatus, PREDECESSORS_HEADER, v1};
use tonic::Response;

use super::{Client, Control};
use crate::Context;
use crate::connecting::Transport;

/// Longest time between two looks. The manager forgets a report after three hours.
const LOOK_EVERY: Duration = Duration::from_secs(3600);
/// The same while it cannot follow a rotation. The manager forgets that after 15 seconds.
const LAGGING_LOOK_EVERY: Duration = Duration::from_secs(3);
/// The same after a renewal. A manager whose clock is behind returns the certificate unchanged.
const RENEWED_LOOK_AFTER: Duration = Duration::from_secs(30);
/// Interval for reading the clock. A timer would miss a suspension or a corrected clock.
const TICK: Duration = Duration::from_secs(1);
/// Pause after a look that the manager has not answered.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Longest time for one look. A new session waits for its first one.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);

/// Held while a file is replaced: all threads of a process use the same temporary name.
pub(super) static SAVING: Mutex<()> = Mutex::new(());

/// Why a certificate was not renewed.
pub(super) enum Failure {
    /// Another attempt may succeed.
    Transient,
    Obstacle(String),
}

impl Control {
    /// Renews the context file if that is due, and goes on doing so while the session lives.
    /// `marks` is from the manager's answer to `WhoAmI`.
    pub(crate) fn keep_renewed(&self, marks: Option<String>) {
        let Some(context) = self.transport.context().cloned() else {
            return;
        };
        let (transport, mut client) = (Arc::clone(&self.transport), self.client.clone());
        let (looked, first_look) = mpsc::channel::<()>();
        let due = Arc::clone(&self.renewal_due);
        self.handle().spawn(async move {
            let mut logged = None;
            let mut pause = in_time(look(&context, &*transport, &mut client, marks, &mut logged)).await;
            drop(looked);
            loop {
                await_clock(pause, &due).await;
                pause = in_time(async {
                    let answer = client.who_am_i(v1::WhoAmIRequest {}).await;
                    match answer.map_err(|status| failure(&status)) {
                        Ok(answer) => {
                            look(
                                &context,
                                &*transport,
                                &mut client,
                                authority_marks(&answer),
                                &mut logged,
                            )
                            .await
                        }
                        Err(Failure::Transient) => RETRY_AFTER,
                        Err(Failure::Obstacle(_)) if transport.change_certificate() => RETRY_AFTER,
                        Err(Failure::Obstacle(_)) => LOOK_EVERY,
                    }
                })
                .await;
            }
        });
        // Ends when the sender is dropped. A short command must not exit before its renewal.
        let _ = first_look.recv();
    }
}

/// What the manager says about its authorities. `None` if it signs no certificates.
pub(crate) fn authority_marks(answer: &Response<v1::Identity>) -> Option<String> {
    let header = |name: &'static str| answer.metadata().get(name)?.to_str().ok();
    Some(with_predecessors(
        header(AUTHORITIES_HEADER)?,
        header(PREDECESSORS_HEADER).unwrap_or_default(),
    ))
}

async fn in_time(look: impl Future<Output = Duration>) -> Duration {
    tokio::time::timeout(LOOK_TIMEOUT, look)
        .await
        .unwrap_or(RETRY_AFTER)
}

/// Waits until the clock has moved on by `pause` or has been set back, or until a look is `due`.
async fn await_clock(pause: Duration, due: &AtomicBool) {
    let began = SystemTime::now();
    while began.elapsed().is_ok_and(|passed| passed < pause) && !due.swap(false, Ordering::Relaxed) {
        tokio::time::sleep(TICK).await;
    }
}

/// Does what the file needs now. Returns the time until the next look. `logged` is when an
/// obstacle was last logged.
async fn look(
    first: &Context,
    transport: &dyn Transport,
    client: &mut Client,
    marks: Option<String>,
    logged: &mut Option<SystemTime>,
) -> Duration {
    let context = first.reloaded();
    let held = context
        .as_ref()
        .map_or_else(|_| first.current().public_parts(), Context::public_parts);
    let Some((authorities, certificate, validity)) = held.and_then(|(authorities, certificate)| {
        let validity = Validity::of_pem(&certificate).ok()?;
        Some((authorities, certificate, validity))
    }) else {
        return LOOK_EVERY;
    };
    let (now, pause) = (
        SystemTime::now(),
        (validity.lifetime() / 10).clamp(TICK, LOOK_EVERY),
    );
    let lags = marks
        .as_ref()
        .map(|marks| lags_behind(marks, &authorities, &certificate));
    if !validity.is_due(now) && lags != Some(Some(true)) {
        return pause;
    }
    let obstacle = |text: &str| Err(Failure::Obstacle(text.to_owned()));
    let renewed = match (&context, lags) {
        (_, None) => obstacle("the manager does not sign certificates"),
        (_, Some(None)) => obstacle("this site did not issue it"),
        (_, Some(Some(false))) if fixed_end::is_in_certificate(&certificate) => obstacle(fixed_end::REASON),
        (Err(why), _) => obstacle(why),
        (Ok(context), _) => renew(context, transport, client, &authorities, &certificate).await,
    };
    let misses_rotation = marks.is_some_and(|it| misses_rotation(&it, &authorities, &certificate));
    match renewed {
        Err(Failure::Transient) => return RETRY_AFTER,
        Err(Failure::Obstacle(obstacle)) if validity.is_ending(now) || misses_rotation => {
            let what = match validity.is_ending(now) {
                true => format!("certificate expires on {}", date(validity.until)),
                false => "context predates the site's new authority".to_owned(),
            };
            if !logged.is_some_and(|at| now.duration_since(at).is_ok_and(|ago| ago < pause)) {
                *logged = Some(now);
                // An error, because the command logs nothing less unless it is asked to.
                tracing::error!("this client's {what}, and is not renewed: {obstacle}");
            }
            let report = v1::RenewCertificateRequest {
                certificate,
                obstacle,
                misses_rotation,
            };
            // The next look reports again.
            if client.renew_certificate(report).await.is_err() && transport.change_certificate() {
                return RETRY_AFTER;
            }
            if misses_rotation {
                return pause.min(LAGGING_LOOK_EVERY);
            }
        }
        Ok(()) => return pause.min(RENEWED_LOOK_AFTER),
        Err(Failure::Obstacle(_)) => {}
    }
    pause
}

async fn renew(
    context: &Context,
    transport: &dyn Transport,
    client: &mut Client,
    known: &str,
    certificate: &str,
) -> Result<(), Failure> {
    context.check_replaceable().map_err(Failure::Obstacle)?;
    let request = v1::RenewCertificateRequest {
        certificate: certificate.to_owned(),
        ..v1::RenewCertificateRequest::default()
    };
    let answer = client.renew_certificate(request).await;
    let refused = |status| match failure(&status) {
        Failure::Obstacle(_) if transport.change_certificate() => Failure::Transient,
        failure => failure,
    };
    let answer = answer.map_err(refused)?.into_inner();
    let authorities = follow_authorities(known, &answer.authorities);
    let authorities = authorities.map_err(|error| Failure::Obstacle(error.to_string()))?;
    let context = context.clone();
    // On a thread of its own: this one answers the manager, and must not wait for a disk.
    let (saved, outcome) = tokio::sync::oneshot::channel();
    let saving = std::thread::Builder::new().spawn(move || {
        let _ = saved.send(match SAVING.try_lock() {
            Ok(_alone) => context
                .replace(authorities, answer.certificate)
                .map_err(Failure::Obstacle),
            Err(_) => Err(Failure::Transient),
        });
    });
    saving.map_err(|_| Failure::Transient)?;
    outcome.await.unwrap_or(Err(Failure::Transient))
}

pub(super) fn failure(status: &tonic::Status) -> Failure {
    match status.control_error() {
        Some(error) if matches!(error.code, v1::ErrorCode::Invalid | v1::ErrorCode::NoAccess) => {
            Failure::Obstacle(error.message)
        }
        Some(_) => Failure::Transient,
        None => match outlive_identity::ConnectError::find(status).filter(|error| error.is_final()) {
            Some(error) => Failure::Obstacle(error.to_string()),
            None => Failure::Transient,
        },
    }
}
