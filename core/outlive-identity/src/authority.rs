//! Signs certificates.

mod deputy;
mod renewal;

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SerialNumber,
    SigningKey,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use x509_parser::prelude::{FromDer, X509Certificate};
use zeroize::Zeroizing;

use crate::certificate::Certificate;
use crate::outline::GENERATED;
use crate::validity::CLOCK_MARGIN;
use crate::{Credentials, IdentityError, Name, Serial, Validity, fixed_end};

/// Validity of an authority that is generated here: ten years, longer than that of any certificate
/// it signs.
const AUTHORITY_VALIDITY: Duration = Duration::from_secs(3650 * 24 * 3600);
/// The line that ends a certificate in PEM.
const END: &str = "-----END CERTIFICATE-----";
/// Longest signing request that is accepted. A key, a name and a signature need a tenth of it.
const MAX_REQUEST_BYTES: usize = 16 << 10;

/// An authority's certificate and private key.
pub struct Authority {
    certificate_pem: String,
    expires: SystemTime,
    key: Zeroizing<KeyPair>,
}

/// A newly signed certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issued {
    /// The certificate.
    pub certificate_pem: String,
    /// Its serial number.
    pub serial: Serial,
    /// When it expires.
    pub expires: SystemTime,
}

/// What a certificate may be used for: one of the two, never both.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    Client,
    Server,
}

/// What a certificate says besides its name and key.
struct Terms {
    usage: Use,
    hosts: Vec<SanType>,
    serial: Vec<u8>,
    validity: Validity,
}

impl Authority {
    /// Generates an authority with a new key.
    ///
    /// # Errors
    /// [`IdentityError::Randomness`].
    pub fn generate() -> Result<Self, IdentityError> {
        let key = new_key()?;
        // The tag distinguishes this authority from other generated ones, even where only names are
        // compared.
        let tag: String = random_serial()?[..4]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let now = SystemTime::now();
        let validity = Validity {
            from: now - CLOCK_MARGIN,
            until: now + AUTHORITY_VALIDITY,
        };
        Ok(Self {
            certificate_pem: self_signed(&format!("{GENERATED}{tag}"), validity, &key)?,
            expires: validity.until,
            key,
        })
    }

    /// Loads an authority from its certificate and key. If `certificate_pem` holds several
    /// certificates, the one that belongs to the key is used.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`].
    pub fn load(certificate_pem: &str, key_pem: &str) -> Result<Self, IdentityError> {
        let what = "the authority's key";
        let key = KeyPair::from_pem(key_pem).map_err(|_| {
            IdentityError::unusable(what)(
                "it is not a PKCS#8 private key (convert it with `openssl pkcs8 -topk8 -nocrypt`)",
            )
        })?;
        let key = Zeroizing::new(key);
        let (certificate_pem, expires) = certificate_of(&key, certificate_pem)?;
        Ok(Self {
            certificate_pem,
            expires,
            key,
        })
    }

    /// The authority's certificate.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The private key. Store it where only its owner can read it.
    #[must_use]
    pub fn key_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.key.serialize_pem())
    }

    /// Issues a certificate, with a new key, for a server that is reached at `hosts` (names or
    /// addresses).
    ///
    /// # Errors
    /// [`IdentityError::Unusable`] for a host that is neither a name nor an address.
    pub fn issue_server(
        &self,
        name: &Name,
        hosts: &[String],
        validity: Duration,
    ) -> Result<Credentials, IdentityError> {
        let names = hosts.iter().map(|host| alternative_name(host));
        let names = names.collect::<Result<Vec<_>, _>>()?;
        self.issue(name, Use::Server, names, validity)
    }

    /// Issues a client certificate with a new key. If the client generates its own key, see
    /// [`sign_request`](Self::sign_request).
    ///
    /// # Errors
    /// [`IdentityError::Unusable`], [`IdentityError::Randomness`].
    pub fn issue_client(&self, name: &Name, validity: Duration) -> Result<Credentials, IdentityError> {
        self.issue(name, Use::Client, Vec::new(), validity)
    }

    /// Signs a certificate for `name` and the public key of a signing request (PKCS#10, DER). The
    /// request's signature is checked, which proves that the requester has the private key.
    /// Everything else in the request is ignored.
    ///
    /// # Errors
    /// [`IdentityError::Request`]; [`IdentityError::Reserved`] for names of Outlive's own
    /// processes.
    pub fn sign_request(
        &self,
        request: &[u8],
        name: &Name,
        validity: Duration,
    ) -> Result<Issued, IdentityError> {
        self.sign_request_as(request, name, validity, random_serial()?)
    }

    /// Like [`sign_request`](Self::sign_request), for a certificate with a [fixed end](fixed_end).
    ///
    /// # Errors
    /// As for [`sign_request`](Self::sign_request).
    pub fn sign_request_with_end(
        &self,
        request: &[u8],
        name: &Name,
        validity: Duration,
    ) -> Result<Issued, IdentityError> {
        self.sign_request_as(
            request,
            name,
            validity,
            [fixed_end::MARK, &random_serial()?].concat(),
        )
    }

    fn sign_request_as(
        &self,
        request: &[u8],
        name: &Name,
        validity: Duration,
        serial: Vec<u8>,
    ) -> Result<Issued, IdentityError> {
        if name.is_system() {
            return Err(IdentityError::Reserved(name.to_string()));
        }
        self.sign(
            name,
            Use::Client,
            Vec::new(),
            validity,
            serial,
            &requested_key(request)?,
        )
    }

    /// Signs the content of a certificate that is already encoded.
    pub(crate) fn sign_der(&self, content: &[u8]) -> Result<Vec<u8>, IdentityError> {
        self.key
            .sign(content)
            .map_err(IdentityError::unusable("the authority's key"))
    }

    fn issue(
        &self,
        name: &Name,
        usage: Use,
        hosts: Vec<SanType>,
        validity: Duration,
    ) -> Result<Credentials, IdentityError> {
        let key = new_key()?;
        let issued = self.sign(name, usage, hosts, validity, random_serial()?, &*key)?;
        Ok(Credentials {
            certificate_pem: issued.certificate_pem,
            key_pem: Zeroizing::new(key.serialize_pem()),
        })
    }

    fn sign(
        &self,
        name: &Name,
        usage: Use,
        hosts: Vec<SanType>,
        validity: Duration,
        serial: Vec<u8>,
        key: &impl PublicKeyData,
    ) -> Result<Issued, IdentityError> {
        let now = SystemTime::now();
        let terms = Terms {
            usage,
            hosts,
            serial,
            validity: Validity {
                from: now - CLOCK_MARGIN,
                until: now.checked_add(validity).unwrap_or(self.expires),
            },
        };
        self.sign_terms(name, terms, key)
    }

    fn sign_terms(
        &self,
        name: &Name,
        terms: Terms,
        key: &impl PublicKeyData,
    ) -> Result<Issued, IdentityError> {
        let what = format!("a certificate for {name}");
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name.as_str());
        params.subject_alt_names = terms.hosts;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![match terms.usage {
            Use::Client => ExtendedKeyUsagePurpose::ClientAuth,
            Use::Server => ExtendedKeyUsagePurpose::ServerAuth,
        }];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(SerialNumber::from(terms.serial));
        // A certificate must not outlive the authority that signs it.
        let until = terms.validity.until.min(self.expires);
        set_validity(
            &mut params,
            Validity {
                until,
                ..terms.validity
            },
        );
        let issuer = Issuer::from_ca_cert_pem(&self.certificate_pem, &*self.key)
            .map_err(IdentityError::unusable("the authority"))?;
        let signed = params
            .signed_by(key, &issuer)
            .map_err(IdentityError::unusable(&what))?;
        let certificate = Certificate::from_der(signed.der()).map_err(IdentityError::unusable(&what))?;
        Ok(Issued {
            certificate_pem: signed.pem(),
            serial: certificate.serial,
            expires: certificate.expires,
        })
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

/// The public key of a signing request whose signature is valid.
fn requested_key(request: &[u8]) -> Result<rcgen::PublicKey, IdentityError> {
    if request.len() > MAX_REQUEST_BYTES {
        let problem = format!("{} bytes are more than {MAX_REQUEST_BYTES}", request.len());
        return Err(IdentityError::Request(problem));
    }
    CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(request))
        .map(|request| request.public_key)
        .map_err(|error| IdentityError::Request(error.to_string()))
}

/// The certificate of an authority, in PEM.
fn self_signed(name: &str, validity: Validity, key: &KeyPair) -> Result<String, IdentityError> {
    let certificate = authority_params(name, validity)?.self_signed(key);
    Ok(certificate
        .map_err(IdentityError::unusable("the new authority"))?
        .pem())
}

fn authority_params(name: &str, validity: Validity) -> Result<CertificateParams, IdentityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.serial_number = Some(SerialNumber::from(random_serial()?));
    set_validity(&mut params, validity);
    Ok(params)
}

/// Finds the certificate of this key among several, and its expiry time.
fn certificate_of(key: &KeyPair, pem: &str) -> Result<(String, SystemTime), IdentityError> {
    let what = "the authority's certificate";
    for block in pem.split_inclusive(END) {
        let Ok(der) = CertificateDer::from_pem_slice(block.as_bytes()) else {
            continue;
        };
        let (_, parsed) = X509Certificate::from_der(&der).map_err(IdentityError::unusable(what))?;
        if parsed.public_key().subject_public_key.data != key.public_key_raw() {
            continue;
        }
        if !parsed.is_ca() {
            return Err(IdentityError::unusable(what)(
                "it is not an authority's (CA is not set)",
            ));
        }
        let seconds = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0);
        let expires = UNIX_EPOCH + Duration::from_secs(seconds);
        return Ok((format!("{}\n", block.trim()), expires));
    }
    Err(IdentityError::unusable(what)(
        "none of them belongs to the authority's key",
    ))
}

fn alternative_name(host: &str) -> Result<SanType, IdentityError> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let name = host
        .try_into()
        .map_err(IdentityError::unusable(&format!("host {host:?}")))?;
    Ok(SanType::DnsName(name))
}

/// 16 random bytes that form a positive number without leading zeros.
fn random_serial() -> Result<Vec<u8>, IdentityError> {
    let mut bytes = [0; 16];
    crate::tls::provider()
        .secure_random
        .fill(&mut bytes)
        .map_err(|_| IdentityError::Randomness)?;
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(bytes.to_vec())
}

fn set_validity(params: &mut CertificateParams, validity: Validity) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let since_epoch = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = epoch + since_epoch(validity.from);
    params.not_after = epoch + since_epoch(validity.until);
}

/// A key on P-256, which tokens need of their authority.
fn new_key() -> Result<Zeroizing<KeyPair>, IdentityError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    key.map(Zeroizing::new).map_err(|_| IdentityError::Randomness)
}
