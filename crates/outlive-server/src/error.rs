//! Why a server cannot start or continue.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{fmt, io};

use outlive_identity::{ConnectError, IdentityError};
use outlive_manager::AttachError;
use outlive_media::MediaError;
use outlive_proto::{ControlError, Epoch};
use outlive_unit::UnitError;
use thiserror::Error;

/// Why a server cannot start or continue. Messages name no option of the command, which adds its
/// own advice.
///
/// The enum is exhaustive so that the command must give each new variant an exit code.
#[derive(Debug, Error)]
pub enum ServerError {
    /// The medium cannot be opened.
    #[error(transparent)]
    Medium(MediaError),
    /// A slow disk was to be simulated below a medium in memory.
    #[error("only a medium on a disk can be slowed")]
    SlowDiskInMemory,
    /// The medium would lose its data in a power cut, and the user has not accepted that.
    #[error("the medium {} would not survive a power cut, because {why}", .path.display())]
    VolatileMedium {
        /// The medium's file or device.
        path: PathBuf,
        /// The reason, and its remedy.
        why: String,
    },
    /// The medium does not exist, and records show that one was served before.
    #[error("there is no medium at {path}, although {served} was served before")]
    MediumMissing {
        /// Where the medium was expected.
        path: String,
        /// Where the last medium was.
        served: String,
        /// When that medium was last served.
        until_unix_ms: u64,
        /// The files that record it.
        records: Vec<PathBuf>,
    },
    /// The unit cannot start or serve.
    #[error(transparent)]
    Unit(UnitError),
    /// The unit's last flush failed.
    #[error(transparent)]
    Close(UnitError),
    /// A listening address cannot be bound.
    #[error("cannot listen for {listener} on {address}")]
    Listen {
        /// What the address is for.
        listener: Listener,
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// A service ended although the server was not asked to end.
    #[error("the {service} service {}", if .source.is_some() { "failed" } else { "ended" })]
    ServiceEnded {
        /// `control` or `admin`.
        service: &'static str,
        /// The cause, if there is one.
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// The manager cannot attach to the unit in its own process.
    #[error(transparent)]
    Attach(AttachError),
    /// A unit in another process cannot be used, and waiting would not help.
    #[error(transparent)]
    UnitUnusable(AttachError),
    /// The TLS handshake with a unit failed: one side does not trust the other.
    #[error(transparent)]
    UnitUntrusted(ConnectError),
    /// A unit does not list this manager's identity among its managers.
    #[error("the unit at {address} does not take us: {}", .why.message)]
    ManagerRefused {
        /// The unit's admin address.
        address: String,
        /// The unit's answer.
        why: ControlError,
    },
    /// The manager's options contradict what etcd or the units record.
    #[error("{}", .0.message)]
    Misconfigured(ControlError),
    /// Another manager attached while the only configured manager started.
    #[error("cannot attach to the unit: {}", .0.message)]
    Superseded(ControlError),
    /// Another standby manager took over first.
    #[error("cannot attach to the unit: {}", .0.message)]
    ElectionLost(ControlError),
    /// A standby manager reached none of the units at these addresses when it tried to take over.
    #[error("none of the units at {} can be reached", .0.join(", "))]
    UnitsUnreachable(Vec<String>),
    /// A host or client cannot found or join a site.
    #[error(transparent)]
    Site(#[from] SiteError),
    /// A certificate or key cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A file of the trust folder cannot be created or renewed.
    #[error(transparent)]
    TrustFolder(IdentityError),
    /// The audit log cannot be opened.
    #[error("cannot write the audit log {}", .path.display())]
    AuditLog {
        /// The log's file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The context file cannot be written.
    #[error("cannot write the context file {}", .path.display())]
    ContextUnwritable {
        /// The context file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The context file belongs to another running server.
    #[error("the context file {} leads to the server at {control}, which is running", .path.display())]
    ContextInUse {
        /// The context file.
        path: PathBuf,
        /// The other server's control address.
        control: String,
    },
    /// Another file or folder cannot be used.
    #[error("cannot {action} {}", .path.display())]
    File {
        /// What was attempted, as a verb.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The operating system refused a resource: threads, descriptors or signal handlers.
    #[error("cannot {action}")]
    System {
        /// What was attempted, as a verb.
        action: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// The system's random number generator failed.
    #[error(transparent)]
    Randomness(getrandom::Error),
}

/// Why a host or client cannot found or join a site.
#[derive(Debug, Error)]
pub enum SiteError {
    /// The token cannot be read, or is for something else.
    #[error("{0}")]
    Token(String),
    /// The token's time is over.
    #[error("the token expired on {expired}, and this host's clock says {now}")]
    Expired {
        /// When it expired.
        expired: String,
        /// The time here.
        now: String,
    },
    /// The active manager has refused the call, or could not complete it in time.
    #[error("{}", .0.message)]
    Refused(ControlError),
    /// No manager has answered.
    #[error("no active manager of the site answers: {0}")]
    Unreachable(String),
    /// One side does not trust the other.
    #[error("{0}")]
    Untrusted(String),
    /// The trust folder is not that of the token's site.
    #[error("the trust folder {} belongs to another server or site than the token", .0.display())]
    OtherSite(PathBuf),
    /// The trust folder lacks the authority's key.
    #[error("hosts sign their own certificates, and {} lacks authority.key.pem", .0.display())]
    NoKey(PathBuf),
    /// A witness was asked for, and the trust folder is that of a whole host or server.
    #[error("{} is the trust folder of a host or server with a manager, and not of a witness", .0.display())]
    NoWitness(PathBuf),
    /// A witness was given another address than this one, which its certificate names.
    #[error("the site knows this witness at {0}, and a witness cannot move")]
    WitnessMoved(String),
    /// The medium is a host's, and the trust folder is not.
    #[error("the record {} says that this medium belongs to a site, but the trust folder {} has no site.json", .record.display(), .trust.display())]
    NoFolder {
        /// The trust folder.
        trust: PathBuf,
        /// The record of served media.
        record: PathBuf,
    },
    /// An earlier start was interrupted before it had the site's authority.
    #[error("this host has begun to join a site, and has not finished")]
    Unfinished,
    /// The site has removed this host.
    #[error("this host was removed from its site")]
    Removed,
    /// A joining host would take the place of the one whose unit had this address.
    #[error("the site already has a host at {0}, whose medium may hold the only copy of regions or commits")]
    Occupied(String),
    /// The host has new addresses, and a medium that the site does not know.
    #[error("the site knows a host by its medium or by its addresses, and both are new")]
    Unknown,
    /// The site has this host's unit at this other address.
    #[error("the site knows this host's medium at {0}")]
    Elsewhere(String),
    /// The site was recovered without this medium.
    #[error("the site was recovered on {} without this medium, which may hold commits that the site lacks", date_of(*.0))]
    Superseded(Epoch),
    /// The medium is of a later epoch than the trust folder.
    #[error("this medium belongs to a site that was recovered on {}, and the trust folder does not", date_of(*.0))]
    RecoveredApart(Epoch),
    /// A recovery would give up hosts that run, with units at these addresses.
    #[error("nothing was recovered, because hosts of the site still answer at {}", .0.join(" and "))]
    StillRunning(Vec<String>),
    /// The medium's catalog or redo log cannot be used.
    #[error("no site can be recovered from this medium: {0}")]
    Unrecoverable(String),
    /// The host's name or a listening address is of no use to the others.
    #[error("{0}")]
    Address(String),
    /// The host's record of its site is damaged.
    #[error("{} cannot be understood: {problem}", .path.display())]
    Record {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
}

fn date_of(epoch: Epoch) -> String {
    outlive_identity::date(UNIX_EPOCH + Duration::from_secs(epoch.0.into()))
}

/// The purpose of a listening address. Data connections have [`UnitError::Listen`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// A manager's clients.
    Control,
    /// A unit's managers.
    Admin,
    /// Prometheus.
    Metrics,
    /// Browsers.
    Console,
    /// Probes of liveness and readiness.
    Health,
}

impl ServerError {
    /// Whether a standby manager that failed to take over should remain a standby.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::ElectionLost(_) | Self::UnitsUnreachable(_))
    }

    /// For `map_err`: `listener` cannot use `address`.
    pub(crate) fn listen(listener: Listener, address: SocketAddr) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::Listen {
            listener,
            address,
            source,
        }
    }

    /// For `map_err`: `action` failed on `path`.
    #[cfg_attr(
        not(feature = "daemon"),
        expect(dead_code, reason = "only a daemon keeps files")
    )]
    pub(crate) fn file(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::File {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// For `map_err`: the system refused what `action` needs.
    pub(crate) fn system(action: &'static str) -> impl Fn(io::Error) -> Self {
        move |source| Self::System { action, source }
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Control => "control connections",
            Self::Admin => "managers",
            Self::Metrics => "metrics",
            Self::Console => "the console",
            Self::Health => "health probes",
        })
    }
}
