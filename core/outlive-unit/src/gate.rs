//! Admits one manager at a time.
//!
//! Every control call passes this gate and names its manager's generation. Attach waits until calls
//! in progress have ended. So once the next manager has attached, no call of the superseded manager
//! can begin or continue.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError};

use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

/// Guards the generation of the manager that attached last.
#[derive(Debug)]
pub(crate) struct Gate {
    attached: RwLock<Attached>,
    /// Managers that are waiting to attach.
    waiting: AtomicUsize,
}

/// The state that the gate guards.
#[derive(Debug)]
pub(crate) struct Attached {
    pub(crate) generation: u64,
    /// False until a manager has attached in this incarnation of the unit, and after an attach that
    /// failed halfway.
    pub(crate) served: bool,
    /// Whether the medium's first manager has attached in this incarnation.
    pub(crate) has_new_medium: bool,
}

/// A call that has passed the gate, until this is dropped.
pub(crate) type Passed<'a> = Result<RwLockReadGuard<'a, Attached>, ControlError>;

impl Gate {
    pub(crate) fn new(generation: u64) -> Self {
        Self {
            attached: RwLock::new(Attached {
                generation,
                served: false,
                has_new_medium: false,
            }),
            waiting: AtomicUsize::new(0),
        }
    }

    /// Admits a call of the current manager until the guard is dropped. Blocks while a manager
    /// attaches.
    pub(crate) fn pass(&self, generation: u64) -> Passed<'_> {
        check(
            self.attached.read().unwrap_or_else(PoisonError::into_inner),
            generation,
        )
    }

    /// Like [`pass`](Self::pass), but returns `None` instead of blocking.
    pub(crate) fn try_pass(&self, generation: u64) -> Option<Passed<'_>> {
        let attached = match self.attached.try_read() {
            Ok(attached) => attached,
            Err(TryLockError::Poisoned(error)) => error.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        Some(check(attached, generation))
    }

    /// Waits for the calls in progress to end, then keeps all other calls out.
    pub(crate) fn close(&self) -> RwLockWriteGuard<'_, Attached> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let closed = self.attached.write().unwrap_or_else(PoisonError::into_inner);
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        closed
    }

    /// Whether a manager is waiting to attach. Long calls check this, to end early.
    pub(crate) fn is_awaited(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }
}

fn check(attached: RwLockReadGuard<'_, Attached>, generation: u64) -> Passed<'_> {
    if attached.served && generation == attached.generation {
        return Ok(attached);
    }
    let reason = if attached.served {
        format!(
            "this manager (generation {generation}) was superseded by generation {}",
            attached.generation
        )
    } else {
        "no manager is attached since the unit started; attach first".to_owned()
    };
    Err(ControlError::new(ErrorCode::Superseded, reason).at_generation(attached.generation))
}
