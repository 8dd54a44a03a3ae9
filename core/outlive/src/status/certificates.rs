//! When the certificates of a site end, and which are not trusted.

use std::time::Duration;

use outlive_proto::v1;
use serde::Serialize;

/// A certificate in use, and its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ExpiryView {
    /// Who holds it.
    pub holder: CertificateHolder,
    /// The file in the manager's trust folder, the address of the unit or standby, or the identity.
    pub name: String,
    /// When it expires, in milliseconds since 1970.
    pub expires_unix_ms: u64,
    /// The time until then, by the manager's clock. Zero if it has expired.
    #[serde(skip)]
    pub left: Duration,
    /// Whether it is in its last 30 days, or in the last third of a shorter life.
    pub is_ending: bool,
    /// Why it is not renewed. Empty if no reason is known.
    pub obstacle: String,
    /// It was issued for a fixed time, and is never renewed.
    #[serde(skip)]
    pub has_fixed_end: bool,
}

/// Who holds a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CertificateHolder {
    /// The active manager.
    Manager,
    /// A standby manager.
    Standby,
    /// A unit.
    Unit,
    /// A client.
    Client,
    /// A member of a pair, towards its own clients.
    Member,
}

impl From<v1::CertificateEnd> for ExpiryView {
    fn from(end: v1::CertificateEnd) -> Self {
        Self {
            holder: CertificateHolder::from_proto(end.holder()),
            name: end.name,
            expires_unix_ms: end.expires_unix_ms,
            left: Duration::from_millis(end.left_ms),
            is_ending: end.is_ending,
            obstacle: end.obstacle,
            has_fixed_end: end.has_fixed_end,
        }
    }
}

impl CertificateHolder {
    fn from_proto(holder: v1::CertificateHolder) -> Self {
        match holder {
            v1::CertificateHolder::Manager => Self::Manager,
            v1::CertificateHolder::Standby => Self::Standby,
            v1::CertificateHolder::Unit => Self::Unit,
            v1::CertificateHolder::Member => Self::Member,
            v1::CertificateHolder::Client | v1::CertificateHolder::Unspecified => Self::Client,
        }
    }
}

/// A process that the active manager refuses, or that does not share its authorities.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrustFault {
    /// What it is.
    pub holder: CertificateHolder,
    /// The address of the unit or standby, or the identity. Empty if a client has not shown one.
    pub name: String,
    /// The IP address of a client.
    pub host: String,
    /// Its handshakes keep failing. Otherwise it has missed a step of the authority's rotation.
    pub is_refused: bool,
    /// A refused client has no connection to a unit either.
    pub is_idle: bool,
    /// The cause, in words.
    pub why: String,
}

impl From<v1::TrustFault> for TrustFault {
    fn from(fault: v1::TrustFault) -> Self {
        Self {
            holder: CertificateHolder::from_proto(fault.holder()),
            name: fault.name,
            host: fault.host,
            is_refused: fault.is_refused,
            is_idle: fault.is_idle,
            why: fault.why,
        }
    }
}
