//! When the certificates of a site end.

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
}

impl From<v1::CertificateEnd> for ExpiryView {
    fn from(end: v1::CertificateEnd) -> Self {
        Self {
            holder: match end.holder() {
                v1::CertificateHolder::Manager => CertificateHolder::Manager,
                v1::CertificateHolder::Standby => CertificateHolder::Standby,
                v1::CertificateHolder::Unit => CertificateHolder::Unit,
                v1::CertificateHolder::Client | v1::CertificateHolder::Unspecified => {
                    CertificateHolder::Client
                }
            },
            name: end.name,
            expires_unix_ms: end.expires_unix_ms,
            left: Duration::from_millis(end.left_ms),
            is_ending: end.is_ending,
            obstacle: end.obstacle,
        }
    }
}
