//! Why a program cannot be run.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use outlive_directory::RunError;
use thiserror::Error;

use crate::address::AddressError;
use crate::machine::restarts::Failure;
use crate::program::ProgramError;
use crate::service::ServiceError;

/// Why a supervisor has ended.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SupervisorError {
    /// The region cannot be used.
    #[error(transparent)]
    Region(#[from] outlive::Error),
    /// The directory cannot be kept in the region, or cannot follow it.
    #[error(transparent)]
    Directory(#[from] RunError),
    /// The program cannot be started.
    #[error(transparent)]
    Program(#[from] ProgramError),
    /// This host cannot run a unit, a container or a Compose project.
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// This host cannot have the service's address.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// This host could never take over. The text says what to change.
    #[error("this host could not take over: {0}")]
    Unfit(String),
    /// The file system cannot be served.
    #[error("cannot serve the directory as a file system")]
    Mount(#[source] io::Error),
    /// The path that was given no longer leads to the directory, or to its mount.
    #[error(
        "{} no longer leads to the kept directory: it was unmounted, or a link or a folder above it was changed. What was written at that path since is not in the region: look there, and start this host again",
        directory.display()
    )]
    Astray {
        /// That path.
        directory: PathBuf,
    },
    /// Clients cannot be accepted.
    #[error("cannot accept clients at {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// The system gave no thread.
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    /// The region lost committed changes, or cannot be used any more.
    #[error(
        "{source}; {} may be newer than the region: copy it before you start the program again",
        directory.display()
    )]
    Lost {
        /// This host's directory.
        directory: PathBuf,
        /// What ended the owner.
        source: outlive::Error,
    },
    /// A directory cannot be adopted while another host has a part in the program.
    #[error(
        "another host runs the program, or it is paused: to follow that host, leave --adopt out, also in the service's options. --adopt is for one start of one host, after `outlive stop {name}` (`outlive resume {name}` ends a pause)"
    )]
    NotStopped {
        /// The program's name.
        name: String,
    },
    /// The unit is unreachable while the directory is given up.
    #[error(
        "the unit or the manager did not answer within --stop-within: {bytes} bytes of changes are in this host's directory alone"
    )]
    Uncommitted {
        /// Their number.
        bytes: u64,
    },
    /// A job was to start again, and would get only the rest of its input.
    #[error(
        "the program has ended early, and is not started again, because it may have read a part of the pipe that is its input: give it a file or /dev/null as input, or declare it a service with --check"
    )]
    InputRead,
    /// A job fails on every host.
    #[error("the program fails on every host, last with {failure}: fix it, and start it again")]
    Fails {
        /// How it failed last.
        failure: Failure,
    },
}
