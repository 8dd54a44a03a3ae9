//! Lets the clients of a lost site use the site that was restored from its backup.
//!
//! The restored site keeps its own authority, so its hosts and the old ones refuse each other. The
//! two authorities are linked by cross-certification:
//!
//! 1. The old authority certifies a *deputy*, whose key is in the backup. A deputy can vouch only
//!    for servers, so that key gives no access to the old site.
//! 2. The restore has the deputy certify the new authority.
//! 3. The new control listeners show both certificates, and admit the old authority's clients.

use crate::authorities::{mark, pem};
use crate::outline::Outline;
use crate::{Authority, Credentials, IdentityError};

/// The file in a trust folder. Its last certificate is for the authority of that folder's site.
pub(crate) const PREDECESSORS: &str = "predecessors.pem";

/// The authorities of the sites from which this one was restored, and the links to its own.
#[derive(Clone, Debug, Default)]
pub struct Predecessors(Vec<Outline>);

impl Predecessors {
    /// Those of the site with the authority `successor_pem`. `inherited_pem` has the lost site's
    /// authorities and its own predecessors.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`].
    pub fn linked(
        inherited_pem: &str,
        deputy: &Credentials,
        successor_pem: &str,
    ) -> Result<Self, IdentityError> {
        let link = Authority::load(&deputy.certificate_pem, &deputy.key_pem)?.vouch_for(successor_pem)?;
        Outline::all(&format!("{inherited_pem}\n{}\n{link}", deputy.certificate_pem)).map(Self)
    }

    /// Those in `text`. There are none once the authority that they lead to is no longer trusted.
    pub(crate) fn in_effect(text: &str, trusted_pem: &str) -> Result<Self, IdentityError> {
        let (all, trusted) = (Outline::all(text)?, Outline::all(trusted_pem)?);
        let is_trusted = |last: &Outline| trusted.iter().any(|it| it.is_same_authority(last));
        Ok(if all.last().is_some_and(is_trusted) {
            Self(all)
        } else {
            Self::default()
        })
    }

    /// All certificates, in PEM. Empty if the site has no predecessor.
    #[must_use]
    pub fn pem(&self) -> String {
        self.0.iter().map(pem).collect()
    }

    /// The authorities alone, in PEM.
    #[must_use]
    pub fn authorities_pem(&self) -> String {
        self.authorities().map(pem).collect()
    }

    /// A short text that names the authorities, for
    /// [`with_predecessors`](crate::with_predecessors).
    #[must_use]
    pub fn marks(&self) -> String {
        self.authorities().map(mark).collect::<Vec<_>>().join(",")
    }

    /// The intermediate certificates that a listener shows after its own.
    pub(crate) fn links_pem(&self) -> String {
        self.0
            .iter()
            .rev()
            .filter(|it| it.issuer != it.subject)
            .map(pem)
            .collect()
    }

    fn authorities(&self) -> impl Iterator<Item = &Outline> {
        self.0.iter().filter(|it| it.issuer == it.subject)
    }
}

#[cfg(test)]
mod tests {
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::UnixTime;
    use tempfile::TempDir;

    use super::*;
    use crate::credentials::certificates;
    use crate::tls::{provider, roots};
    use crate::{DEFAULT_VALIDITY, Folder, Party, SigningRequest};

    fn site(all: &TempDir, name: &str) -> Folder {
        Folder::prepare(&all.path().join(name), &Party::ALL, &["host".to_owned()]).unwrap()
    }

    fn deputy_of(site: &Folder) -> Credentials {
        let request = SigningRequest::new(&"backup".parse().unwrap()).unwrap();
        let certificate = site
            .authority()
            .unwrap()
            .unwrap()
            .sign_deputy(request.der())
            .unwrap();
        request.into_credentials(certificate).unwrap()
    }

    fn predecessors(site: &Folder) -> Predecessors {
        site.server_tls(Party::Server).unwrap().predecessors()
    }

    fn restore(lost: &Folder, new: &Folder) {
        let inherited = predecessors(lost).pem() + lost.roots_pem().unwrap().as_str();
        let linked = Predecessors::linked(&inherited, &deputy_of(lost), &new.roots_pem().unwrap());
        new.server_tls(Party::Server)
            .unwrap()
            .set_predecessors(&linked.unwrap().pem())
            .unwrap();
    }

    /// The certificate of a site's party, with all links that could help it.
    fn chain(site: &Folder, party: Party) -> String {
        site.credentials(party).unwrap().certificate_pem + predecessors(site).links_pem().as_str()
    }

    fn admits(site: &Folder, listener: Party, chain: &str) -> bool {
        let chain: Vec<_> = Outline::all(chain)
            .unwrap()
            .into_iter()
            .map(|it| it.der)
            .collect();
        site.server_tls(listener).unwrap().still_trusts(&chain)
    }

    #[test]
    fn clients_outlast_two_sites_but_not_a_new_authority() {
        let all = tempfile::tempdir().unwrap();
        let [first, second, third] = ["1", "2", "3"].map(|name| site(&all, name));
        restore(&first, &second);
        restore(&second, &third);
        let shown = certificates("it", &chain(&third, Party::Server)).unwrap();
        for home in [&first, &second, &third] {
            let known = roots("it", &home.roots_pem().unwrap()).unwrap();
            let client = WebPkiServerVerifier::builder_with_provider(known, provider())
                .build()
                .unwrap();
            client
                .verify_server_cert(
                    &shown[0],
                    &shown[1..],
                    &"host".try_into().unwrap(),
                    &[],
                    UnixTime::now(),
                )
                .unwrap();
            assert!(admits(&third, Party::Server, &chain(home, Party::Administrator)));
        }
        let next = Authority::generate().unwrap();
        third.adopt(next.certificate_pem(), &next.key_pem()).unwrap();
        assert!(!admits(
            &third,
            Party::Server,
            &chain(&first, Party::Administrator)
        ));
    }

    #[test]
    fn neither_a_backup_nor_a_restored_site_has_access_to_the_original() {
        let all = tempfile::tempdir().unwrap();
        let [original, drill] = ["1", "2"].map(|name| site(&all, name));
        restore(&original, &drill);
        let deputy = deputy_of(&original);
        let signer = Authority::load(&deputy.certificate_pem, &deputy.key_pem).unwrap();
        let signed = signer
            .issue_client(&Party::Administrator.name(), DEFAULT_VALIDITY)
            .unwrap();
        let signed = signed.certificate_pem + deputy.certificate_pem.as_str();
        for client in [
            signed,
            deputy.certificate_pem,
            chain(&drill, Party::Administrator),
        ] {
            assert!(!admits(&original, Party::Server, &client));
        }
        assert!(!admits(&original, Party::Unit, &chain(&drill, Party::Manager)));
        assert!(!admits(&drill, Party::Unit, &chain(&original, Party::Manager)));
    }
}
