//! The errors that end a transfer.

pub(super) type Result<T> = std::result::Result<T, TransferError>;

/// Why a transfer has ended early. No text contains a password.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The text is not repeated, because it may contain a password.
    #[error("{0}; expected HOST:PORT or redis[s]://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]")]
    Address(&'static str),
    #[error("only the target's address names a database: name the source's too, as in redis://HOST/0")]
    NoSourceDatabase,
    #[error("cannot use the {what} for TLS: {why}")]
    Tls { what: &'static str, why: String },
    #[error("cannot reach {server}: {why}")]
    Unreachable { server: String, why: String },
    /// The server has answered with an error.
    #[error("{server} refused {command}: {code} {details}")]
    Refused {
        server: String,
        command: String,
        code: String,
        details: String,
    },
    #[error("{server} {why}")]
    Unsuitable { server: String, why: String },
    #[error("a server's reply does not have the form that Redis gives it")]
    Reply,
    #[error("the source and the target are the same server or pair")]
    SameServer,
    #[error("the source is empty, so the target's keys were not deleted: check the order of the addresses")]
    EmptySource,
}

impl TransferError {
    /// The first word of a server's error, such as `OOM`. It is empty for other errors.
    pub fn code(&self) -> &str {
        match self {
            Self::Refused { code, .. } => code,
            _ => "",
        }
    }

    /// Whether a key has expired or was changed between two reads.
    pub(super) fn is_change(&self) -> bool {
        matches!(self.code(), "WRONGTYPE" | "NOGROUP")
            || matches!(self, Self::Refused { details, .. } if details == "no such key")
    }
}
