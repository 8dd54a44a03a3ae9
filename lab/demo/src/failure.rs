//! Why a demonstration or a benchmark ends early.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The failure of a demonstration or a benchmark.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The command's exit code.
    pub exit_code: u8,
    message: String,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            exit_code: 1,
            message: message.into(),
        }
    }

    /// A file could not be read or written.
    pub(crate) fn file(what: &str, path: &Path, error: &std::io::Error) -> Self {
        Self::new(format!("cannot {what} {}: {error}", path.display()))
    }

    /// Any other error, with its chain of causes.
    pub(crate) fn from_error(error: &dyn std::error::Error) -> Self {
        Self::new(outlive_proto::with_causes(error))
    }

    /// Says which part has failed.
    pub(crate) fn of(mut self, part: &str) -> Self {
        self.message = format!("{part}: {}", self.message);
        self
    }

    /// Appends more text to the message.
    pub(crate) fn and(mut self, more: &str) -> Self {
        self.message = format!("{}; {more}", self.message);
        self
    }
}

impl From<outlive::Error> for Failure {
    fn from(error: outlive::Error) -> Self {
        Self {
            exit_code: error.exit_code(),
            ..Self::from_error(&error)
        }
    }
}

impl From<outlive_heap::Error> for Failure {
    fn from(error: outlive_heap::Error) -> Self {
        Self {
            exit_code: error.exit_code(),
            ..Self::from_error(&error)
        }
    }
}

/// A flag that the command sets when it is asked to end.
#[derive(Clone, Debug)]
pub struct Interrupt(pub Arc<AtomicBool>);

impl Interrupt {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Fails if the flag is set.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match self.is_set() {
            true => Err(Failure {
                exit_code: 130,
                ..Failure::new("interrupted")
            }),
            false => Ok(()),
        }
    }
}
