//! Verifies the client's certificate during the handshake.

use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use crate::certificate::Certificate;

/// Verifies one client's certificate against the trusted authorities, and that it names an
/// identity. Keeps the certificate's fields, even if it was refused.
#[derive(Debug)]
pub(super) struct Witness {
    inner: Arc<dyn ClientCertVerifier>,
    shown: OnceLock<Certificate>,
}

/// A trusted authority signed the certificate, but it names no valid identity.
#[derive(Debug, thiserror::Error)]
#[error("the certificate names no identity: {0}")]
struct NamesNobody(String);

impl Witness {
    pub(super) fn new(inner: Arc<dyn ClientCertVerifier>) -> Self {
        Self {
            inner,
            shown: OnceLock::new(),
        }
    }

    /// The certificate that the client presented. It is proven only if the handshake succeeded.
    pub(super) fn shown(&self) -> Option<&Certificate> {
        self.shown.get()
    }
}

impl ClientCertVerifier for Witness {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let says = Certificate::from_der(end_entity);
        if let Ok(certificate) = &says {
            // A verifier serves one handshake, so this is set once.
            let _ = self.shown.set(certificate.clone());
        }
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now)?;
        let certificate = says.map_err(|problem| {
            let other = OtherError(Arc::new(NamesNobody(problem)));
            Error::InvalidCertificate(CertificateError::Other(other))
        })?;
        // The verifier accepts a certificate until the end of its last second. Refuse it here: its
        // connection would end within that second.
        if certificate.expires <= SystemTime::now() {
            return Err(Error::InvalidCertificate(CertificateError::Expired));
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
