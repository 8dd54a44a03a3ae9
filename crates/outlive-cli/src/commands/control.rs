//! Shared by the commands with a control listener: its addresses, its trust folder, and the first
//! administrator's context file.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use clap::Args;
use outlive::Context;
use outlive_identity::{Folder, Party};

use crate::audit_log::AuditLog;
use crate::console::{Console, ConsoleArguments};
use crate::failure::Failure;
use crate::listening::{check_contact, listening_address};
use crate::server::context_file::ContextFile;
use crate::server::manager::{ControlOptions, reachable};
use crate::server::{Every, RENEW, hosts, trust};

/// Where control, metrics and the console are served.
#[derive(Debug, Args)]
pub(crate) struct ControlArguments {
    /// Address for control; port 0 takes a free one
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7780", value_parser = listening_address)]
    control: SocketAddr,
    /// Address at which clients reach --control, if they cannot use that one
    #[arg(long, value_name = "HOST:PORT")]
    advertise_control: Option<String>,
    /// Serve metrics for Prometheus at http://ADDR/metrics, unencrypted and to everybody who can
    /// reach it
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    metrics: Option<SocketAddr>,
    /// Allow --metrics on an address that other machines reach: it names every region, pair and
    /// member
    #[arg(long, requires = "metrics")]
    metrics_public: bool,
    #[command(flatten)]
    console: ConsoleArguments,
    /// Where to write the audit log, or `off`; default: audit.jsonl in the trust folder
    #[arg(long, value_name = "FILE")]
    audit_log: Option<AuditLog>,
    /// Let a region's owner grow it up to the room of its units, as `run` and `kv` do by
    /// themselves. Otherwise only administrators' regions grow
    #[arg(long)]
    owners_grow: bool,
}

impl ControlArguments {
    /// Checks that clients can reach the advertised addresses, and that the metrics are not open to
    /// other machines by accident. `managers` are as for [`Trusted::prepare`].
    pub(super) fn check(&self, managers: &[String]) -> Result<(), Failure> {
        let advertised = self.advertise_control.as_ref().or(managers.first());
        check_reachable(
            self.control,
            advertised.map(String::as_str),
            "--advertise-control",
        )?;
        if let Some(address) = self.console.address() {
            check_reachable(address, self.console.advertised(), "--advertise-console")?;
            if address.port() != 0 && self.metrics == Some(address) {
                let message =
                    format!("--console and --metrics cannot share {address}: give one another port");
                return Err(Failure::usage(message));
            }
        }
        if let Some(address) = self.metrics
            && !address.ip().is_loopback()
            && !self.metrics_public
        {
            let message = format!(
                "metrics at {address} would tell everybody who reaches it of every region: use a loopback address, or add --metrics-public"
            );
            return Err(Failure::usage(message));
        }
        Ok(())
    }

    /// The control address that clients are given.
    pub(super) fn advertised(&self, bound: SocketAddr) -> String {
        let advertised = self.advertise_control.clone();
        advertised.unwrap_or_else(|| reachable(bound).to_string())
    }

    /// The listening address for control.
    pub(super) fn address(&self) -> SocketAddr {
        self.control
    }

    /// Address for metrics, if they are served.
    pub(super) fn metrics(&self) -> Option<SocketAddr> {
        self.metrics
    }

    fn audit_log_in(&self, trust: &Folder) -> AuditLog {
        let default = || AuditLog::File(trust.path().join("audit.jsonl"));
        self.audit_log.clone().unwrap_or_else(default)
    }

    /// The host names and addresses that the certificate must cover.
    fn hosts(&self, managers: &[String]) -> Vec<String> {
        let advertised = self.advertise_control.iter().chain(managers);
        let advertised = advertised.map(String::as_str).chain(self.console.advertised());
        hosts::of(
            [self.control].into_iter().chain(self.console.address()),
            advertised,
        )
    }
}

/// Refuses a wildcard address for which no other address is advertised, and an advertised address
/// that is not `HOST:PORT`.
pub(super) fn check_reachable(
    address: SocketAddr,
    advertised: Option<&str>,
    option: &str,
) -> Result<(), Failure> {
    if address.ip().is_unspecified() && advertised.is_none() {
        let message =
            format!("clients cannot connect to {address}: name their way to it with {option} HOST:PORT");
        return Err(Failure::usage(message));
    }
    advertised.map_or(Ok(()), |advertised| check_contact(option, advertised))
}

/// The trust folder of a control listener, and the context file for its first administrator.
pub(super) struct Trusted {
    pub(super) folder: Folder,
    /// Serves with the folder's certificate, also while the manager stands by.
    console: Option<Console>,
    parties: Vec<Party>,
    hosts: Vec<String>,
    context: ContextFile,
    /// The content of the context file; `None` if the administrator's key is not in this folder.
    told: RefCell<Option<Told>>,
    renewal: Every,
}

/// The context file's content, and whether the last attempt to write it succeeded.
struct Told {
    context: Context,
    is_written: bool,
}

impl Trusted {
    /// Creates the missing keys and certificates for the listener, the first administrator and
    /// `others`. `managers` are the control addresses of all managers, if there are several. Starts
    /// the console, if there is to be one.
    pub(super) fn prepare(
        path: &Path,
        control: &ControlArguments,
        managers: &[String],
        others: &[Party],
        context: ContextFile,
    ) -> Result<Self, Failure> {
        let parties = [&[Party::Server, Party::Administrator], others].concat();
        let hosts = control.hosts(managers);
        let folder = trust::prepare(path, &parties, &hosts)?;
        Ok(Self {
            console: Console::start(&control.console, &folder)?,
            folder,
            parties,
            hosts,
            context,
            told: RefCell::default(),
            renewal: Every::new(RENEW),
        })
    }

    pub(super) fn console_url(&self) -> Option<&str> {
        self.console.as_ref().map(Console::url)
    }

    /// The listener's options.
    pub(super) fn options(&self, control: &ControlArguments) -> Result<ControlOptions, Failure> {
        Ok(ControlOptions {
            control: control.control,
            trust: self.folder.clone(),
            tls: self.folder.server_tls(Party::Server)?,
            administrators: vec![self.folder.certificate(Party::Administrator)?.name],
            authority: self.folder.authority()?.map(Arc::new),
            metrics: control.metrics,
            console: self.console.clone(),
            owners_grow: control.owners_grow,
            audit: control.audit_log_in(&self.folder).open()?,
        })
    }

    /// Writes the first administrator's context file on this machine, with the address of the
    /// manager and those of others. Returns `None` if the administrator's key is not in this
    /// folder: the machine that has the key has a context file, too.
    pub(super) fn write_context(&self, control: &str, others: &[String]) -> Result<Option<&Path>, Failure> {
        if !self.folder.has_key(Party::Administrator) {
            return Ok(None);
        }
        let administrator = self.folder.credentials(Party::Administrator)?;
        let context = Context::new(control, self.folder.roots_pem()?, administrator);
        let context = context.with_other_managers(others.to_vec());
        let mut told = self.told.borrow_mut();
        let told = told.insert(Told {
            context,
            is_written: true,
        });
        told.write(&self.context);
        Ok(Some(self.context.path()))
    }

    /// Maintenance, called every few seconds while the server runs: restores a missing context file
    /// and renews certificates before they expire. The listener notices new certificates by itself.
    pub(super) fn look_after(&self) {
        if let Some(told) = &mut *self.told.borrow_mut()
            && (!told.is_written || self.context.is_missing())
        {
            told.write(&self.context);
        }
        if self.renewal.is_due() {
            self.renew();
        }
    }

    fn renew(&self) {
        let mut parties = self.parties.clone();
        // `serve` has this certificate only if its manager has units in other processes, too.
        if self.folder.has_key(Party::Manager) && !parties.contains(&Party::Manager) {
            parties.push(Party::Manager);
        }
        let renewed = trust::prepare(self.folder.path(), &parties, &self.hosts);
        let told = self.told.borrow().as_ref().map(|told| told.context.clone());
        // Do not replace the context file if another server has written its own there.
        let is_ours = |told: &Context| {
            Context::load(self.context.path()).is_ok_and(|found| found.control() == told.control())
        };
        let renewed = renewed.and_then(|_| match told.filter(is_ours) {
            Some(told) => self
                .write_context(told.control(), told.other_managers())
                .map(drop),
            None => Ok(()),
        });
        if let Err(failure) = renewed {
            tracing::error!(reason = failure.message, "certificates cannot be looked after");
        }
    }
}

impl Told {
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
