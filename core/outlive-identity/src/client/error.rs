//! Why a connection failed.

use std::error::Error as StdError;
use std::io;
use std::time::SystemTime;

use rustls::AlertDescription as Alert;
use thiserror::Error;

use crate::validity::describe;
use crate::{Validity, date};

/// Why a connection failed. Only [`Unreachable`](Self::Unreachable) is worth a retry without a
/// change of certificates or addresses.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The server did not answer, or not in time.
    #[error("{0}")]
    Unreachable(String),
    /// The server did not accept the client's certificate.
    #[error("the server at {address} refused our certificate ({said}): {advice}")]
    Refused {
        /// The server's address.
        address: String,
        /// The server's reason.
        said: String,
        /// What to do.
        advice: &'static str,
    },
    /// The server's certificate does not prove that it is the expected server.
    #[error("the server at {address} cannot be trusted ({problem}): {advice}")]
    Untrusted {
        /// The server's address.
        address: String,
        /// What is wrong with its certificate.
        problem: String,
        /// What to do.
        advice: &'static str,
    },
    /// The process at this address does not speak TLS 1.3.
    #[error("what answers at {address} is no Outlive server: {said}")]
    Foreign {
        /// The server's address.
        address: String,
        /// How it answered.
        said: String,
    },
    /// The client's own certificate, key or authority cannot be used.
    #[error("{0}")]
    Credentials(String),
}

impl ConnectError {
    /// Finds a `ConnectError` in an error's chain of causes.
    #[must_use]
    pub fn find<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a Self> {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(found) = error.downcast_ref::<Self>() {
                return Some(found);
            }
            next = error.source();
        }
        None
    }

    /// Whether a retry is pointless until certificates or addresses are changed.
    #[must_use]
    pub fn is_final(&self) -> bool {
        !matches!(self, Self::Unreachable(_))
    }

    /// Classifies an error of the handshake or of the first read after it. `own` is the validity
    /// of the client's certificate.
    pub(super) fn from_io(address: &str, error: &io::Error, own: Option<Validity>) -> Self {
        use rustls::Error as Tls;
        let address = address.to_owned();
        match error.get_ref().and_then(|inner| inner.downcast_ref::<Tls>()) {
            Some(Tls::AlertReceived(Alert::CertificateExpired)) => {
                let (said, advice) = untimely(own, SystemTime::now());
                Self::Refused {
                    address,
                    said,
                    advice,
                }
            }
            Some(Tls::AlertReceived(alert)) => match refusal(*alert) {
                Some((said, advice)) => Self::Refused {
                    address,
                    said: said.to_owned(),
                    advice,
                },
                None => Self::Foreign {
                    address,
                    said: format!("it ended the handshake ({alert:?})"),
                },
            },
            Some(Tls::InvalidCertificate(problem)) => match describe(problem) {
                Some(problem) => Self::Untrusted {
                    address,
                    problem: format!("its certificate: {problem}"),
                    advice: "correct the clock here or on the server's host; if both are right, renew that certificate (docs/operating/security.md)",
                },
                None => Self::Untrusted {
                    address,
                    problem: problem.to_string(),
                    advice: "take the context file that this server's administrator gave you, or the address that its certificate names",
                },
            },
            Some(Tls::InvalidMessage(_)) => Self::Foreign {
                address,
                said: "it does not speak TLS".to_owned(),
            },
            Some(Tls::PeerIncompatible(_)) => Self::Foreign {
                address,
                said: "it does not speak TLS 1.3".to_owned(),
            },
            Some(error) => Self::Foreign {
                address,
                said: error.to_string(),
            },
            None => Self::Unreachable(format!("the connection broke in the handshake: {error}")),
        }
    }
}

/// Why a server finds the client's certificate expired or not valid yet, and what to do. The alert
/// says neither which of the two, nor the server's time.
fn untimely(own: Option<Validity>, now: SystemTime) -> (String, &'static str) {
    const HERE: &str = "correct the clock here; if it is right, ask an administrator for a new certificate (`outlive access issue NAME --renew`)";
    let Some(own) = own else {
        return ("it has expired, or is not valid yet".to_owned(), HERE);
    };
    if let Some(problem) = own.problem(now) {
        return (problem, HERE);
    }
    let said = format!(
        "by the server's clock it has expired or is not valid yet, but it lasts from {} to {}, and this host's clock says {}",
        date(own.from),
        date(own.until),
        date(now)
    );
    (
        said,
        "the clocks of the two hosts differ: correct the one that is wrong",
    )
}

/// What a TLS alert says about the client's certificate, and what to do. `None` if the alert is
/// about something else.
fn refusal(alert: Alert) -> Option<(&'static str, &'static str)> {
    const AGAIN: &str = "ask an administrator for a new one (`outlive access issue NAME --renew`)";
    const OTHER: &str = "it is not one of this server's authority; ask its administrator for one";
    let refusal = match alert {
        Alert::CertificateRevoked => ("it was revoked", AGAIN),
        Alert::UnknownCA => ("it does not know the authority that signed it", OTHER),
        Alert::CertificateRequired => ("it wants one", OTHER),
        Alert::UnsupportedCertificate => (
            "it is not a client's",
            "use a certificate that was issued for calling, not a server's",
        ),
        Alert::CertificateUnknown => (
            "it names no identity",
            "its common name must be 1 to 64 letters, digits and . _ - @ + : /",
        ),
        Alert::BadCertificate | Alert::DecryptError | Alert::AccessDenied => ("it does not verify", OTHER),
        _ => return None,
    };
    Some(refusal)
}
