//! `outlive serve --recover`: makes a site of one host from any medium of a site that is lost.
//!
//! It works on the closed medium, and an ordinary start follows. [`Plan::make`] only reads.
//! [`Plan::apply`] changes no set of any region, and has three steps:
//!
//! 1. One snapshot replaces the catalog. It has a new [`Epoch`], this host as the only one, and
//!    each mirror as its region's only copy.
//! 2. The regions' views are erased, because they name the lost members.
//! 3. The trust folder's record gets the new epoch.
//!
//! Before step 1 the medium still belongs to the old site. After it and until step 3, medium and
//! record differ in their epochs: no host starts on them, and the same command repeats all steps.

pub mod access;
pub(super) mod former_hosts;
mod inventory;
mod rewrite;
mod stored_catalog;

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use outlive_identity::{Folder, Party};
use outlive_media::{Medium, Superblock};
use outlive_proto::v1::{Host, HostList};
use outlive_proto::{Epoch, KnownHosts};

pub use self::inventory::{Condition, Found};
pub(super) use self::stored_catalog::StoredCatalog;
use super::asking::ask_hosts;
use super::record::{Record, Stage};
use super::{HostConfig, addresses};
use crate::check::fsck;
use crate::daemon::unit_trust::UnitTrust;
use crate::daemon::{UnitConfig, trust};
use crate::node::{control, control_runtime};
use crate::{ServerError, SiteError};

/// What a recovery would do. It keeps servers off the medium.
pub struct Plan {
    /// Every region that the medium knows of, by name.
    pub regions: Vec<Found>,
    /// The addresses of the units that are given up.
    pub given_up: Vec<String>,
    /// Whether the site gets a new authority, because its trust folder is lost.
    pub has_new_authority: bool,
    /// This host in the recovered site.
    pub host: Host,
    record: Record,
    epoch: Epoch,
    superblock: Superblock,
    medium: Arc<Medium>,
}

/// Whether a recovery is due.
pub enum Due {
    /// It is.
    Now(Box<Plan>),
    /// The site was recovered in this epoch. A service repeats its command line, so only a request
    /// that names the epoch recovers it again.
    Done(Epoch),
}

impl Plan {
    /// Verifies the medium, and changes nothing on it. `asked` is the epoch of the site to recover.
    ///
    /// # Errors
    /// A [`ServerError`] if the medium or the host's addresses cannot be used, or other hosts run.
    pub fn make(config: &HostConfig, unit: &UnitConfig, asked: Epoch) -> Result<Due, ServerError> {
        let before = Record::load(&config.trust)?;
        let recorded = before.as_ref().map(Record::list).unwrap_or_default();
        if recorded.epoch() != asked && recorded.epoch() != Epoch::FIRST {
            return Ok(Due::Done(recorded.epoch()));
        }
        let path = unit
            .media
            .path()
            .ok_or_else(|| unrecoverable("it is in memory"))?;
        let (medium, problem) = fsck::open(path, false).map_err(ServerError::Medium)?;
        problem.map_or(Ok(()), |problem| Err(unrecoverable(problem)))?;
        let medium = Arc::new(medium);
        let superblock = Superblock::read(&medium).map_err(ServerError::Medium)?;
        let catalog = StoredCatalog::read(&medium, &superblock.geometry)?;
        let (stored, id) = (catalog.hosts().unwrap_or_default(), superblock.geometry.unit.0);
        // A folder that is not mounted must not turn a flag that was left behind into a recovery.
        if stored.epoch() > recorded.epoch() && stored.epoch() != asked && stored.hosts.len() > 1 {
            return Err(SiteError::RecoveredApart(stored.epoch()).into());
        }

        let has_new_authority = !config.trust.join("authority.pem").exists();
        let mut hosts = [&recorded.hosts[..], &stored.hosts].concat();
        // Under a new authority, the old hosts would not accept a call.
        hosts.retain(|host| !has_new_authority && !host.manager.is_empty());
        hosts.sort_by(|one, other| one.unit.cmp(&other.unit));
        hosts.dedup_by(|one, other| one.unit == other.unit);
        let former = HostList { revision: 0, hosts };
        if !has_new_authority {
            check_alone(config, &former)?;
        }
        let (mut record, mut host) = place(config, before, stored.host(&id))?;
        record.given_up = former.units();
        host.id = id.to_vec();
        let others = stored.hosts.iter().filter(|other| other.id != id);
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        Ok(Due::Now(Box::new(Self {
            regions: inventory::take(&medium, &catalog.state, id)?,
            given_up: others.map(|other| other.unit.clone()).collect(),
            has_new_authority,
            host,
            record,
            epoch: stored.epoch().max(recorded.epoch()).next(now_s),
            superblock,
            medium,
        })))
    }

    /// Recovers the site, and returns its epoch.
    ///
    /// # Errors
    /// A [`ServerError`] if the medium or the trust folder cannot be written.
    pub fn apply(mut self, config: &HostConfig, unit: &UnitConfig) -> Result<Epoch, ServerError> {
        Folder::create(&config.trust).map_err(ServerError::TrustFolder)?;
        drop(self.medium);
        let volume = unit.open_medium()?;
        let (geometry, seen) = (volume.geometry(), self.superblock);
        if (geometry.unit, volume.manager_generation()) != (seen.geometry.unit, seen.manager_generation) {
            return Err(unrecoverable("it was served or replaced since it was verified"));
        }
        let catalog = StoredCatalog::read(volume.medium(), &geometry)?;
        let revision = self.epoch.base_revision() + 1;
        let records = [
            rewrite::regions(&catalog.state, &self.regions),
            rewrite::identities(&catalog.state, self.has_new_authority),
            rewrite::directory(&catalog.state, geometry.unit.0, &self.host, revision),
        ];
        let state = catalog.commit(&volume, &records.concat())?;
        rewrite::erase_views(volume.medium(), &state).map_err(ServerError::Medium)?;

        let folder = trust::prepare(&config.trust, &[], &[])?;
        self.record.id.clone_from(&self.host.id);
        let hosts = vec![self.host];
        self.record.set_list(HostList { revision, hosts });
        self.record.save(&folder)?;
        Ok(self.epoch)
    }
}

/// Refuses while a listed host runs. It would end when it meets the recovered site.
fn check_alone(config: &HostConfig, list: &HostList) -> Result<(), ServerError> {
    if Folder::open(&config.trust, &[])?.authority()?.is_none() {
        return Err(SiteError::NoKey(config.trust.clone()).into());
    }
    // A folder from a backup may have a certificate that has expired.
    let folder = trust::prepare(&config.trust, &[Party::Manager], &[])?;
    let links = UnitTrust::host_links(&folder, KnownHosts::default());
    let runtime = control_runtime()?;
    let answers = runtime.block_on(ask_hosts(&links, list));
    // A name server may still hold one of its threads.
    runtime.shutdown_background();
    match answers.is_empty() {
        true => Ok(()),
        false => Err(SiteError::StillRunning(answers.into_iter().map(|it| it.address).collect()).into()),
    }
}

/// The record and the addresses of the recovered site's first host. `listed` is its entry in the
/// catalog.
fn place(
    config: &HostConfig,
    before: Option<Record>,
    listed: Option<&Host>,
) -> Result<(Record, Host), ServerError> {
    let mut given = config
        .given
        .clone()
        .or(before.map(|it| it.given).unwrap_or_default());
    let listed = listed
        .map(|host| host.manager.clone())
        .filter(|it| !it.is_empty());
    let name = given.name.take().or(listed);
    let name = name.ok_or_else(|| SiteError::Address("the medium does not name this host".to_owned()))?;
    let (ip, _) = addresses::resolve(&name)?;
    given.name = Some(name.clone());
    if config.given.name.is_none() && given.has_lost_its_address() {
        return Err(SiteError::Address(format!(
            "this machine does not have the host's old address {name}"
        ))
        .into());
    }
    let addresses = given.addresses(ip)?;
    control_runtime()?.block_on(async { control::bind(addresses.control).map(drop) })?;
    Ok((Record::new(Stage::Founding, given, ip), addresses.host))
}

fn unrecoverable(why: impl std::fmt::Display) -> ServerError {
    SiteError::Unrecoverable(why.to_string()).into()
}
