//! How a manager reaches etcd.

use std::fmt;

use outlive_identity::Validity;

/// An etcd cluster that keeps a site's directory, and elects its manager.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EtcdOptions {
    /// Client URLs of the members, such as `https://a.example:2379`.
    pub endpoints: Vec<String>,
    /// All keys begin with it, and a slash. Each site needs its own.
    pub prefix: String,
    /// Needed for URLs with `https`.
    pub tls: Option<EtcdTls>,
}

impl EtcdOptions {
    /// The prefix of a site that names none.
    pub const PREFIX: &str = "/outlive/default";

    /// Options with the usual prefix, and without TLS.
    #[must_use]
    pub fn new(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            prefix: Self::PREFIX.to_owned(),
            tls: None,
        }
    }

    /// When the manager's certificate for etcd is valid, if it has one.
    #[doc(hidden)]
    #[must_use]
    pub fn validity(&self) -> Option<Validity> {
        self.tls.as_ref()?.validity()
    }
}

/// Certificates for etcd, as PEM.
#[derive(Clone)]
pub struct EtcdTls {
    /// The authority that has signed the members' certificates.
    pub authority: Vec<u8>,
    /// The manager's certificate and key, if etcd asks for one.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl EtcdTls {
    pub(super) fn validity(&self) -> Option<Validity> {
        let (certificate, _) = self.identity.as_ref()?;
        Validity::of_pem(str::from_utf8(certificate).ok()?).ok()
    }
}

impl fmt::Debug for EtcdTls {
    /// Never shows the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdTls").finish_non_exhaustive()
    }
}
