//! Requests a certificate without giving the private key to the authority.

use std::fmt;

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use zeroize::Zeroizing;

use crate::der::{INTEGER, SEQUENCE, der, key_pem, p256_key, signed, subject};
use crate::{Credentials, IdentityError, Name};

/// DER tag of a request's attributes.
const ATTRIBUTES: u8 = 0xa0;

/// A new private key and the request to sign a certificate for it (PKCS#10). The private key is not
/// part of the request.
///
/// The encoder is written by hand: a client needs no other part of a certificate library, and the
/// library would add nine crates.
pub struct SigningRequest {
    der: Vec<u8>,
    key_pem: Zeroizing<String>,
}

impl SigningRequest {
    /// Generates a key and a request for `name`.
    ///
    /// # Errors
    /// [`IdentityError::Randomness`], [`IdentityError::Request`].
    pub fn new(name: &Name) -> Result<Self, IdentityError> {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_ASN1_SIGNING;
        let pkcs8 =
            EcdsaKeyPair::generate_pkcs8(algorithm, &random).map_err(|_| IdentityError::Randomness)?;
        let key = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random)
            .map_err(|error| IdentityError::Request(error.to_string()))?;
        let asked = asked(name, key.public_key().as_ref());
        let signature = key.sign(&random, &asked).map_err(|_| IdentityError::Randomness)?;
        Ok(Self {
            der: signed(&asked, signature.as_ref()),
            key_pem: key_pem(pkcs8.as_ref()),
        })
    }

    /// The request in DER.
    #[must_use]
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Combines the issued certificate with the key.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`] if the certificate is not for this key.
    pub fn into_credentials(self, certificate_pem: String) -> Result<Credentials, IdentityError> {
        let credentials = Credentials {
            certificate_pem,
            key_pem: self.key_pem,
        };
        credentials.certified(&crate::tls::provider())?;
        Ok(credentials)
    }
}

impl fmt::Debug for SigningRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningRequest").finish_non_exhaustive()
    }
}

/// The part of the request that its signature covers: version 1, the subject, its public key (an
/// uncompressed point), no attributes.
fn asked(name: &Name, public_key: &[u8]) -> Vec<u8> {
    let (subject, key) = (subject(name), p256_key(public_key));
    der(
        SEQUENCE,
        &[&der(INTEGER, &[&[0]]), &subject, &key, &der(ATTRIBUTES, &[])],
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, Certificate, DEFAULT_VALIDITY};

    #[test]
    fn an_authority_signs_for_names_of_any_length() {
        let authority = Authority::generate().unwrap();
        for name in [
            "a".to_owned(),
            "shop/primary@host.example".to_owned(),
            "n".repeat(64),
        ] {
            let name: Name = name.parse().unwrap();
            let request = SigningRequest::new(&name).unwrap();
            let issued = authority
                .sign_request(request.der(), &name, DEFAULT_VALIDITY)
                .unwrap();
            let credentials = request.into_credentials(issued.certificate_pem).unwrap();
            assert_eq!(
                Certificate::from_pem(&credentials.certificate_pem).unwrap().name,
                name
            );
        }
    }
}
