//! Renews certificates, and the authority's own one.
//!
//! A renewal changes the dates and keeps the key, so it replaces one file, and a holder that has
//! missed it loses nothing.

use std::time::SystemTime;

use rcgen::SubjectPublicKeyInfo;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{
    AUTHORITY_VALIDITY, Authority, Issued, Terms, Use, alternative_name, random_serial, self_signed,
};
use crate::certificate::Certificate;
use crate::outline::Outline;
use crate::validity::CLOCK_MARGIN;
use crate::{IdentityError, Validity, fixed_end};

impl Authority {
    /// Renews a certificate that this authority signed. A generated authority also renews those of
    /// the generated ones among `trusted_pem`: only these [spread](crate::follow_authorities).
    /// Returns `None` if it is not [due](Validity::is_due) and this authority signed it.
    ///
    /// A client's certificate keeps its serial number. Whatever revokes the number therefore
    /// revokes all renewals, and copies of one certificate renew without displacing each other.
    /// One with a [fixed end](fixed_end) is never due, and keeps its dates under a new authority.
    ///
    /// # Errors
    /// [`IdentityError::NotRenewable`], [`IdentityError::Unusable`].
    pub fn renew(&self, certificate_pem: &str, trusted_pem: &str) -> Result<Option<Issued>, IdentityError> {
        let what = "the certificate";
        let outline = Outline::first(certificate_pem)?;
        let (_, parsed) = X509Certificate::from_der(&outline.der).map_err(IdentityError::unusable(what))?;
        let has_signed = |authority: &Outline| {
            let signer = X509Certificate::from_der(&authority.der);
            signer.is_ok_and(|(_, signer)| parsed.verify_signature(Some(signer.public_key())).is_ok())
        };
        let own = Outline::first(&self.certificate_pem)?;
        let is_current = has_signed(&own);
        let is_predecessor =
            |it: &Outline| own.has_generated_issuer() && it.has_generated_issuer() && has_signed(it);
        let is_ours = is_current || Outline::all(trusted_pem)?.iter().any(is_predecessor);
        let usage = parsed.extended_key_usage().ok().flatten().filter(|_| is_ours);
        let usage = match usage.map(|usage| (usage.value.client_auth, usage.value.server_auth)) {
            Some((true, false)) => Use::Client,
            Some((false, true)) => Use::Server,
            _ => return Err(IdentityError::NotRenewable("this site did not issue it")),
        };
        let (before, now) = (outline.validity, SystemTime::now());
        if !before.is_renewable() {
            return Err(IdentityError::NotRenewable("it was issued for less than 10 s"));
        }
        let is_fixed = fixed_end::is_in_serial(&outline.serial);
        if is_current && (is_fixed || !before.is_due(now)) {
            return Ok(None);
        }
        if is_current && before.from <= now && self.expires <= before.until {
            return Err(IdentityError::NotRenewable("it ends with its authority"));
        }
        let certificate = Certificate::from_der(&outline.der).map_err(IdentityError::unusable(what))?;
        let hosts = certificate.hosts.iter().map(|host| alternative_name(host));
        let terms = Terms {
            usage,
            hosts: hosts.collect::<Result<_, _>>()?,
            serial: match usage {
                Use::Client => certificate.serial.0,
                // Browsers refuse a second certificate with the same number.
                Use::Server => random_serial()?,
            },
            validity: if is_fixed { before } else { before.renewed(now) },
        };
        let key =
            SubjectPublicKeyInfo::from_der(parsed.public_key().raw).map_err(IdentityError::unusable(what))?;
        self.sign_terms(&certificate.name, terms, &key).map(Some)
    }

    /// Gives a generated authority ten more years once half of its life is over, or if the clock
    /// was ahead when it was made. Returns whether it did. Name and key stay, so both certificates
    /// verify the same signatures, and each manager renews its copy by itself.
    pub(crate) fn extend(&mut self) -> Result<bool, IdentityError> {
        let what = "the authority's certificate";
        let (outline, now) = (Outline::first(&self.certificate_pem)?, SystemTime::now());
        let before = outline.validity;
        let is_due = now < before.from || before.until < now + AUTHORITY_VALIDITY / 2;
        if !is_due || !outline.has_generated_issuer() {
            return Ok(false);
        }
        let (_, parsed) = X509Certificate::from_der(&outline.der).map_err(IdentityError::unusable(what))?;
        let name = parsed
            .subject()
            .iter_common_name()
            .find_map(|name| name.as_str().ok());
        let validity = Validity {
            from: before.from.min(now - CLOCK_MARGIN),
            until: before.until.max(now + AUTHORITY_VALIDITY),
        };
        let renewed = self_signed(name.unwrap_or_default(), validity, &self.key)?;
        if !Outline::first(&renewed)?.is_same_authority(&outline) {
            // Another tool made it, under a similar name.
            return Ok(false);
        }
        (self.certificate_pem, self.expires) = (renewed, validity.until);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn neither_its_authority_nor_a_successor_moves_a_fixed_end() {
        let [old, new] = [(); 2].map(|()| Authority::generate().unwrap());
        let (now, day) = (SystemTime::now(), Duration::from_secs(86_400));
        let terms = Terms {
            usage: Use::Client,
            hosts: Vec::new(),
            serial: [fixed_end::MARK, &random_serial().unwrap()].concat(),
            validity: Validity {
                from: now - 9 * day,
                until: now + day,
            },
        };
        assert!(terms.validity.is_due(now));
        let key = rcgen::KeyPair::generate().unwrap();
        let guest = old.sign_terms(&"guest".parse().unwrap(), terms, &key).unwrap();
        let renewed_by = |signer: &Authority| {
            signer
                .renew(&guest.certificate_pem, old.certificate_pem())
                .unwrap()
        };
        assert_eq!(renewed_by(&old), None);
        let again = renewed_by(&new).unwrap();
        assert_eq!((again.expires, &again.serial), (guest.expires, &guest.serial));
    }
}
