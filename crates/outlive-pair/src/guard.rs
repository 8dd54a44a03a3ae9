//! Keeps a panic of the service from ending its member.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Calls the service, and returns the message if it panics. After a call that may change the
/// state, the caller must not serve from that state again.
pub(crate) fn guard<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|panic| match panic.downcast::<String>() {
        Ok(message) => *message,
        Err(panic) => panic
            .downcast_ref::<&str>()
            .copied()
            .unwrap_or("a panic")
            .to_owned(),
    })
}
