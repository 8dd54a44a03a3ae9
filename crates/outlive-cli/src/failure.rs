//! The failure of a command: an exit code for scripts and one line for people.

use std::error::Error as StdError;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use outlive_identity::IdentityError;
use outlive_proto::with_causes;
use rustix::io::Errno;

use crate::exit::Exit;
use crate::running::{self, RunningServer};

/// The failure of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    /// One line without a final full stop; empty if there is nothing to report.
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: one_line(&message.into()),
        }
    }

    /// A usage error that clap cannot detect.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// A failure that was already reported, so it has no message.
    pub(crate) fn reported(exit: Exit) -> Self {
        Self {
            exit,
            message: String::new(),
        }
    }

    /// Standard output could not be written.
    pub(crate) fn output(error: &io::Error) -> Self {
        Self::new(Exit::Failure, format!("cannot write the output: {error}"))
    }

    /// A file could not be read or written.
    pub(crate) fn file(what: &str, path: &std::path::Path, error: &io::Error) -> Self {
        Self::new(
            Exit::Failure,
            format!("cannot {what} {}: {error}", path.display()),
        )
    }

    /// A file cannot be written. `option` selects another place.
    pub(crate) fn unwritable(what: &str, path: &Path, why: impl std::fmt::Display, option: &str) -> Self {
        let path = path.display();
        let message = format!("cannot write {what} {path}: {why}; name another place with {option}");
        Self::new(Exit::Failure, message)
    }

    /// A listening address could not be bound. `option` selects another one.
    pub(crate) fn listening(
        what: &str,
        address: std::net::SocketAddr,
        error: &io::Error,
        option: &str,
    ) -> Self {
        let failure = Self::new(
            Exit::Failure,
            format!("cannot listen for {what} on {address}: {error}"),
        );
        match error.kind() {
            ErrorKind::AddrInUse => failure.and(&format!(
                "another process listens there: end it, or name another address with {option}"
            )),
            ErrorKind::PermissionDenied => failure.and(&format!(
                "ports below 1024 are the superuser's: name another one with {option}"
            )),
            ErrorKind::AddrNotAvailable => failure.and(&format!(
                "this host has no such address: name one that it has with {option}"
            )),
            _ => failure,
        }
    }

    /// Any other error, with its chain of causes.
    pub(crate) fn from_error(exit: Exit, error: &dyn StdError) -> Self {
        Self::new(exit, with_causes(error)).with_kernel_advice(error)
    }

    /// Says what to do if `error` comes from a system call that the kernel lacks.
    #[must_use]
    pub(crate) fn with_kernel_advice(self, error: &dyn StdError) -> Self {
        // Wrappers often keep only the text of the system's error.
        if with_causes(error).contains(&io::Error::from(Errno::NOSYS).to_string()) {
            return self.and(
                "a system call is missing: upgrade the kernel to the version that `outlive doctor` names, or allow the call in the container's seccomp profile",
            );
        }
        self
    }

    /// Appends more text to the message.
    #[must_use]
    pub(crate) fn and(mut self, more: &str) -> Self {
        if !self.message.is_empty() {
            self.message.push_str("; ");
        }
        self.message.push_str(&one_line(more));
        self
    }
}

impl From<IdentityError> for Failure {
    fn from(error: IdentityError) -> Self {
        Self::from_error(Exit::NoAccess, &error)
    }
}

impl From<outlive::Error> for Failure {
    fn from(error: outlive::Error) -> Self {
        use outlive::Error;
        let exit = Exit::of_code(error.exit_code().into()).unwrap_or(Exit::Failure);
        let failure = Self::from_error(exit, &error);
        match &error {
            Error::Context { path, .. } => failure.and(&context_advice(path)),
            Error::Unreachable {
                what: "the manager", ..
            } => failure.and("check that its server runs (`outlive serve`), and that this host can reach it"),
            _ => failure,
        }
    }
}

impl From<outlive_heap::Error> for Failure {
    fn from(error: outlive_heap::Error) -> Self {
        Self::from_error(
            Exit::of_code(error.exit_code().into()).unwrap_or(Exit::Failure),
            &error,
        )
    }
}

impl From<outlive_demo::Failure> for Failure {
    fn from(failure: outlive_demo::Failure) -> Self {
        let exit = Exit::of_code(failure.exit_code.into());
        Self::from_error(exit.unwrap_or(Exit::Failure), &failure)
    }
}

/// Advice for a missing or unusable context file.
fn context_advice(path: &Path) -> String {
    match File::open(path).map_err(|error| error.kind()) {
        Ok(_) => {
            "for a new one, run `outlive login` or restart the server that wrote it; --context names another one".to_owned()
        }
        Err(ErrorKind::PermissionDenied) => {
            "it is another user's: have an administrator issue one for you (`outlive access issue NAME`), and name it with --context".to_owned()
        }
        Err(_) => match running::servers().next() {
            None => "start `outlive serve`, or name the file with --context".to_owned(),
            Some(RunningServer { process, context, .. }) => {
                let file = context.map_or_else(
                    || "with the file that its first line of output names".to_owned(),
                    |path| path.display().to_string(),
                );
                format!(
                    "to use the server that runs here (process {process}), add --context {file}; a server of your own writes this file when it starts"
                )
            }
        },
    }
}

fn one_line(text: &str) -> String {
    // The message may contain text from another host. Remove control characters, so that it cannot
    // control the terminal.
    let plain = |letter: char| if letter.is_control() { ' ' } else { letter };
    let text: String = text.chars().map(plain).collect();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_missing_system_call_gets_advice() {
        let said = |errno| Failure::from_error(Exit::Failure, &io::Error::from(errno)).message;
        assert!(said(Errno::NOSYS).contains("upgrade the kernel"));
        assert!(!said(Errno::PERM).contains("kernel"));
    }

    #[test]
    fn nothing_that_others_sent_drives_a_terminal() {
        let failure = Failure::usage("owned by \u{1b}]52;c;eA==\u{7}a\u{9b}2J\nb");
        assert_eq!(failure.message, "owned by ]52;c;eA== a 2J b");
    }

    #[test]
    fn each_class_of_error_has_its_code_and_stays_on_one_line() {
        let region = || "orders".to_owned();
        let cases = [
            (
                outlive::Error::NoSuchRegion { region: region() },
                Exit::NoSuchRegion,
            ),
            (
                outlive::Error::JournalFull {
                    region: region(),
                    needed: 9,
                    free: 1,
                },
                Exit::Full,
            ),
            (
                outlive::Error::Fenced {
                    region: region(),
                    generation: 4,
                },
                Exit::Fenced,
            ),
            (
                outlive::Error::NoAccess {
                    reason: "not\nyou".to_owned(),
                    missing: None,
                },
                Exit::NoAccess,
            ),
            (
                outlive::Error::Corrupt {
                    region: region(),
                    sequence: 7,
                    offset: 4096,
                },
                Exit::Corrupt,
            ),
        ];
        for (error, exit) in cases {
            let failure = Failure::from(error);
            assert_eq!(failure.exit, exit, "{failure:?}");
            assert!(!failure.message.contains('\n'), "{failure:?}");
        }
    }

    #[test]
    fn unreachable_says_for_how_long_it_was_tried_and_why() {
        let error = outlive::Error::Unreachable {
            what: "the manager",
            address: "127.0.0.1:7780".to_owned(),
            tried: Duration::from_secs(5),
            reason: "connection refused".to_owned(),
        };
        let message = Failure::from(error).message;
        assert!(
            message.contains("5.0 s") && message.contains("connection refused"),
            "{message}"
        );
    }

    #[test]
    fn causes_are_said_once_each() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot read the catalog")]
        struct Outer(#[source] io::Error);
        let failure = Failure::from_error(Exit::Failure, &Outer(io::Error::other("disk on fire")));
        assert_eq!(failure.message, "cannot read the catalog: disk on fire");
    }
}
