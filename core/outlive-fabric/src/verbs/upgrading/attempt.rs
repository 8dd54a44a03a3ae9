//! Attaches an adapter to a connection that is in use. No step waits for the target.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::proof::Proof;
use crate::tcp::{AttachStep, TcpEndpoint};
use crate::verbs::VerbsError;
use crate::verbs::connect::{Attached, Calling, Invitation};
use crate::{Endpoint, Refusal};

/// The pause before a target is asked again, while it loads the region and after it has refused.
const WHILE_LOADING: Duration = Duration::from_millis(100);
const AFTER_REFUSAL: Duration = Duration::from_secs(5);

/// The thread that connects the adapter. It ends by itself within seconds.
type Dialer = JoinHandle<io::Result<Calling>>;

/// How far an attempt has come.
pub(super) enum Attempt {
    PausedUntil(Instant),
    Asked,
    /// The flag is set once the adapter has requested its connection.
    Calling(Dialer, Arc<AtomicBool>),
    Taking(Dialer),
    /// It has succeeded, or failed for good.
    Over,
}

/// What the connection has to do for the attempt.
pub(super) enum Next {
    Nothing,
    Send(AttachStep),
    Switch(Box<Attached>),
}

impl Attempt {
    /// The state after `error`.
    pub(super) fn after(error: &VerbsError) -> Self {
        match error {
            VerbsError::Loading => Self::PausedUntil(Instant::now() + WHILE_LOADING),
            VerbsError::Uncached(_) => Self::PausedUntil(Instant::now() + AFTER_REFUSAL),
            _ => Self::Over,
        }
    }

    /// Takes one step, if it can. `answer` is that of the last step sent, and is taken when used.
    pub(super) fn advance(
        self,
        answer: &mut Option<Result<Vec<u8>, Refusal>>,
        control: &TcpEndpoint,
        proof: Proof,
    ) -> Result<(Self, Next), VerbsError> {
        Ok(match (self, answer.take()) {
            (Self::PausedUntil(due), _) if Instant::now() >= due => {
                (Self::Asked, Next::Send(AttachStep::Ask))
            }
            (Self::Asked, Some(port)) => (Self::call(Invitation::new(port, control, proof)?)?, Next::Nothing),
            (Self::Calling(dialer, has_called), _) if dialer.is_finished() => match join(dialer) {
                Err(error) if !has_called.load(SeqCst) || error.kind() != io::ErrorKind::TimedOut => {
                    return Err(VerbsError::Adapter(error));
                }
                // The connection was not used for so long that the request has expired.
                _ => (Self::Asked, Next::Send(AttachStep::Ask)),
            },
            (Self::Calling(dialer, has_called), _) if has_called.load(SeqCst) => {
                (Self::Taking(dialer), Next::Send(AttachStep::Take))
            }
            // An operation of the adapter would overtake those that are outstanding over TCP.
            (Self::Taking(dialer), Some(offer)) if dialer.is_finished() && control.outstanding() == 0 => {
                let offer = offer.map_err(VerbsError::Refused)?;
                let attached = join(dialer)
                    .map_err(VerbsError::Adapter)?
                    .finish(&offer, control)?;
                (Self::Over, Next::Switch(Box::new(attached)))
            }
            (unchanged, unused) => {
                *answer = unused;
                (unchanged, Next::Nothing)
            }
        })
    }

    fn call(invitation: Invitation) -> Result<Self, VerbsError> {
        let has_called = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_called);
        let dialer = thread::Builder::new().name("outlive-rdma".into()).spawn(move || {
            let calling = invitation.call()?;
            flag.store(true, SeqCst);
            calling.await_established()
        });
        Ok(Self::Calling(dialer.map_err(VerbsError::Adapter)?, has_called))
    }
}

fn join(dialer: Dialer) -> io::Result<Calling> {
    dialer
        .join()
        .unwrap_or_else(|_| Err(io::Error::other("connecting it panicked")))
}
