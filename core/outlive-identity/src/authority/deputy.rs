//! Signs the links between the authority of a restored site and its
//! [predecessors](crate::Predecessors).

use std::time::SystemTime;

use rcgen::{BasicConstraints, ExtendedKeyUsagePurpose, IsCa, Issuer, PublicKeyData, SubjectPublicKeyInfo};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{Authority, authority_params, requested_key};
use crate::outline::Outline;
use crate::validity::CLOCK_MARGIN;
use crate::{IdentityError, Validity};

const DEPUTY: &str = "Outlive backup deputy";

impl Authority {
    /// Whether Outlive has generated it. An operator's own authority outlasts a site anyway.
    #[must_use]
    pub fn is_generated(&self) -> bool {
        Outline::first(&self.certificate_pem).is_ok_and(|it| it.has_generated_issuer())
    }

    /// Certifies the key of a signing request as an authority for servers only. Returns PEM.
    ///
    /// # Errors
    /// [`IdentityError::Request`].
    pub fn sign_deputy(&self, request: &[u8]) -> Result<String, IdentityError> {
        self.sign_link(DEPUTY, &requested_key(request)?)
    }

    /// Certifies the name and key of a generated authority in the same way.
    pub(crate) fn vouch_for(&self, authority_pem: &str) -> Result<String, IdentityError> {
        let (what, outline) = ("the new site's authority", Outline::first(authority_pem)?);
        let (_, parsed) = X509Certificate::from_der(&outline.der).map_err(IdentityError::unusable(what))?;
        let name = parsed
            .subject()
            .iter_common_name()
            .find_map(|name| name.as_str().ok());
        let key =
            SubjectPublicKeyInfo::from_der(parsed.public_key().raw).map_err(IdentityError::unusable(what))?;
        self.sign_link(name.unwrap_or_default(), &key)
    }

    fn sign_link(&self, name: &str, key: &impl PublicKeyData) -> Result<String, IdentityError> {
        let (from, until) = (SystemTime::now() - CLOCK_MARGIN, self.expires);
        let mut params = authority_params(name, Validity { from, until })?;
        // Each restore adds two links. The root's own limit does not count, since clients take
        // only its name and key as their trust anchor (RFC 5280, section 6.1.1).
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let signed = Issuer::from_ca_cert_pem(&self.certificate_pem, &*self.key)
            .and_then(|issuer| params.signed_by(key, &issuer));
        Ok(signed.map_err(IdentityError::unusable("the authority"))?.pem())
    }
}
