//! Tokens, with which a host or a client joins a site.
//!
//! A token is a short-lived client certificate with its key, the authority's name and public key,
//! and the managers' addresses. Its holder therefore connects by mutual TLS like every client: no
//! listener answers strangers, and no impostor learns the secret. The text holds only the fields
//! that vary. Signer and holder encode the same certificate from them, which makes the text a
//! quarter as long.
//!
//! The manager records which tokens are open. This module knows nothing of that.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair};
use zeroize::Zeroizing;

use crate::authorities::pem_of;
use crate::der::{INTEGER, OBJECT_ID, SEQUENCE, algorithm, bits, der, key_pem, p256_key, signed, subject};
use crate::outline::Outline;
use crate::{Authority, ClientTls, Credentials, INVITATION, IdentityError, Name, Serial, Source, date};

/// Every token begins like this. The digit is the version of the format.
pub const TOKEN_PREFIX: &str = "olt1_";

const OCTET_STRING: u8 = 0x04;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];
const CLIENT_AUTH: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];
/// An Ed25519 key in PKCS#8 is this, followed by its seed.
const KEY_HEAD: [u8; 16] = [0x30, 46, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 34, 4, 32];

const SEED_BYTES: usize = 32;
/// An uncompressed point on P-256.
const POINT_BYTES: usize = 65;
/// The checksum only tells a damaged copy from a token that is refused.
const CHECKSUM_BYTES: usize = 4;
const FINGERPRINT_BYTES: usize = 16;
/// Most managers in a token.
const MANAGERS: usize = 16;
/// The last second of the year 9999, after which certificates have no dates.
const LATEST_S: u64 = 253_402_300_799;

/// What a token admits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invited {
    /// A host, with its unit and manager.
    Host,
    /// A client.
    Client {
        /// Its identity.
        name: Name,
        /// Whether that becomes an administrator.
        administrator: bool,
    },
}

impl Invited {
    /// The client's name and role; an empty name for a host.
    #[must_use]
    pub fn fields(&self) -> (&str, bool) {
        match self {
            Self::Host => ("", false),
            Self::Client { name, administrator } => (name.as_str(), *administrator),
        }
    }
}

/// A token. Its key is wiped when dropped, and only [`text`](Self::text) reveals it.
pub struct Token {
    /// What it admits. The manager compares that with its own record.
    pub invited: Invited,
    /// The control addresses of the site's managers.
    pub managers: Vec<String>,
    number: u8,
    seed: Zeroizing<[u8; SEED_BYTES]>,
    expires_s: u64,
    /// The content of the authority's subject, in DER.
    issuer: Vec<u8>,
    issuer_point: Vec<u8>,
    signature: Vec<u8>,
}

impl Token {
    /// Makes a token with a new key. `number` completes the name in its certificate.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`] unless the authority has a key on P-256, as generated ones do;
    /// [`IdentityError::Randomness`].
    pub fn issue(
        authority: &Authority,
        number: u8,
        invited: Invited,
        mut managers: Vec<String>,
        expires: SystemTime,
    ) -> Result<Self, IdentityError> {
        let own = Outline::first(authority.certificate_pem())?;
        let point = &own.key[own.key.len().saturating_sub(POINT_BYTES)..];
        let unusable = IdentityError::unusable("the authority");
        if der(SEQUENCE, &[&own.key]) != p256_key(point) {
            return Err(unusable("tokens need one with a key on the curve P-256"));
        }
        managers.truncate(MANAGERS);
        let mut seed = Zeroizing::new([0; SEED_BYTES]);
        let random = crate::tls::provider().secure_random;
        random.fill(&mut *seed).map_err(|_| IdentityError::Randomness)?;
        let mut token = Self {
            invited,
            managers,
            number,
            seed,
            expires_s: expires
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs()
                .min(LATEST_S),
            issuer_point: point.to_vec(),
            issuer: own.subject,
            signature: Vec::new(),
        };
        token.signature = authority.sign_der(&token.content())?;
        Ok(token)
    }

    /// The token as people copy it.
    #[must_use]
    pub fn text(&self) -> Zeroizing<String> {
        let (name, administrator) = self.invited.fields();
        let (flags, expires) = (
            [self.number, u8::from(administrator)],
            self.expires_s.to_le_bytes(),
        );
        let fixed = [&self.seed[..], &flags, &expires, &self.issuer_point];
        let counted = [&self.issuer[..], &self.signature, name.as_bytes()].into_iter();
        let counted = counted.chain(self.managers.iter().map(String::as_bytes));
        let counted: Vec<u8> = counted
            .flat_map(|field| [&u16::try_from(field.len()).unwrap_or(0).to_le_bytes(), field].concat())
            .collect();
        let body = Zeroizing::new([&fixed[..], &[&counted]].concat().concat());
        let all = Zeroizing::new([&body[..], &fingerprint(&body)[..CHECKSUM_BYTES]].concat());
        let encoded = Zeroizing::new(URL_SAFE_NO_PAD.encode(&*all));
        Zeroizing::new([TOKEN_PREFIX, &encoded].concat())
    }

    /// The name in its certificate.
    ///
    /// # Panics
    /// Never: the name is valid.
    #[must_use]
    pub fn name(&self) -> Name {
        let name = format!("{INVITATION}{}", self.number);
        name.parse().expect("a short name of valid characters")
    }

    /// The serial number of its certificate.
    #[must_use]
    pub fn serial(&self) -> Serial {
        let mut serial = fingerprint(&self.public_key());
        // A positive number without leading zeros.
        serial[0] = serial[0] & 0x7f | 0x40;
        Serial(serial)
    }

    /// When it expires.
    #[must_use]
    pub fn expires(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.expires_s)
    }

    /// Whether one of these authorities (PEM) has issued it.
    #[must_use]
    pub fn is_from(&self, trusted_pem: &str) -> bool {
        let trusted = Outline::all(trusted_pem).unwrap_or_default();
        trusted.iter().any(|it| it.key.ends_with(&self.issuer_point))
    }

    /// Connects as this token, and only to a server of its authority.
    #[must_use]
    pub fn client_tls(&self) -> ClientTls {
        // Only name and key of a trusted authority count, so its certificate needs no signature.
        let issuer = der(SEQUENCE, &[&self.issuer]);
        let authority = self.certificate(&issuer, &p256_key(&self.issuer_point));
        let Credentials {
            certificate_pem,
            key_pem,
        } = self.credentials();
        let public = |pem: String| Source::Inline(pem.into());
        let authority = pem_of(&signed(&authority, &self.signature));
        ClientTls::new(
            public(authority),
            public(certificate_pem),
            Source::Inline(key_pem),
        )
    }

    fn credentials(&self) -> Credentials {
        Credentials {
            certificate_pem: pem_of(&signed(&self.content(), &self.signature)),
            key_pem: key_pem(&Zeroizing::new([&KEY_HEAD[..], &self.seed[..]].concat())),
        }
    }

    /// What the authority signs.
    fn content(&self) -> Vec<u8> {
        let kind = der(SEQUENCE, &[&der(OBJECT_ID, &[ED25519])]);
        let key = der(SEQUENCE, &[&kind, &bits(&self.public_key())]);
        self.certificate(&subject(&self.name()), &key)
    }

    /// The content of a client's certificate. It is valid from 1970, so that only its end depends
    /// on clocks.
    fn certificate(&self, subject: &[u8], key: &[u8]) -> Vec<u8> {
        let until: String = date(self.expires())
            .chars()
            .filter(char::is_ascii_digit)
            .collect();
        let times = [
            der(UTC_TIME, &[b"700101000000Z"]),
            der(GENERALIZED_TIME, &[until.as_bytes(), b"Z"]),
        ];
        let usage = der(
            OCTET_STRING,
            &[&der(SEQUENCE, &[&der(OBJECT_ID, &[CLIENT_AUTH])])],
        );
        let usage = der(SEQUENCE, &[&der(OBJECT_ID, &[EXTENDED_KEY_USAGE]), &usage]);
        der(
            SEQUENCE,
            &[
                &der(VERSION, &[&der(INTEGER, &[&[2]])]),
                &der(INTEGER, &[&self.serial().0]),
                &algorithm(),
                &der(SEQUENCE, &[&self.issuer]),
                &der(SEQUENCE, &[&times.concat()]),
                subject,
                key,
                &der(EXTENSIONS, &[&der(SEQUENCE, &[&usage])]),
            ],
        )
    }

    fn public_key(&self) -> Vec<u8> {
        let pair = Ed25519KeyPair::from_seed_unchecked(&*self.seed).expect("a seed has this length");
        pair.public_key().as_ref().to_vec()
    }

    fn decode(all: &[u8]) -> Option<Self> {
        let (body, checksum) = all.split_last_chunk::<CHECKSUM_BYTES>()?;
        fingerprint(body).starts_with(checksum).then_some(())?;
        let (seed, rest) = body.split_first_chunk()?;
        let ([number, administrator], rest) = rest.split_first_chunk()?;
        let (expires, rest) = rest.split_first_chunk()?;
        let (point, mut rest) = rest.split_at_checked(POINT_BYTES)?;
        let mut fields = Vec::new();
        while let Some((len, behind)) = rest.split_first_chunk() {
            let (field, behind) = behind.split_at_checked(u16::from_le_bytes(*len).into())?;
            fields.push(field);
            rest = behind;
        }
        let ([issuer, signature, name], managers) = fields.split_first_chunk()?;
        let text = |field: &&[u8]| String::from_utf8(field.to_vec()).ok();
        let invited = match text(name)?.as_str() {
            "" => Invited::Host,
            name => Invited::Client {
                name: name.parse().ok()?,
                administrator: *administrator != 0,
            },
        };
        (1..=MANAGERS).contains(&managers.len()).then_some(Self {
            invited,
            managers: managers.iter().map(text).collect::<Option<_>>()?,
            number: *number,
            seed: Zeroizing::new(*seed),
            expires_s: u64::from_le_bytes(*expires).min(LATEST_S),
            issuer: issuer.to_vec(),
            issuer_point: point.to_vec(),
            signature: signature.to_vec(),
        })
    }
}

impl FromStr for Token {
    type Err = IdentityError;

    /// Ignores white space and a byte-order mark, which terminals and editors add.
    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let mut plain = Zeroizing::new(text.to_owned());
        plain.retain(|it| !it.is_whitespace() && it != '\u{feff}');
        let unusable = IdentityError::unusable("the token");
        let Some(encoded) = plain.strip_prefix(TOKEN_PREFIX) else {
            return Err(unusable(format!("it does not begin with {TOKEN_PREFIX}")));
        };
        let all = URL_SAFE_NO_PAD.decode(encoded).ok().map(Zeroizing::new);
        let token = all.and_then(|all| Self::decode(&all));
        token.ok_or_else(|| unusable("it is incomplete or damaged; copy all of it again".to_owned()))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("invited", &self.invited)
            .finish_non_exhaustive()
    }
}

/// A hash that is as short as a serial number.
#[must_use]
pub fn fingerprint(bytes: &[u8]) -> Vec<u8> {
    digest(&SHA256, bytes).as_ref()[..FINGERPRINT_BYTES].to_vec()
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio_stream::StreamExt;

    use super::*;
    use crate::{Caller, ConnectError, DEFAULT_VALIDITY, ListenOptions, Party, ServerTls, connector, listen};

    fn issued(authority: &Authority, expires: SystemTime) -> Token {
        let invited = Invited::Client {
            name: "alice".parse().unwrap(),
            administrator: true,
        };
        let token = Token::issue(authority, 7, invited, vec!["a.example:7780".to_owned()], expires);
        token.unwrap().text().parse().unwrap()
    }

    /// Connects to a server of `authority` that trusts `trusted`.
    async fn connect(
        token: &Token,
        authority: &Authority,
        trusted: &Authority,
    ) -> Result<Caller, ConnectError> {
        let shown = authority.issue_server(&Party::Server.name(), &["127.0.0.1".into()], DEFAULT_VALIDITY);
        let tls = ServerTls::new(trusted.certificate_pem(), &shown.unwrap()).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut incoming = listen(listener, tls, ListenOptions::default(), |_| {}).unwrap();
        let connector = connector(
            token.client_tls(),
            incoming.local_addr().to_string(),
            Duration::from_secs(60),
        );
        let server = tokio::spawn(async move {
            let mut connection = incoming.next().await.unwrap().unwrap();
            connection.write_all(b"hello").await.unwrap();
            connection.caller().clone()
        });
        connector.connect().await?;
        Ok(server.await.unwrap())
    }

    #[tokio::test]
    async fn a_token_reaches_only_its_own_site_until_it_expires() {
        let (site, other) = (Authority::generate().unwrap(), Authority::generate().unwrap());
        let token = issued(&site, SystemTime::now() + DEFAULT_VALIDITY);
        assert!(token.is_from(site.certificate_pem()) && !token.is_from(other.certificate_pem()));
        let caller = connect(&token, &site, &site).await.unwrap();
        assert_eq!((caller.name, caller.serial), (token.name(), token.serial()));
        let impostor = connect(&token, &other, &site).await;
        assert!(matches!(impostor, Err(ConnectError::Untrusted { .. })));

        let mut expired = issued(&site, SystemTime::now() - DEFAULT_VALIDITY);
        assert!(connect(&expired, &site, &site).await.is_err());
        expired.expires_s = token.expires_s;
        assert!(connect(&expired, &site, &site).await.is_err());
    }

    #[test]
    fn a_damaged_copy_is_recognised_and_a_wrapped_one_is_read() {
        let token = issued(&Authority::generate().unwrap(), SystemTime::now());
        assert_eq!(token.invited.fields(), ("alice", true));
        let text = token.text();
        assert!(text.len() < 400 && !format!("{token:?}").contains(TOKEN_PREFIX));
        let wrapped = format!("\u{feff}{}\r\n {}\n\n", &text[..80], &text[80..]);
        assert_eq!(wrapped.parse::<Token>().unwrap().text(), text);
        for at in 0..text.len() {
            assert!(text[..at].parse::<Token>().is_err());
            assert!([&text[..at], &text[at + 1..]].concat().parse::<Token>().is_err());
        }
    }
}
