//! Finds out whether a primary still gets answers from its units. One that is cut off keeps its
//! role for a while, and must not lead clients to itself meanwhile: another member may serve.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outlive_pair::{Member, Request, Role};

use super::Server;
use crate::request::encode;

/// A primary that takes longer for a read is reported as down.
const DOWN_AFTER: Duration = Duration::from_secs(1);

/// When the read began that is under way.
#[derive(Default)]
pub(super) struct Pulse(Arc<Mutex<Option<Instant>>>);

impl Pulse {
    /// Whether a read is overdue. Begins one if none is under way, and waits for nothing.
    pub(super) fn is_missing(&self, member: &Member) -> bool {
        let mut began = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let began = began.get_or_insert_with(|| {
            let (member, began) = (member.clone(), Arc::clone(&self.0));
            tokio::spawn(async move {
                // After a failure, the member's role says enough.
                drop(member.call(Request::plain(encode(&["ping"]))).await);
                *began.lock().unwrap_or_else(PoisonError::into_inner) = None;
            });
            Instant::now()
        });
        began.elapsed() >= DOWN_AFTER
    }
}

impl Server {
    /// A function that says why clients do not belong at this member, or `None` if they do. It
    /// waits for nothing, and must be called inside a tokio runtime.
    #[doc(hidden)]
    pub fn why_not_primary(&self) -> impl Fn() -> Option<String> + Send + Sync + use<> {
        let shared = Arc::clone(&self.shared);
        move || match shared.member.role().role {
            Role::Primary => {
                let is_cut_off = shared.pulse.is_missing(&shared.member);
                is_cut_off.then(|| "its units do not answer, so another member may serve".to_owned())
            }
            role => Some(format!("its role is `{role}`")),
        }
    }
}
