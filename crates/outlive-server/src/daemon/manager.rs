//! `outlive manager`: the manager of units in other processes, alone or as one of several.

use std::net::SocketAddr;
use std::path::PathBuf;

use outlive::Context;
use outlive_identity::{Folder, Name, Party};
use outlive_manager::EtcdOptions;
use outlive_proto::v1::ManagerGroup;
use outlive_proto::with_causes;

use super::control::{ControlFiles, supervise};
use super::fitness::Fitness;
use super::signals::Signals;
use super::standby::Peer;
use super::unit_trust::UnitTrust;
use super::watchdog::Watchdog;
use super::{Contacts, ContextFile, ControlConfig, hosts, probes, process, service};
use crate::ServerError;
use crate::election::{Candidates, Ended};
use crate::node::ActiveManager;
use crate::node::introduction::introduce;

/// The units of a manager, and the other managers of these units.
#[non_exhaustive]
pub struct SiteConfig {
    /// `host:port` of each unit's admin listener. Without etcd, at least one.
    pub units: Vec<String>,
    /// The identity that the units' certificates must have.
    pub unit_name: Name,
    /// Control addresses (`host:port`) of all managers. Empty for a single manager.
    pub managers: Vec<String>,
    /// Without etcd, the units elect the active manager.
    pub etcd: Option<EtcdOptions>,
    /// The trust folder.
    pub trust: PathBuf,
}

impl SiteConfig {
    /// The only manager of `units`.
    #[must_use]
    pub fn new(units: Vec<String>, unit_name: Name, trust: PathBuf) -> Self {
        Self {
            units,
            unit_name,
            managers: Vec::new(),
            etcd: None,
            trust,
        }
    }

    /// Whether this manager becomes active as soon as it starts, and is never a standby.
    fn is_alone(&self) -> bool {
        self.managers.is_empty() && self.etcd.is_none()
    }
}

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
    let daemon = Daemon::prepare(site, control)?;
    probes::set_status("waiting for its units");
    let mut candidates = Candidates::new(site.units.clone());
    candidates.is_elected_by_etcd = site.etcd.is_some();
    loop {
        if let Some(peer) = daemon.peer() {
            let announce = |metrics| daemon.announce_standby(metrics, &report);
            candidates.vacant = peer.stand_by(&Fitness::default(), std::future::pending(), announce)?;
            if candidates.vacant.is_none() {
                service::stopping();
                return Ok(());
            }
        }
        let active = match daemon.take_over(&candidates) {
            Err(error) if error.is_transient() => {
                tracing::warn!(reason = with_causes(&error), "cannot take over");
                continue;
            }
            active => active?,
        };
        match daemon.serve(active, &candidates.known(), &report)? {
            Ended::Asked => return Ok(()),
            Ended::Replaced => tracing::warn!("another manager is active now"),
        }
    }
}

/// What stays the same in both roles.
struct Daemon<'a> {
    site: &'a SiteConfig,
    control: &'a ControlConfig,
    files: ControlFiles<'a>,
    trust: UnitTrust,
    /// `None` for a single manager.
    group: Option<ManagerGroup>,
}

impl<'a> Daemon<'a> {
    fn prepare(site: &'a SiteConfig, control: &'a ControlConfig) -> Result<Self, ServerError> {
        check_context(site, &control.context)?;
        let files = ControlFiles::prepare(&site.trust, control, &site.managers, &[Party::Manager])?;
        certify_single_unit(&files.trust, &site.units)?;
        Ok(Self {
            site,
            control,
            trust: UnitTrust::new(&files.trust, site.unit_name.clone()),
            group: (!site.is_alone()).then(|| introduce(control.address, &site.managers)),
            files,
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
        })
    }

    fn announce_standby<E: From<ServerError>>(
        &self,
        metrics: Option<SocketAddr>,
        report: &impl Fn(Role<'_>, &Contacts<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        // Clients on this host find the active manager, wherever it is.
        let context = match self.site.managers.as_slice() {
            [] => None,
            [first, others @ ..] => self.files.write_context(first, others)?,
        };
        report(Role::Standby, &self.files.contacts(context, metrics))?;
        service::ready(&match self.site.units.as_slice() {
            [] => "standing by for the units that etcd lists".to_owned(),
            units => format!("standing by for the units {}", units.join(", ")),
        });
        Ok(())
    }

    /// Binds the listener, attaches to the units, and begins to serve.
    fn take_over(&self, candidates: &Candidates) -> Result<ActiveManager, ServerError> {
        let mut options = self.files.options()?;
        options.group.clone_from(&self.group);
        ActiveManager::start(options, None, async |options| {
            let log = self.trust.prepare_all(&candidates.addresses);
            let attach_to = async |address: &str, succeeds| {
                let etcd = self.site.etcd.clone();
                self.trust.attach_to(address, succeeds, etcd, options).await
            };
            candidates.attach(log, attach_to).await
        })
    }

    /// Serves until a signal ends the process, or until another manager has taken over.
    fn serve<E: From<ServerError>>(
        &self,
        mut active: ActiveManager,
        units: &[String],
        report: &impl Fn(Role<'_>, &Contacts<'_>) -> Result<(), E>,
    ) -> Result<Ended, E> {
        let mut signals = Signals::catch_in(&active.runtime)?;
        let control = &self.control.advertised(active.address());
        let context = match self.site.managers.as_slice() {
            [] => self.files.write_context(control, &[])?,
            [first, others @ ..] => self.files.write_context(first, others)?,
        };
        let contacts = self.files.contacts(context, active.options.metrics);
        report(Role::Active { control, units }, &contacts)?;
        service::ready(&format!(
            "serving control {control} of the unit at {}",
            units.join(", ")
        ));
        let ended = self.await_end(&mut active, units, &mut signals);
        if !matches!(ended, Ok(Ended::Replaced)) {
            service::stopping();
        }
        active.stop(|| ());
        Ok(ended?)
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
