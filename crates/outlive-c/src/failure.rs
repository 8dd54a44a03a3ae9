//! Turns errors and panics into a code and a message.

use std::cell::RefCell;
use std::ffi::{CString, c_char, c_int};
use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) const FAILURE: c_int = 1;
pub(crate) const USAGE: c_int = 2;
pub(crate) const FULL: c_int = 5;
const NO_SPACE: c_int = 6;
pub(crate) const FOUND: c_int = 13;
pub(crate) const TIMED_OUT: c_int = 124;

thread_local! {
    static MESSAGE: RefCell<CString> = RefCell::default();
}

pub(crate) type Result<T> = std::result::Result<T, Failure>;

pub(crate) struct Failure {
    code: c_int,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: c_int, message: impl ToString) -> Self {
        Self {
            code,
            message: message.to_string(),
        }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        u8::try_from(self.code).unwrap_or(1)
    }

    /// Whether an owner that gets this failure can commit no more.
    pub(crate) fn ends_owner(&self) -> bool {
        !matches!(self.code, USAGE | FULL | NO_SPACE | FOUND | TIMED_OUT)
    }

    pub(crate) fn null(argument: &str) -> Self {
        Self::new(USAGE, format!("`{argument}` is NULL"))
    }
}

impl From<outlive::Error> for Failure {
    fn from(error: outlive::Error) -> Self {
        let advice = match error {
            outlive::Error::Context { .. } => "; start `outlive serve`, or name its file in OUTLIVE_CONTEXT",
            _ => "",
        };
        Self::new(error.exit_code().into(), format!("{error}{advice}"))
    }
}

impl From<outlive_heap::Error> for Failure {
    fn from(error: outlive_heap::Error) -> Self {
        Self::new(error.exit_code().into(), error)
    }
}

/// Runs the body of an exported function. A panic poisons the locks that it held, so later calls
/// do not meet half a change.
pub(crate) fn code_of(body: impl FnOnce() -> Result<()>) -> c_int {
    let failure = match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(())) => return 0,
        Ok(Err(failure)) => failure,
        Err(_) => Failure::new(
            FAILURE,
            "a bug in Outlive: report what it has printed on standard error",
        ),
    };
    let message = CString::new(failure.message.replace('\0', " ")).unwrap_or_default();
    // Destructors of static objects run after the thread's storage is gone.
    let _ = MESSAGE.try_with(|last| last.replace(message));
    failure.code
}

/// The outcome of a callback that returns a code. It keeps the message of a call that failed in it.
pub(crate) fn of_callback(what: &str, callback: impl FnOnce() -> c_int) -> Result<()> {
    let earlier = MESSAGE.take();
    let code = callback();
    match MESSAGE.replace(earlier).to_string_lossy() {
        _ if code == 0 => Ok(()),
        cause if cause.is_empty() => Err(Failure::new(code, format!("{what} has ended with code {code}"))),
        cause => Err(Failure::new(code, cause)),
    }
}

pub(crate) fn last_message() -> *const c_char {
    MESSAGE
        .try_with(|last| last.borrow().as_ptr())
        .unwrap_or(c"a call failed while the thread was ending".as_ptr())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_panic_becomes_a_code() {
        assert_eq!(super::code_of(|| panic!("deliberate")), super::FAILURE);
    }
}
