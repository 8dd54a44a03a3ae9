//! Errors of measurements.

use std::io;
use std::path::PathBuf;

/// A measurement that could not be carried out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    /// A peer is not installed, and its package cannot be fetched.
    #[error(transparent)]
    Missing(#[from] outlive_chaos::packages::MissingProgram),
    /// The rig, or the site in it, has failed.
    #[error("{}{}", .0, std::error::Error::source(.0).map_or(String::new(), |why| format!(": {why}")))]
    Rig(#[from] outlive_chaos::ChaosError),
    /// A server did not start.
    #[error("{server} did not start: {log}")]
    Start { server: String, log: String },
    /// A program could not be run, or refused its arguments.
    #[error("{program}: {why}")]
    Program { program: String, why: String },
    /// A client got an unexpected answer.
    #[error("{peer} answered {answer}")]
    Answer { peer: &'static str, answer: String },
    /// Something did not happen in time.
    #[error("{0} did not happen within a minute")]
    Stuck(&'static str),
    /// An error of the Outlive library.
    #[error(transparent)]
    Outlive(#[from] outlive::Error),
    /// An error of a heap.
    #[error(transparent)]
    Heap(#[from] outlive_heap::Error),
    /// An error of a Redis client.
    #[error(transparent)]
    Redis(#[from] redis::RedisError),
    /// An error while a file was accessed.
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
    /// An error of the operating system.
    #[error(transparent)]
    System(#[from] io::Error),
    /// Stopped by Ctrl-C.
    #[error("interrupted")]
    Interrupted,
}

pub(crate) type Result<T> = std::result::Result<T, PeerError>;
