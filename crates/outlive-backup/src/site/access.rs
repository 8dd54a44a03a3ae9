//! Restores a site's identities, and admits its clients.
//!
//! Both come from the newest description, whatever time the regions have: a restore must lift no
//! revocation, and clients have their newest certificates.

use std::time::Duration;

use outlive::admin::WHOLE_SITE;
use outlive_identity::{Credentials, Predecessors};
use outlive_proto::v1;

use super::Target;
use super::description::{Deputy, Description, Identity};
use crate::Result;

/// Certificates that three restores leave. Clients accept no longer chain than theirs.
const MOST_INHERITED: usize = 9;

/// Who may use a restored site.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Access {
    /// The identities in the backup, also the revoked ones.
    pub identities: usize,
    /// The context files that the lost site has issued are known to work.
    pub admits_old_clients: bool,
}

impl Target<'_> {
    /// Call it after [`all_regions`](Self::all_regions): a service that came sooner would create
    /// its region empty. The site then also expects the backups that the original expected.
    ///
    /// # Errors
    /// Those of the store and of the site.
    pub fn access(&self) -> Result<Access> {
        let (stored, site) = (
            Description::at(self.contents, None)?,
            self.session.describe_site(&[])?,
        );
        if site.max_backup_age_s == 0 {
            self.session
                .expect_backups(WHOLE_SITE, Duration::from_secs(stored.max_backup_age_s))?;
        }
        stored.identities.iter().try_for_each(|it| self.identity(it))?;
        if stored.has_own_authority {
            (self.warn)(
                "no backup holds your own authority or its revocation lists: context files work if this site was set up with the same authority (in Helm: authoritySecret); otherwise sign new certificates with the same names, which keep their rights",
            );
        }
        let (admits_old_clients, why) = match stored.deputy {
            Some(_) if site.signer.is_empty() => (false, "this site has no generated authority with its key"),
            Some(deputy) => self.link(deputy, &site.signer).map(|()| (true, ""))?,
            None if stored.has_own_authority => (false, ""),
            None => (false, "the backup is not encrypted, and so has no secret key"),
        };
        if !why.is_empty() {
            (self.warn)(&format!(
                "{why}: each client needs a new context file, from `outlive access invite NAME --renew`"
            ));
        }
        Ok(Access {
            identities: stored.identities.len(),
            admits_old_clients,
        })
    }

    fn identity(&self, stored: &Identity) -> Result<()> {
        let now = self.session.restore_identity(v1::Identity {
            name: stored.name.clone(),
            administrator: stored.administrator,
            revoked: stored.revoked,
            serials: stored.serials.clone(),
            issued_unix_ms: stored.issued_ms,
            expires_unix_ms: stored.expires_ms,
        })?;
        let has_all = now.serials.is_empty()
            || !stored.serials.is_empty() && stored.serials.iter().all(|it| now.serials.contains(it));
        if !has_all || (now.administrator, now.revoked) != (stored.administrator, stored.revoked) {
            (self.warn)(&format!(
                "identity {} keeps the role and the certificates that it has on this site, in place of the stored ones",
                stored.name
            ));
        }
        Ok(())
    }

    fn link(&self, deputy: Deputy, signer: &str) -> Result<()> {
        // The site has kept its trust folder, and lost only its media.
        if deputy.inherited.contains(signer) {
            return Ok(());
        }
        if deputy.inherited.matches("-----BEGIN").count() > MOST_INHERITED {
            (self.warn)(
                "context files that have not changed during the last three restores do not work here: replace them with `outlive access invite NAME --renew`",
            );
        }
        let credentials = Credentials {
            certificate_pem: deputy.certificate,
            key_pem: deputy.key.into(),
        };
        let predecessors = Predecessors::linked(&deputy.inherited, &credentials, signer)?;
        if self
            .session
            .restore_trust(predecessors.pem())?
            .has_separate_managers
        {
            (self.warn)(
                "copy predecessors.pem from the active manager's trust folder to those of the other managers",
            );
        }
        Ok(())
    }
}
