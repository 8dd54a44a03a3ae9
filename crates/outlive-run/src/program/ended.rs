//! How a program ended.

use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

/// How the program ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ended {
    /// Its exit code or signal.
    pub status: ExitStatus,
}

impl Ended {
    pub(super) fn new(wait_status: i32) -> Self {
        Self {
            status: ExitStatus::from_raw(wait_status),
        }
    }

    /// The code with which a supervisor passes it on: the exit code, or 128 and the signal's
    /// number, as shells do.
    #[must_use]
    pub fn code(&self) -> u8 {
        let code = self.status.code();
        let code = code.unwrap_or_else(|| 128 + self.status.signal().unwrap_or(0));
        u8::try_from(code).unwrap_or(u8::MAX)
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.status.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_pass_and_signals_count_from_128() {
        assert_eq!(Ended::new(3 << 8).code(), 3);
        assert_eq!(Ended::new(9).code(), 137);
    }
}
