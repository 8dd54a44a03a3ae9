//! `outlive manager`: the manager of units in other processes, alone or as one of several.

use std::cell::Cell;
use std::collections::HashMap;

use outlive::Context;
use outlive_identity::{Folder, Party};
use outlive_manager::ElectionBackoff;
use outlive_proto::KnownHosts;
use outlive_proto::v1::{HostList, ManagerGroup};

use super::control::{ControlFiles, supervise};
use super::fitness::Fitness;
use super::signals::Signals;
pub use super::site_config::SiteConfig;
use super::standby::Peer;
use super::unit_trust::UnitTrust;
use super::watchdog::Watchdog;
use super::{Contacts, ContextFile, ControlConfig, hosts, probes, process, service};
use crate::ServerError;
use crate::election::roles::alternate;
use crate::election::{Candidates, Ended, Roles};
use crate::node::ActiveManager;
use crate::node::introduction::introduce;

/// The role that a manager has just taken.
#[derive(Debug)]
pub enum Role<'a> {
    /// It waits until the units have no manager.
    Standby,
    /// It serves clients.
    Active {
        /// The control address for clients.
        control: &'a str,
        /// The admin addresses of its units.
        units: &'a [String],
    },
}

/// Runs the manager, and calls `report` at each change of its role. The units continue when it
/// ends.
///
/// # Errors
/// A [`ServerError`], or the error of `report`.
pub fn run<E: From<ServerError>>(
    site: &SiteConfig,
    control: &ControlConfig,
    report: impl Fn(Role<'_>, &Contacts<'_>) -> Result<(), E>,
) -> Result<(), E> {
    process::prepare();
    let daemon = Daemon::prepare(site, control, report)?;
    probes::set_status("waiting for its units");
    alternate(&daemon, &KnownHosts::default(), |_| true)
}

/// What stays the same in both roles.
struct Daemon<'a, R> {
    site: &'a SiteConfig,
    control: &'a ControlConfig,
    files: ControlFiles<'a>,
    trust: UnitTrust,
    /// `None` for a single manager.
    group: Option<ManagerGroup>,
    backoff: Cell<ElectionBackoff>,
    report: R,
}

impl<E, R> Roles<E> for Daemon<'_, R>
where
    E: From<ServerError>,
    R: Fn(Role<'_>, &Contacts<'_>) -> Result<(), E>,
{
    /// With the admin addresses of its units.
    type Active = (ActiveManager, Vec<String>);

    fn stand_by(
        &self,
        _: &HostList,
        interrupted: impl Future<Output = ()>,
    ) -> Result<Option<HashMap<String, u64>>, E> {
        let Some(peer) = self.peer() else {
            return Ok(Some(HashMap::new()));
        };
        let announce = |metrics| -> Result<(), E> {
            // Clients on this host find the active manager, wherever it is.
            let context = match self.site.managers.as_slice() {
                [] => None,
                [first, others @ ..] => self.files.write_context(first, others)?,
            };
            (self.report)(Role::Standby, &self.files.contacts(context, metrics))?;
            service::ready(&match self.site.units.as_slice() {
                [] => "standing by for the units that etcd lists".to_owned(),
                units => format!("standing by for the units {}", units.join(", ")),
            });
            Ok(())
        };
        let vacant = peer.stand_by(&Fitness::default(), interrupted, announce)?;
        if vacant.is_none() {
            service::stopping();
        }
        Ok(vacant)
    }

    fn take_over(&self, _: &HostList, vacant: HashMap<String, u64>) -> Result<Self::Active, ServerError> {
        let mut candidates = Candidates::new(self.site.units.clone());
        candidates.is_elected_by_etcd = self.site.etcd.is_some();
        candidates.vacant = (!self.site.is_alone()).then_some(vacant);
        let mut options = self.files.options()?;
        options.group.clone_from(&self.group);
        options.founders = self.site.units.len();
        let active = ActiveManager::start(options, None, async |options| {
            let log = self.trust.prepare_all(&candidates.addresses);
            let attach_to = async |address: &str, succeeds| {
                let etcd = self.site.etcd.clone();
                self.trust.attach_to(address, succeeds, etcd, options).await
            };
            candidates.attach(log, attach_to).await
        })?;
        Ok((active, candidates.known()))
    }

    fn serve(&self, (mut active, units): Self::Active) -> Result<Ended, E> {
        let units = units.as_slice();
        let mut signals = Signals::catch_in(&active.runtime)?;
        let control = &self.control.advertised(active.address());
        let context = match self.site.managers.as_slice() {
            [] => self.files.write_context(control, &[])?,
            [first, others @ ..] => self.files.write_context(first, others)?,
        };
        let contacts = self.files.contacts(context, active.options.metrics);
        (self.report)(Role::Active { control, units }, &contacts)?;
        let primary = probes::primary_unless(|| None);
        service::ready(&format!(
            "serving control {control} of the unit at {}",
            units.join(", ")
        ));
        let ended = self.await_end(&mut active, units, &mut signals);
        drop(primary);
        if !matches!(ended, Ok(Ended::Replaced)) {
            service::stopping();
        }
        active.stop(|| ());
        Ok(ended?)
    }
}

impl<'a, R> Daemon<'a, R> {
    fn prepare(site: &'a SiteConfig, control: &'a ControlConfig, report: R) -> Result<Self, ServerError> {
        check_context(site, &control.context)?;
        let files = ControlFiles::prepare(&site.trust, control, &site.managers, &[Party::Manager])?;
        certify_single_unit(&files.trust, &site.units)?;
        Ok(Self {
            site,
            control,
            trust: UnitTrust::new(&files.trust, site.unit_name.clone()),
            group: (!site.is_alone()).then(|| introduce(control.address, &site.managers)),
            files,
            backoff: Cell::default(),
            report,
        })
    }

    /// `None` for a single manager.
    fn peer(&self) -> Option<Peer<'_>> {
        Some(Peer {
            site: self.site,
            config: self.control,
            files: &self.files,
            trust: &self.trust,
            process: self.group.as_ref()?.active.clone().unwrap_or_default(),
            backoff: &self.backoff,
        })
    }

    fn await_end(
        &self,
        active: &mut ActiveManager,
        units: &[String],
        signals: &mut Signals,
    ) -> Result<Ended, ServerError> {
        let (manager, address) = (active.manager.clone(), active.address());
        let has_standby = !self.site.is_alone();
        let watchdog = has_standby.then(|| Watchdog::start(active.options.audit.clone()));
        let _watchdog = watchdog
            .transpose()
            .map_err(ServerError::system("start threads"))?;
        let tls = active.options.tls.clone();
        let replaced = async {
            match self.peer() {
                Some(peer) => peer.replaced(&manager, units, &tls, address).await,
                None => std::future::pending().await,
            }
        };
        let (runtime, supervised) = supervise(active);
        runtime.block_on(async {
            tokio::select! {
                ended = supervised.await_end(signals, || self.files.maintain()) => ended.map(|()| Ended::Asked),
                () = replaced => Ok(Ended::Replaced),
            }
        })
    }
}

/// Checks that this manager may write the context file, if it is going to write one.
fn check_context(site: &SiteConfig, file: &ContextFile) -> Result<(), ServerError> {
    let folder = Folder::open(&site.trust, &[]).ok();
    let gets_no_key =
        |folder: &Folder| !folder.has_key(Party::Administrator) && matches!(folder.authority(), Ok(None));
    if folder.as_ref().is_some_and(gets_no_key) {
        return Ok(());
    }
    file.check_writable()?;
    // This manager replaces an earlier manager of the same unit. It may therefore replace that
    // manager's context file, so that the clients follow. The administrator's key may be new.
    let administrator = folder.and_then(|folder| folder.credentials(Party::Administrator).ok());
    let ours = administrator.map(|credentials| Context::new("", "", credentials));
    file.check_vacant(|found| {
        ours.as_ref().is_some_and(|ours| found.shares_key(ours))
            || site.managers.iter().any(|manager| manager == found.control())
    })
}

/// Creates the certificate of a single unit here if this folder's own authority signs certificates.
/// The certificate must then be copied to the unit's host. Each of several units gets a
/// [folder of its own](super::unit_folders).
fn certify_single_unit(folder: &Folder, units: &[String]) -> Result<(), ServerError> {
    if let [unit] = units
        && folder.authority()?.is_some()
        && !folder.has_key(Party::Unit)
    {
        Folder::prepare(folder.path(), &[Party::Unit], &hosts::of([], [unit.as_str()]))?;
    }
    Ok(())
}
