//! Checks during the handshake whether a client's certificate was revoked.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::Revocations;
use crate::Serial;

/// Accepts the certificates that `inner` accepts, unless the certificate or one of its intermediate
/// certificates was revoked.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) inner: Arc<dyn ClientCertVerifier>,
    pub(crate) authorities: Arc<RootCertStore>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    pub(crate) revocations: Arc<Revocations>,
}

impl Checked {
    /// Checks each certificate of a path to an authority against the lists of the key that signed
    /// it.
    fn check(&self, path: &VerifiedPath<'_>) -> Result<(), webpki::Error> {
        let mut certificate: &webpki::Cert<'_> = path.end_entity();
        for issuer in path.intermediate_certificates() {
            self.check_one(certificate, &issuer.subject_public_key_info())?;
            certificate = issuer;
        }
        self.check_one(certificate, &webpki::spki_for_anchor(path.anchor()))
    }

    fn check_one(&self, certificate: &webpki::Cert<'_>, key: &[u8]) -> Result<(), webpki::Error> {
        if self
            .revocations
            .contain(key, &Serial::from_der(certificate.serial()))
        {
            return Err(webpki::Error::CertRevoked);
        }
        Ok(())
    }
}

impl ClientCertVerifier for Checked {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let check = |path: &VerifiedPath<'_>| self.check(path);
        let is_good = EndEntityCert::try_from(end_entity).is_ok_and(|certificate| {
            let (algorithms, roots) = (self.algorithms.all, &self.authorities.roots);
            let usage = KeyUsage::client_auth();
            let path = certificate.verify_for_usage(
                algorithms,
                roots,
                intermediates,
                now,
                usage,
                None,
                Some(&check),
            );
            path.is_ok()
        });
        if is_good {
            return Ok(ClientCertVerified::assertion());
        }
        // `inner` reports any other problem more precisely. If it finds none, the certificate was
        // revoked.
        self.inner.verify_client_cert(end_entity, intermediates, now)?;
        Err(Error::InvalidCertificate(CertificateError::Revoked))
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
