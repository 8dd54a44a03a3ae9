//! Requests a certificate without giving the private key to the authority.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use zeroize::Zeroizing;

use crate::{Credentials, IdentityError, Name};

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OBJECT_ID: u8 = 0x06;
const UTF8: u8 = 0x0c;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// DER tag of a request's attributes.
const ATTRIBUTES: u8 = 0xa0;

const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const EC_PUBLIC_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
const ECDSA_WITH_SHA256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];

/// Characters per line in a PEM text.
const PEM_LINE: usize = 64;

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
        let with = der(SEQUENCE, &[&der(OBJECT_ID, &[ECDSA_WITH_SHA256])]);
        Ok(Self {
            der: der(SEQUENCE, &[&asked, &with, &bits(signature.as_ref())]),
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
    let common_name = [
        der(OBJECT_ID, &[COMMON_NAME]),
        der(UTF8, &[name.as_str().as_bytes()]),
    ]
    .concat();
    let subject = der(SEQUENCE, &[&der(SET, &[&der(SEQUENCE, &[&common_name])])]);
    let kind = [der(OBJECT_ID, &[EC_PUBLIC_KEY]), der(OBJECT_ID, &[P256])].concat();
    let key = der(SEQUENCE, &[&der(SEQUENCE, &[&kind]), &bits(public_key)]);
    der(
        SEQUENCE,
        &[&der(INTEGER, &[&[0]]), &subject, &key, &der(ATTRIBUTES, &[])],
    )
}

/// Encodes one DER value.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let len = content.len().to_be_bytes();
    let len = &len[len.iter().take_while(|byte| **byte == 0).count()..];
    let mut value = vec![tag];
    // Long form: from 128 bytes on, the number of length bytes precedes the length.
    if content.len() >= 0x80 {
        value.push(0x80 | u8::try_from(len.len()).expect("an usize has 8 bytes"));
    }
    value.extend(if len.is_empty() { &[0] } else { len });
    value.extend(content);
    value
}

/// Encodes whole bytes as a bit string, with no unused bits in the last byte.
fn bits(bytes: &[u8]) -> Vec<u8> {
    der(BIT_STRING, &[&[0], bytes])
}

fn key_pem(pkcs8: &[u8]) -> Zeroizing<String> {
    let text = Zeroizing::new(STANDARD.encode(pkcs8));
    // Allocate the whole buffer up front: growing it would leave copies of the key that are not
    // wiped.
    let mut pem = Zeroizing::new(String::with_capacity(2 * text.len() + PEM_LINE));
    pem.push_str("-----BEGIN PRIVATE KEY-----\n");
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let (line, behind) = rest.split_at(rest.len().min(PEM_LINE));
        pem.push_str(line);
        pem.push('\n');
        rest = behind;
    }
    pem.push_str("-----END PRIVATE KEY-----\n");
    pem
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

    #[test]
    fn long_values_have_long_lengths() {
        assert_eq!(der(UTF8, &[]), [UTF8, 0]);
        assert_eq!(der(UTF8, &[&[7; 127]])[..3], [UTF8, 127, 7]);
        assert_eq!(der(UTF8, &[&[7; 128]])[..4], [UTF8, 0x81, 128, 7]);
        assert_eq!(der(UTF8, &[&[7; 300]])[..5], [UTF8, 0x82, 1, 44, 7]);
    }
}
