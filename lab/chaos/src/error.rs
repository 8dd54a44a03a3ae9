//! Errors that keep a run from being carried out. Failed checks are not errors; they are in the
//! report.

use std::io;

use crate::lab::LabError;
use crate::packages::MissingProgram;

/// A run that could not be carried out.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChaosError {
    /// Network namespaces cannot be created here.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// A program that the run needs is not there.
    #[error(transparent)]
    Program(#[from] MissingProgram),
    /// This machine lacks these things for a rig.
    #[error("this machine cannot run the rig:\n  {}", .0.join("\n  "))]
    Lacks(Vec<String>),
    /// A disk that can be filled cannot be created here.
    #[error("a small file system could not be mounted")]
    Disk(#[source] io::Error),
    /// An error of the operating system.
    #[error("the system refused")]
    System(#[from] io::Error),
    /// Preparations failed.
    #[error("cannot begin: {0}")]
    Setup(String),
    /// The system did not recover although all faults have ended.
    #[error("{what} did not come within a minute: {state}")]
    Stuck {
        /// The state that was waited for.
        what: &'static str,
        /// The last reported state of each process.
        state: String,
    },
    /// Stopped by Ctrl-C.
    #[error("interrupted")]
    Interrupted,
}

impl ChaosError {
    /// Whether the run could not start because this machine lacks something.
    pub fn is_missing_something(&self) -> bool {
        matches!(
            self,
            Self::Lab(_) | Self::Program(_) | Self::Lacks(_) | Self::Disk(_)
        )
    }
}
