//! A host's manager: a standby that becomes active when the site's units have no manager.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use outlive_identity::{Party, Token};
use outlive_manager::{ElectionBackoff, Manager};
use outlive_proto::v1::{HostList, ManagerGroup, ManagerProcess};
use tokio::sync::watch;

use super::membership::Membership;
use super::record::Stage;
use super::{Event, Serving};
use crate::ServerError;
use crate::daemon::control::{ControlFiles, supervise};
use crate::daemon::fitness::Fitness;
use crate::daemon::manager::SiteConfig;
use crate::daemon::signals::Signals;
use crate::daemon::standby::Peer;
use crate::daemon::unit::Ready;
use crate::daemon::unit_trust::UnitTrust;
use crate::daemon::watchdog::Watchdog;
use crate::daemon::{ControlConfig, probes, service};
use crate::election::{Ended, Roles};
use crate::node::ActiveManager;

/// The files in the first host's trust folder with the tokens for the next two.
const TOKEN_FILES: [&str; 2] = ["second-host.token", "third-host.token"];
/// How long these tokens last.
const TOKEN_VALIDITY: Duration = Duration::from_secs(3600);

/// What stays the same in both roles.
pub(super) struct HostManager<'a, R> {
    pub(super) membership: &'a Membership,
    pub(super) control: &'a ControlConfig,
    pub(super) files: &'a ControlFiles<'a>,
    pub(super) trust: UnitTrust,
    pub(super) process: ManagerProcess,
    pub(super) unit: Ready,
    /// Closed when the host's unit has ended.
    pub(super) unit_runs: watch::Receiver<()>,
    /// It outlasts a change of hosts. If the active one was removed, no further probe tells the
    /// standbys which of them are fit to follow it.
    pub(super) fitness: RefCell<Fitness>,
    pub(super) backoff: Cell<ElectionBackoff>,
    pub(super) report: R,
    /// Whether it was active at the last report.
    pub(super) reported: Cell<Option<bool>>,
}

impl<E: From<ServerError>, R: Fn(Event<'_>) -> Result<(), E>> Roles<E> for HostManager<'_, R> {
    type Active = ActiveManager;

    fn stand_by(
        &self,
        list: &HostList,
        interrupted: impl Future<Output = ()>,
    ) -> Result<Option<HashMap<String, u64>>, E> {
        if self.unit_runs.has_changed().is_err() {
            return Ok(None);
        }
        let interrupted = async {
            tokio::select! {
                () = interrupted => {}
                () = self.unit_ended() => {}
            }
        };
        let announce = |metrics| match list.hosts.len() {
            // It is about to become active, and is of no use before.
            1 => Ok(()),
            _ => self.announce(false, metrics, &[]),
        };
        self.peer(&self.site(list))
            .stand_by(&self.fitness.borrow(), interrupted, announce)
    }

    fn take_over(&self, list: &HostList, vacant: HashMap<String, u64>) -> Result<ActiveManager, ServerError> {
        self.fitness.take();
        let mut options = self.files.options()?;
        options.group = Some(ManagerGroup {
            active: Some(self.process.clone()),
            listed: list.managers(),
        });
        if self.membership.awaits_second_host() {
            options.founders = 2;
        }
        ActiveManager::start(options, None, async |options| {
            let attach_to =
                async |address: &str, succeeds| self.trust.attach_to(address, succeeds, None, options).await;
            self.membership.host.attach(list, vacant, attach_to).await
        })
    }

    fn serve(&self, mut active: ActiveManager) -> Result<Ended, E> {
        let ended = self.await_end(&mut active);
        if matches!(ended, Ok(Ended::Asked)) {
            // The unit has got the same signal, and needs a manager to tell when it may end.
            active.runtime.block_on(self.unit_ended());
        }
        active.stop(|| ());
        ended
    }
}

impl<E: From<ServerError>, R: Fn(Event<'_>) -> Result<(), E>> HostManager<'_, R> {
    fn site(&self, list: &HostList) -> SiteConfig {
        let trust = self.files.trust.path().to_owned();
        let mut site = SiteConfig::new(list.units(), Party::Unit.name(), trust);
        site.managers = list.managers();
        site
    }

    fn peer<'b>(&'b self, site: &'b SiteConfig) -> Peer<'b> {
        Peer {
            site,
            config: self.control,
            files: self.files,
            trust: &self.trust,
            process: self.process.clone(),
            backoff: &self.backoff,
        }
    }

    pub(super) async fn unit_ended(&self) {
        // Nothing is ever sent.
        let _ = self.unit_runs.clone().changed().await;
    }

    /// Writes the context file with the current managers, and reports a new role.
    fn announce(
        &self,
        is_active: bool,
        metrics: Option<SocketAddr>,
        tokens: &[(PathBuf, Token)],
    ) -> Result<(), E> {
        let (own, managers) = (
            &self.membership.host.own,
            self.membership.host.links.known.list().managers(),
        );
        let others: Vec<_> = managers
            .iter()
            .filter(|it| **it != own.manager)
            .cloned()
            .collect();
        let context = self.files.write_context(&own.manager, &others)?;
        let before = self.reported.replace(Some(is_active));
        if before == Some(is_active) {
            return Ok(());
        }
        (self.report)(Event::Serving(&Serving {
            is_first: before.is_none(),
            is_active,
            control: &own.manager,
            admin: &own.unit,
            data: self.unit.data,
            incarnation: self.unit.incarnation,
            managers: &managers,
            contacts: self.files.contacts(context, metrics),
            tokens,
            awaits_second_host: self.membership.awaits_second_host(),
        }))?;
        let role = if is_active { "active" } else { "a standby" };
        service::ready(&format!("host {}, whose manager is {role}", own.manager));
        Ok(())
    }

    fn await_end(&self, active: &mut ActiveManager) -> Result<Ended, E> {
        let mut signals = Signals::catch_in(&active.runtime)?;
        let _primary = probes::primary_unless(|| None);
        let (manager, address) = (active.manager.clone(), active.address());
        let (tls, metrics) = (active.options.tls.clone(), active.options.metrics);
        if self.membership.stage() == Stage::Founding {
            let tokens = active.runtime.block_on(self.first_tokens(&manager));
            if !self.membership.awaits_second_host() {
                self.membership.become_member()?;
            }
            self.announce(true, metrics, &tokens)?;
        }
        let audit = active.options.audit.clone();
        let replaced = self
            .membership
            .host
            .lead(async |list: &HostList| -> Result<(), E> {
                self.announce(true, metrics, &[])?;
                let site = self.site(list);
                let watchdog = (site.managers.len() > 1).then(|| Watchdog::start(audit.clone()));
                let _watchdog = watchdog
                    .transpose()
                    .map_err(ServerError::system("start threads"))?;
                self.peer(&site)
                    .replaced(&manager, &site.units, &tls, address)
                    .await;
                Ok(())
            });
        let (runtime, supervised) = supervise(active);
        runtime.block_on(async {
            tokio::select! {
                biased;
                ended = supervised.await_end(&mut signals, || self.files.maintain()) => {
                    ended.map(|()| Ended::Asked).map_err(E::from)
                }
                () = self.unit_ended() => Ok(Ended::Asked),
                ended = replaced => ended.map(|()| Ended::Replaced),
            }
        })
    }

    /// The tokens for the next hosts, each with its file. The site works without them.
    async fn first_tokens(&self, manager: &Manager) -> Vec<(PathBuf, Token)> {
        let (trust, mut tokens) = (&self.files.trust, Vec::new());
        for file in TOKEN_FILES {
            let token = manager.invite_host(TOKEN_VALIDITY).await;
            let written = token.map_err(|error| error.message).and_then(|token| {
                let written = trust.write_private(file, token.text().as_bytes());
                written.map(|()| token).map_err(|error| error.to_string())
            });
            match written {
                Ok(token) => tokens.push((trust.path().join(file), token)),
                Err(reason) => tracing::error!(reason, "no token for a further host was made"),
            }
        }
        tokens
    }
}
