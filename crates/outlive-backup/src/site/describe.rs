//! Reads a site's description from its manager.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;

use outlive::admin::{AccessRight, IdentityView};
use outlive::status::{RegionId, RegionView};
use outlive::writing::RegionKind;
use outlive::{BackupOptions, Session};
use outlive_identity::{Party, SigningRequest};
use outlive_proto::v1;

use super::description::{Deputy, Description, Identity, Layout, Settings};
use crate::{Result, Store, lock};

/// Describes a site again and again, with equal bytes while it does not change.
pub struct Describer<'a> {
    session: &'a Session,
    identity: String,
    keeps_secrets: bool,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// By the region's id and size.
    layouts: HashMap<(RegionId, u64), Layout>,
    /// With the authority that has signed it.
    deputy: Option<(String, Deputy)>,
}

impl<'a> Describer<'a> {
    /// For a backup in `store`.
    ///
    /// # Errors
    /// Unless the session is an administrator's, and the site's upgrade is finished.
    pub fn new(session: &'a Session, store: &Store) -> Result<Self> {
        session.describe_site(&[])?;
        Ok(Self {
            session,
            identity: session.who_am_i()?.name,
            keeps_secrets: store.is_encrypted(),
            known: Mutex::default(),
        })
    }

    /// Describes the site that has these regions, and makes this identity a reader of each.
    ///
    /// # Errors
    /// Those of the site.
    pub fn site(&self, regions: &[RegionView]) -> Result<Vec<u8>> {
        let (site, mut known) = (self.session.describe_site(&[])?, lock(&self.known));
        let mut description = Description {
            identities: self.session.identities()?.into_iter().map(identity).collect(),
            deputy: self.deputy(&site, &mut known.deputy)?,
            has_own_authority: site.has_own_authority,
            max_backup_age_s: site.max_backup_age_s,
            ..Description::default()
        };
        let present: HashSet<_> = regions.iter().map(|it| (it.id, it.size)).collect();
        known.layouts.retain(|key, _| present.contains(key));
        for region in regions {
            let (key, mut settings) = ((region.id, region.size), Settings::of(region));
            // One region must not stop the others. Its own backup fails too, and reports the cause.
            let layout = self.become_reader(&region.name, &mut settings).and_then(|()| {
                match known.layouts.get(&key) {
                    Some(layout) => Ok(*layout),
                    None => self.layout(region),
                }
            });
            if let Ok(layout) = layout {
                settings.layout = layout;
                known.layouts.insert(key, layout);
            }
            description.regions.insert(region.name.clone(), settings);
        }
        Ok(description.encode())
    }

    fn become_reader(&self, name: &str, region: &mut Settings) -> outlive::Result<()> {
        if !(region.is_raw
            || region.owners.contains(&self.identity)
            || region.readers.contains(&self.identity))
        {
            region.readers = self
                .session
                .grant(name, &self.identity, AccessRight::Reader)?
                .may_read;
        }
        Ok(())
    }

    fn layout(&self, region: &RegionView) -> outlive::Result<Layout> {
        if region.kind == RegionKind::Raw {
            return Ok(Layout::default());
        }
        let once = BackupOptions {
            retry_for: Some(Duration::ZERO),
            ..BackupOptions::default()
        };
        let mut reader = self.session.backup_with(&region.name, &once)?;
        Ok(Layout {
            max_snapshot: reader.max_snapshot()?,
            raw_bytes: reader.raw_part_bytes()?,
            keep_for_s: reader.keep_for()?.as_secs(),
        })
    }

    /// Its key is made here, and leaves this process only encrypted.
    fn deputy(
        &self,
        site: &v1::SiteDescription,
        known: &mut Option<(String, Deputy)>,
    ) -> Result<Option<Deputy>> {
        if !self.keeps_secrets || site.signer.is_empty() {
            return Ok(None);
        }
        let inherited = format!("{}{}", site.predecessors, site.authorities);
        if known
            .as_ref()
            .is_none_or(|(signer, it)| *signer != site.signer || it.inherited != inherited)
        {
            let request = SigningRequest::new(&Party::Server.name())?;
            let signed = self.session.describe_site(request.der())?;
            let credentials = request.into_credentials(signed.deputy)?;
            let (certificate, key) = (credentials.certificate_pem, credentials.key_pem.to_string());
            *known = Some((
                signed.signer,
                Deputy {
                    inherited,
                    certificate,
                    key,
                },
            ));
        }
        Ok(known.as_ref().map(|(_, deputy)| deputy.clone()))
    }
}

fn identity(view: IdentityView) -> Identity {
    Identity {
        name: view.name,
        administrator: view.administrator,
        revoked: view.revoked,
        serials: view.serials,
        issued_ms: view.issued_unix_ms,
        expires_ms: view.expires_unix_ms.unwrap_or(0),
    }
}
