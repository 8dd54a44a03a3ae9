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
    /// It left processes running, which were then killed. A program that turns itself into a
    /// daemon does so; it must be told to stay in the foreground.
    pub left_running: bool,
    /// It had a handler for SIGTERM. So exit code 0 may only mean that somebody has sent that.
    pub(crate) catches_term: bool,
}

impl Ended {
    pub(super) fn new(wait_status: i32, left_running: bool) -> Self {
        Self {
            status: ExitStatus::from_raw(wait_status),
            left_running,
            catches_term: false,
        }
    }

    /// For a program of another manager, which tells only an exit code.
    pub(crate) fn with_code(code: u8) -> Self {
        Self::new(i32::from(code) << 8, false)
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
        write!(f, "{}", self.status)?;
        match self.left_running && self.status.success() {
            true => write!(
                f,
                ", but had started a daemon: tell the program to stay in the foreground"
            ),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_pass_and_signals_count_from_128() {
        assert_eq!(Ended::new(3 << 8, false).code(), 3);
        assert_eq!(Ended::new(9, false).code(), 137);
    }

    #[test]
    fn a_daemon_is_named_as_the_reason() {
        assert!(Ended::new(0, true).to_string().contains("foreground"));
        assert!(!Ended::new(0, false).to_string().contains("foreground"));
    }
}
