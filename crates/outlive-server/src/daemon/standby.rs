//! One of several managers: how it stands by, and what it watches while it is active.

use std::cell::Cell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Instant;

use outlive_identity::{ClientTls, ConnectError, Party, ServerTls, authority_marks};
use outlive_manager::{ElectionBackoff, Manager, Standby};
use outlive_proto::v1::ManagerProcess;
use outlive_proto::with_causes;
use tokio::task::JoinSet;

use super::control::{ControlFiles, IN_USE};
use super::fitness::{self, Fitness};
use super::signals::{Asked, Signals};
use super::site_config::SiteConfig;
use super::standby_port;
use super::unit_trust::UnitTrust;
use super::{ControlConfig, hosts, maintenance_ticks, probes};
use crate::node::control_runtime;
use crate::{ServerError, election};

/// A manager that takes part in elections.
pub(super) struct Peer<'a> {
    pub(super) site: &'a SiteConfig,
    pub(super) config: &'a ControlConfig,
    pub(super) files: &'a ControlFiles<'a>,
    pub(super) trust: &'a UnitTrust,
    pub(super) process: ManagerProcess,
    pub(super) backoff: &'a Cell<ElectionBackoff>,
}

impl Peer<'_> {
    /// Waits until the units need a manager. Returns the
    /// [vacant](crate::election::Candidates::vacant) ones, or `None` if this process was asked to
    /// end first, or `interrupted` came first. `announce` gets the address of the metrics, once
    /// they are served.
    pub(super) fn stand_by<E: From<ServerError>>(
        &self,
        fitness: &Fitness,
        interrupted: impl Future<Output = ()>,
        announce: impl FnOnce(Option<SocketAddr>) -> Result<(), E>,
    ) -> Result<Option<HashMap<String, u64>>, E> {
        let site = self.site;
        let metrics = self.files.serve_metrics()?;
        control_runtime()?.block_on(async {
            let mut signals = Signals::catch()?;
            let is_listed = !site.managers.is_empty();
            let port = self.files.port()?;
            if !is_listed {
                // Without a list of managers, clients may find the active one by its open port.
                port.refuse();
            }
            let listener = is_listed.then(|| port.listen()).transpose()?;
            // Before the announcement, after which an operator may copy the units' trust folders.
            let mut log = self.trust.prepare_all(&site.units);
            self.check(fitness).await;
            let _fit = probes::require({
                let fitness = fitness.clone();
                move || fitness.flaw()
            });
            announce(metrics)?;
            let (probed, judged, dated) = (fitness.clone(), fitness.clone(), fitness.clone());
            // Its own task, so that clients do not wait for a check. It ends with the runtime.
            if let Some(listener) = listener {
                tokio::spawn(standby_port::answer(listener, site.managers.clone(), probed));
            }
            let for_etcd = site
                .etcd
                .as_ref()
                .and_then(outlive_manager::EtcdOptions::validity);
            let standby = Standby::new(&self.trust.tls(), &site.units)
                .known_as(self.process.clone())
                .listed(is_listed)
                .backing_off(self.backoff.get())
                .trusting({
                    let fitness = fitness.clone();
                    move || fitness.marks()
                })
                .valid_for(move || {
                    dated
                        .validity()
                        .into_iter()
                        .chain(for_etcd)
                        .min_by_key(|it| it.until)
                })
                .checked_by(move |vacancy| {
                    if is_listed {
                        judged.obstacle(vacancy)
                    } else {
                        judged.flaw()
                    }
                });
            let record = |unit: &str, why: &str| log.record(unit, why.to_owned());
            let waiting = async {
                match &site.etcd {
                    None => Ok(standby.wait(record).await),
                    Some(etcd) => standby.wait_in(etcd, record).await,
                }
            };
            // Certificates are read at each connect, so SIGHUP has nothing to reload.
            let ended = async { while signals.next().await != Asked::End {} };
            tokio::select! {
                vacant = waiting => Ok(Some(vacant.map_err(ServerError::Misconfigured)?)),
                () = ended => {
                    // The host's unit may go on for a minute, and clients must not wait here.
                    port.refuse();
                    Ok(None)
                }
                () = interrupted => Ok(None),
                never = self.maintain(fitness) => match never {},
            }
        })
    }

    /// For the active `manager` of `units`, which serves with `tls` at `control`: probes the
    /// standbys, and returns when one has replaced it, or should.
    pub(super) async fn replaced(
        &self,
        manager: &Manager,
        units: &[String],
        tls: &ServerTls,
        control: SocketAddr,
    ) {
        let (managers, abilities) = (&self.site.managers, self.abilities());
        let others: Vec<_> = managers
            .iter()
            .filter(|address| **address != self.process.address)
            .cloned()
            .collect();
        let (own, fitness) = (&self.process.address, Fitness::default());
        fitness.set_revocations(self.files.trust.revocation_mark());
        let probes = others.iter().map(|address| {
            standby_port::keep_probing(address.clone(), own.clone(), abilities, fitness.clone())
        });
        let _probes: JoinSet<_> = probes.collect();
        let judged = fitness.clone();
        let standby =
            Standby::new(&self.trust.tls(), units).checked_by(move |_| judged.obstacle_while_active());
        let another_is_active = async || standby_port::another_is_active(&others, control, abilities).await;
        tokio::select! {
            () = election::replaced(manager, another_is_active) => {}
            reason = standby.outdone() => tracing::error!(reason, "this manager gives way to a standby"),
            never = self.watch_certificate(tls, &fitness) => match never {},
        }
        self.back_off();
    }

    /// Records that this manager was replaced while it ran.
    fn back_off(&self) {
        let now = Instant::now();
        self.backoff.set(self.backoff.get().replaced_at(now));
        let delay = self.backoff.get().delay(now);
        if !delay.is_zero() {
            tracing::error!(
                ?delay,
                "this manager was replaced repeatedly, and now waits longer before it takes over: check the host's load and network"
            );
        }
    }

    async fn maintain(&self, fitness: &Fitness) -> ! {
        let mut ticks = maintenance_ticks();
        loop {
            ticks.tick().await;
            self.files.maintain();
            self.check(fitness).await;
        }
    }

    /// Checks the files that a takeover or the next start would read.
    async fn check(&self, fitness: &Fitness) {
        let flaw = match self.files.check() {
            Ok(tls) => fitness::refusal(tls, self.client()).await.map(fitness::explain),
            Err(error) => Some(with_causes(&error)),
        };
        let flaw = flaw.or_else(|| self.files.trust.reopen().err().map(|error| error.to_string()));
        fitness.checked(flaw, self.abilities());
        fitness.set_marks(self.marks().unwrap_or_default());
        fitness.set_revocations(self.files.trust.revocation_mark());
        let validities = self.files.trust.validities(&IN_USE).into_iter();
        fitness.set_validity(validities.map(|it| it.validity).min_by_key(|it| it.until));
    }

    /// The active manager has read its files, so only the certificate in use matters.
    async fn watch_certificate(&self, tls: &ServerTls, fitness: &Fitness) -> ! {
        let (client, mut ticks) = (self.client(), maintenance_ticks());
        loop {
            ticks.tick().await;
            let refusal = fitness::refusal(tls.clone(), client.clone()).await;
            let refusal = refusal.filter(|it| matches!(it, ConnectError::Untrusted { .. }));
            fitness.checked(refusal.map(fitness::explain), self.abilities());
            fitness.set_revocations(self.files.trust.revocation_mark());
        }
    }

    /// A client that expects the host by which this manager is listed. If that is not known, any
    /// host of the certificate will do.
    fn client(&self) -> ClientTls {
        let (address, trust) = (&self.process.address, &self.files.trust);
        let listed = self
            .site
            .managers
            .contains(address)
            .then(|| hosts::host(address).to_owned());
        let certified = || {
            let host = trust.certificate(Party::Server).ok()?.hosts.into_iter().next()?;
            Some(host.replace('*', "any"))
        };
        trust
            .client_tls(Party::Manager)
            .server_name(listed.or_else(certified))
    }

    fn marks(&self) -> Option<String> {
        let trust = &self.files.trust;
        authority_marks(
            trust.authority().ok()??.certificate_pem(),
            &trust.roots_pem().ok()?,
        )
        .ok()
    }

    fn abilities(&self) -> u8 {
        let signs = self
            .files
            .trust
            .authority()
            .is_ok_and(|authority| authority.is_some());
        fitness::abilities(
            signs,
            self.config.owners_limit.is_some(),
            self.site.etcd.is_some(),
        )
    }
}
