//! Shared by the daemons with a control listener: its addresses, its trust folder, and the first
//! administrator's context file.

use std::cell::{OnceCell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use outlive::Context;
use outlive_identity::{Folder, Party, ServerTls};
use outlive_proto::with_causes;
use tokio::runtime::Runtime;

use super::{AuditLog, ContextFile, Every, RENEW, Supervised, hosts, trust};
use crate::console::{Console, ConsoleOptions};
use crate::node::control_port::ControlPort;
use crate::node::{ActiveManager, ControlOptions, reachable};
use crate::{ServerError, metrics};

/// The certificates with which a manager serves and calls.
pub(super) const IN_USE: [Party; 2] = [Party::Server, Party::Manager];
/// The default audit log, in the trust folder.
const AUDIT_LOG: &str = "audit.jsonl";

/// Where `serve` and `manager` serve control connections, metrics and the console.
#[derive(Debug)]
#[non_exhaustive]
pub struct ControlConfig {
    /// The listening address for control.
    pub address: SocketAddr,
    /// `host:port` for clients, if they cannot use `address`.
    pub advertise: Option<String>,
    /// The file through which clients on this machine find the server.
    pub context: ContextFile,
    /// Address for metrics; `None` to serve none.
    pub metrics: Option<SocketAddr>,
    /// `None` to serve no console.
    pub console: Option<ConsoleOptions>,
    /// `None` for a file in the trust folder.
    pub audit_log: Option<AuditLog>,
    /// The largest size to which an owner that is no administrator may grow its region.
    pub owners_limit: Option<u64>,
}

impl ControlConfig {
    /// A control listener at `address`, without metrics or a console.
    #[must_use]
    pub fn new(address: SocketAddr, context: ContextFile) -> Self {
        Self {
            address,
            advertise: None,
            context,
            metrics: None,
            console: None,
            audit_log: None,
            owners_limit: None,
        }
    }

    /// The control address that clients are given.
    pub(super) fn advertised(&self, bound: SocketAddr) -> String {
        let advertised = self.advertise.clone();
        advertised.unwrap_or_else(|| reachable(bound).to_string())
    }

    /// The host names and addresses that the certificate must cover.
    fn hosts(&self, managers: &[String]) -> Vec<String> {
        let console = self.console.as_ref();
        let advertised = self.advertise.iter().chain(managers);
        let advertised = advertised.chain(console.and_then(|console| console.advertise.as_ref()));
        let bound = [self.address]
            .into_iter()
            .chain(console.map(|console| console.address));
        hosts::of(bound, advertised.map(String::as_str))
    }
}

/// What an operator needs to know of a running `serve` or `manager`, besides its control address.
#[derive(Debug)]
pub struct Contacts<'a> {
    /// The trust folder.
    pub trust: &'a Path,
    /// The context file, if one was written.
    pub context: Option<&'a Path>,
    /// Address of the metrics listener, if there is one.
    pub metrics: Option<SocketAddr>,
    /// Link to the console, if there is one.
    pub console: Option<&'a str>,
}

/// The runtime of an active manager, and its control service.
pub(super) fn supervise(active: &mut ActiveManager) -> (&Runtime, Supervised<'_, tonic::transport::Error>) {
    let supervised = Supervised {
        name: "control",
        task: &mut active.served,
        tls: &active.options.tls,
        audit: &active.options.audit,
    };
    (&active.runtime, supervised)
}

/// The trust folder of a control listener, and the context file for its first administrator.
pub(super) struct ControlFiles<'a> {
    pub(super) trust: Folder,
    config: &'a ControlConfig,
    /// Serves with the folder's certificate, also while the manager is a standby.
    console: Option<Console>,
    /// The listener for metrics and its thread, once the manager has been a standby.
    metrics: OnceCell<(metrics::Endpoint, Runtime)>,
    /// The control port, from then on too.
    port: OnceCell<ControlPort>,
    parties: Vec<Party>,
    hosts: Vec<String>,
    /// The content of the context file; `None` if the administrator's key is not in this folder.
    published: RefCell<Option<Published>>,
    renewal: Every,
    upkeep: trust::Upkeep,
}

/// The context file's content, and whether the last attempt to write it succeeded.
struct Published {
    context: Context,
    /// Its authorities and its certificate, in PEM.
    certificates: (String, String),
    is_written: bool,
}

impl<'a> ControlFiles<'a> {
    /// Creates the missing keys and certificates for the listener, the first administrator and
    /// `others`. `managers` are the control addresses of all managers, if there are several. Starts
    /// the console, if there is to be one.
    pub(super) fn prepare(
        path: &Path,
        config: &'a ControlConfig,
        managers: &[String],
        others: &[Party],
    ) -> Result<Self, ServerError> {
        let parties = [&[Party::Server, Party::Administrator], others].concat();
        let hosts = config.hosts(managers);
        let trust = trust::prepare(path, &parties, &hosts)?;
        let upkeep = trust::Upkeep::default();
        upkeep.run(&trust, &IN_USE);
        let console = config.console.as_ref();
        Ok(Self {
            console: console
                .map(|options| Console::start(options, &trust))
                .transpose()?,
            trust,
            config,
            metrics: OnceCell::new(),
            port: OnceCell::new(),
            parties,
            hosts,
            published: RefCell::default(),
            renewal: Every::new(RENEW),
            upkeep,
        })
    }

    /// Serves metrics through all later roles, if they are wanted, and returns their address. Only
    /// the first call binds the port, because a later attempt could fail and end the process. Call
    /// it outside a tokio runtime.
    pub(super) fn serve_metrics(&self) -> Result<Option<SocketAddr>, ServerError> {
        if let (Some(address), None) = (self.config.metrics, self.metrics.get()) {
            let runtime = outlive::layers::threads::runtime(1, "metrics")
                .map_err(ServerError::system("start threads"))?;
            let endpoint = runtime.block_on(async { metrics::Endpoint::bind(address) })?;
            self.metrics.get_or_init(|| (endpoint, runtime));
        }
        Ok(self.metrics.get().map(|(endpoint, _)| endpoint.address()))
    }

    /// The control port for all later roles. Only the first call binds it.
    pub(super) fn port(&self) -> Result<&ControlPort, ServerError> {
        if let Some(port) = self.port.get() {
            return Ok(port);
        }
        let port = ControlPort::bind(self.config.address)?;
        Ok(self.port.get_or_init(|| port))
    }

    pub(super) fn contacts<'b>(
        &'b self,
        context: Option<&'b Path>,
        metrics: Option<SocketAddr>,
    ) -> Contacts<'b> {
        Contacts {
            trust: self.trust.path(),
            context,
            metrics,
            console: self.console.as_ref().map(Console::url),
        }
    }

    /// The active manager's options. Opens the audit log.
    pub(super) fn options(&self) -> Result<ControlOptions, ServerError> {
        let (config, trust) = (self.config, &self.trust);
        let tls = trust.server_tls(Party::Server)?;
        let administrator = trust.certificate(Party::Administrator)?.name;
        Ok(ControlOptions {
            port: self.port.get().cloned(),
            trust: Some(trust.clone()),
            authority: trust.authority()?.map(Arc::new),
            audit: AuditLog::open(config.audit_log.as_ref(), trust.path().join(AUDIT_LOG))?,
            owners_limit: config.owners_limit,
            metrics: config.metrics,
            metrics_endpoint: self.metrics.get().map(|(endpoint, _)| endpoint.clone()),
            console: self.console.clone(),
            ..ControlOptions::new(config.address, tls, administrator)
        })
    }

    /// Reads all files that [`options`](Self::options) and a connection to a unit need. Returns
    /// the listener's TLS configuration.
    pub(super) fn check(&self) -> Result<ServerTls, ServerError> {
        let trust = &self.trust;
        trust.credentials(Party::Manager)?;
        trust.certificate(Party::Administrator)?;
        trust.authority()?;
        AuditLog::check(self.config.audit_log.as_ref(), trust.path().join(AUDIT_LOG))?;
        Ok(trust.server_tls(Party::Server)?)
    }

    /// Writes the first administrator's context file on this machine, with the address of the
    /// manager and those of others. Returns `None` if the administrator's key is not in this
    /// folder: the machine that has the key has a context file, too.
    pub(super) fn write_context(
        &self,
        control: &str,
        others: &[String],
    ) -> Result<Option<&Path>, ServerError> {
        if !self.trust.has_key(Party::Administrator) {
            return Ok(None);
        }
        let (roots, administrator) = (
            self.trust.roots_pem()?,
            self.trust.credentials(Party::Administrator)?,
        );
        let certificates = (roots.clone(), administrator.certificate_pem.clone());
        let context = Context::new(control, roots, administrator);
        let context = context.with_other_managers(others.to_vec());
        let mut published = self.published.borrow_mut();
        let published = published.insert(Published {
            context,
            certificates,
            is_written: true,
        });
        published.write(&self.config.context);
        Ok(Some(self.config.context.path()))
    }

    /// Maintenance, called every few seconds while the server runs: restores a missing context file
    /// and renews certificates before they expire. The listener notices new certificates by itself.
    pub(super) fn maintain(&self) {
        if let Some(published) = &mut *self.published.borrow_mut()
            && (!published.is_written || self.config.context.is_missing())
        {
            published.write(&self.config.context);
        }
        // A folder that has disappeared must not get a new authority.
        if self.renewal.is_due() && self.trust.roots_pem().is_ok() {
            self.complete();
        }
        if self.upkeep.run(&self.trust, &IN_USE)
            && let Err(error) = self.republish()
        {
            tracing::error!(reason = with_causes(&error), "the context file cannot be renewed");
        }
    }

    /// Issues the certificates that are missing, or that cannot be renewed with their keys.
    fn complete(&self) {
        let mut parties = self.parties.clone();
        // `serve` has this certificate only if its manager has units in other processes, too.
        if self.trust.has_key(Party::Manager) && !parties.contains(&Party::Manager) {
            parties.push(Party::Manager);
        }
        if let Err(error) = trust::prepare(self.trust.path(), &parties, &self.hosts) {
            tracing::error!(reason = with_causes(&error), "certificates cannot be renewed");
        }
    }

    /// Writes the context file again if the folder has other certificates than it.
    fn republish(&self) -> Result<(), ServerError> {
        let published = self.published.borrow();
        let before = published
            .as_ref()
            .map(|it| (it.context.clone(), it.certificates.clone()));
        drop(published);
        let Some((context, certificates)) = before.filter(|_| self.trust.has_key(Party::Administrator))
        else {
            return Ok(());
        };
        let administrator = self.trust.credentials(Party::Administrator)?;
        // Do not replace the context file if another server has written its own there.
        let is_ours =
            || Context::load(self.config.context.path()).is_ok_and(|it| it.control() == context.control());
        if certificates != (self.trust.roots_pem()?, administrator.certificate_pem) && is_ours() {
            self.write_context(context.control(), context.other_managers())?;
        }
        Ok(())
    }
}

impl Published {
    /// Writes the context file. A failure here appeared after the server's start, or the disk is
    /// full, so the server continues, logs the failure once, and tries again.
    fn write(&mut self, file: &ContextFile) {
        let written = file.write(&self.context);
        if let Err(error) = &written
            && self.is_written
        {
            tracing::error!(
                %error,
                "clients here find this server when its context file can be written again"
            );
        }
        self.is_written = written.is_ok();
    }
}
