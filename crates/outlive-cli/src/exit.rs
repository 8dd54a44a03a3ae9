//! The exit codes of all commands, documented only here.

use std::fmt;
use std::process::ExitCode;

/// A command's result, as scripts see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Success,
    Failure,
    Usage,
    NoSuchRegion,
    Exists,
    Full,
    NoSpace,
    Owned,
    Fenced,
    NoAccess,
    Unreachable,
    Corrupt,
    MediaFailed,
    Found,
    NotConfirmed,
    NoSuchSet,
    Missed,
    ProducerFailed,
    Changed,
    TryAgain,
    Interrupted,
}

impl Exit {
    /// All exit codes in ascending order.
    pub(crate) const ALL: [Self; 21] = [
        Self::Success,
        Self::Failure,
        Self::Usage,
        Self::NoSuchRegion,
        Self::Exists,
        Self::Full,
        Self::NoSpace,
        Self::Owned,
        Self::Fenced,
        Self::NoAccess,
        Self::Unreachable,
        Self::Corrupt,
        Self::MediaFailed,
        Self::Found,
        Self::NotConfirmed,
        Self::NoSuchSet,
        Self::Missed,
        Self::ProducerFailed,
        Self::Changed,
        Self::TryAgain,
        Self::Interrupted,
    ];

    /// The process's exit code.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Success => 0,
            Self::Failure => 1,
            Self::Usage => 2,
            Self::NoSuchRegion => 3,
            Self::Exists => 4,
            Self::Full => 5,
            Self::NoSpace => 6,
            Self::Owned => 7,
            Self::Fenced => 8,
            Self::NoAccess => 9,
            Self::Unreachable => 10,
            Self::Corrupt => 11,
            Self::MediaFailed => 12,
            Self::Found => 13,
            Self::NotConfirmed => 14,
            Self::NoSuchSet => 15,
            Self::Missed => 16,
            Self::ProducerFailed => 17,
            Self::Changed => 18,
            // `EX_TEMPFAIL` of sysexits.h.
            Self::TryAgain => 75,
            Self::Interrupted => 130,
        }
    }

    /// The meaning of an exit code of this program.
    pub(crate) fn of_code(code: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|exit| i32::from(exit.code()) == code)
    }

    /// The name in `--json` errors.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Failure => "failure",
            Self::Usage => "usage",
            Self::NoSuchRegion => "no_such_region",
            Self::Exists => "exists",
            Self::Full => "full",
            Self::NoSpace => "no_space",
            Self::Owned => "owned",
            Self::Fenced => "fenced",
            Self::NoAccess => "no_access",
            Self::Unreachable => "unreachable",
            Self::Corrupt => "corrupt",
            Self::MediaFailed => "media_failed",
            Self::Found => "found",
            Self::NotConfirmed => "not_confirmed",
            Self::NoSuchSet => "no_such_set",
            Self::Missed => "missed",
            Self::ProducerFailed => "producer_failed",
            Self::Changed => "changed",
            Self::TryAgain => "try_again",
            Self::Interrupted => "interrupted",
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_names_are_distinct() {
        for (index, exit) in Exit::ALL.iter().enumerate() {
            for other in &Exit::ALL[index + 1..] {
                assert!(exit.code() < other.code(), "{exit} and {other}");
                assert_ne!(exit.name(), other.name());
            }
        }
    }

    #[test]
    fn the_command_reference_shows_the_same_codes() {
        let reference = include_str!("../../../docs/reference/cli.md");
        for exit in Exit::ALL {
            let row = format!("| {} | `{}` | ", exit.code(), exit.name());
            assert!(reference.contains(&row), "docs/reference/cli.md lacks: {row}");
        }
    }
}
