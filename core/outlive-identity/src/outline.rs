//! Reads the few fields of a certificate that a client needs. A certificate library would add nine
//! crates to every client.

use crate::IdentityError;
use crate::credentials::certificates;
use crate::validity::{Validity, moment};

/// DER tag of a certificate's version, which version 1 omits.
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// The common name of every authority that Outlive generates begins like this.
pub(crate) const GENERATED: &str = "Outlive development authority ";

/// A certificate with some of its fields. Nothing is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outline {
    pub(crate) der: Vec<u8>,
    pub(crate) serial: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    pub(crate) key: Vec<u8>,
    pub(crate) validity: Validity,
}

impl Outline {
    /// Reads all certificates of `pem`, at least one.
    pub(crate) fn all(pem: &str) -> Result<Vec<Self>, IdentityError> {
        let what = "the certificate";
        let read = |der: &[u8]| Self::of(der).ok_or_else(|| IdentityError::unusable(what)("it is not X.509"));
        certificates(what, pem)?.iter().map(|der| read(der)).collect()
    }

    /// Reads the first certificate of `pem`.
    pub(crate) fn first(pem: &str) -> Result<Self, IdentityError> {
        Ok(Self::all(pem)?.swap_remove(0))
    }

    pub(crate) fn of(der: &[u8]) -> Option<Self> {
        let (_, mut certificate) = take(&mut &*der)?;
        let (_, mut fields) = take(&mut certificate)?;
        if fields.first() == Some(&VERSION) {
            take(&mut fields)?;
        }
        let mut next = || take(&mut fields).map(|(_, content)| content);
        let (serial, _algorithm, issuer, mut times) = (next()?, next()?, next()?, next()?);
        let (subject, key) = (next()?, next()?);
        let mut time = || {
            let (tag, text) = take(&mut times)?;
            let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
            match tag {
                UTC_TIME if text < "50" => moment(&format!("20{text}")),
                UTC_TIME => moment(&format!("19{text}")),
                GENERALIZED_TIME => moment(text),
                _ => None,
            }
        };
        Some(Self {
            der: der.to_vec(),
            serial: serial.to_vec(),
            issuer: issuer.to_vec(),
            subject: subject.to_vec(),
            key: key.to_vec(),
            validity: Validity {
                from: time()?,
                until: time()?,
            },
        })
    }

    /// Whether its issuer has the name of an authority that Outlive generated.
    pub(crate) fn has_generated_issuer(&self) -> bool {
        let mut windows = self.issuer.windows(GENERATED.len());
        windows.any(|window| window == GENERATED.as_bytes())
    }

    /// Whether both stand for the same authority, whatever their dates.
    pub(crate) fn is_same_authority(&self, other: &Self) -> bool {
        (&self.subject, &self.key) == (&other.subject, &other.key)
    }
}

/// Takes one DER value from the front of `input`: its tag and its content.
fn take<'a>(input: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let ([tag, first], rest) = input.split_first_chunk()?;
    let (len, rest) = match usize::from(*first) {
        short @ ..=0x7f => (short, rest),
        long @ 0x81..=0x83 => {
            let (bytes, rest) = rest.split_at_checked(long - 0x80)?;
            (
                bytes.iter().fold(0, |len, byte| len << 8 | usize::from(*byte)),
                rest,
            )
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(len)?;
    *input = rest;
    Some((*tag, content))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Authority, Certificate};

    #[test]
    fn it_agrees_with_the_library_and_survives_any_damage() {
        let authority = Authority::generate().unwrap();
        let issued = authority.issue_client(&"a".parse().unwrap(), Duration::from_secs(1000));
        let pem = issued.unwrap().certificate_pem;
        let outline = Outline::first(&pem).unwrap();
        assert_eq!(
            outline.validity.until,
            Certificate::from_pem(&pem).unwrap().expires
        );
        assert_eq!(outline.validity.lifetime(), Duration::from_secs(1000));
        assert_eq!(
            outline.issuer,
            Outline::first(authority.certificate_pem()).unwrap().subject
        );
        assert!(outline.has_generated_issuer());
        for at in 0..outline.der.len() {
            assert_eq!(Outline::of(&outline.der[..at]), None);
            for byte in [0, b'9', 0x80, 0x83, 0xc3, 0xff] {
                let mut damaged = outline.der.clone();
                damaged[at] = byte;
                Outline::of(&damaged);
            }
        }
    }
}
