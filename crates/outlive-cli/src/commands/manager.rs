//! `outlive manager`: runs the manager for units in other processes.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use outlive::Context;
use outlive_identity::{Folder, Name, Party};
use serde_json::json;

use super::control::{ControlArguments, Trusted};
use super::etcd_arguments::EtcdArguments;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::check_contact;
use crate::server::manager::{Ended, ManagerServer};
use crate::server::remote_units::RemoteUnits;
use crate::server::succession::Succession;
use crate::server::{hosts, process};
use crate::service;

/// Run the manager of units that run elsewhere
///
/// Waits for its unit (`outlive unit`), attaches over mutual TLS, and serves. A later manager of
/// the same unit puts this one out of charge; then every call answers that. The first start makes a
/// development authority in the trust folder, and writes the first administrator's context file.
/// When the unit is restarted the manager attaches again by itself; when the manager is restarted,
/// open data connections go on.
///
/// With several units, regions can have two copies, and survive the loss of any one host. Several
/// managers (--manager) survive it, too: one is at work, and the others stand by. The units
/// elect it, or etcd does (--etcd).
#[derive(Debug, Args)]
pub(crate) struct ManagerCommand {
    /// Admin address of the unit (repeat for more; `outlive unit add` adds one later; with
    /// --etcd, only a site's first start needs it)
    #[arg(long = "unit", value_name = "HOST:PORT", required_unless_present = "etcd")]
    units: Vec<String>,
    /// Control address of each manager of these units (repeat; the same list on every host): one is
    /// at work, the others stand by, and clients find it
    #[arg(
        long = "manager",
        value_name = "HOST:PORT",
        conflicts_with = "advertise_control"
    )]
    managers: Vec<String>,
    /// Identity that the unit's certificate must have
    #[arg(long, value_name = "NAME", default_value = "system/unit")]
    unit_name: Name,
    #[command(flatten)]
    control: ControlArguments,
    /// Folder of authority, certificates and keys; an empty one is filled with a development
    /// authority
    #[arg(long, value_name = "FOLDER")]
    trust: PathBuf,
    #[command(flatten)]
    etcd: EtcdArguments,
}

impl ManagerCommand {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        self.control.check(&self.managers)?;
        let contacts = self.units.iter().map(|unit| ("--unit", unit));
        let managers = self.managers.iter().map(|manager| ("--manager", manager));
        contacts
            .chain(managers)
            .try_for_each(|(option, address)| check_contact(option, address))?;
        let etcd = self.etcd.options()?;
        process::prepare();
        let context = invocation.context_file()?;
        context.check_writable()?;
        // This manager replaces an earlier manager of the same unit. It may therefore replace that
        // manager's context file, so that the clients follow.
        let administrator =
            Folder::open(&self.trust, &[]).and_then(|folder| folder.credentials(Party::Administrator));
        let ours = administrator.map(|credentials| Context::new("", "", credentials));
        context.check_vacant(|found| ours.as_ref().is_ok_and(|ours| found.shares_key(ours)))?;
        let parties = [Party::Manager];
        let trusted = Trusted::prepare(&self.trust, &self.control, &self.managers, &parties, context)?;
        self.certify_unit(&trusted.folder)?;
        let mut units = RemoteUnits {
            addresses: self.units.clone(),
            name: self.unit_name.clone(),
            vacant: None,
            etcd,
        };
        let managers = Succession {
            managers: self.managers.clone(),
            is_elected_by_etcd: units.etcd.is_some(),
            control: self.control.address(),
            metrics: self.control.metrics(),
        };
        if managers.is_alone() {
            return self.serve(invocation, &trusted, &units, &managers).map(drop);
        }
        loop {
            let tell = |metrics| self.tell_standing_by(invocation, &trusted, metrics);
            let vacant = managers.stand_by(&units, &trusted.folder, tell, || trusted.look_after())?;
            if vacant.is_none() {
                service::stopping();
                return Ok(());
            }
            units.vacant = vacant;
            match self.serve(invocation, &trusted, &units, &managers) {
                Ok(Ended::Asked) => return Ok(()),
                Ok(Ended::Replaced) => tracing::warn!("another manager is at work now"),
                Err(failure) if failure.exit == Exit::Unreachable => {
                    tracing::warn!(reason = failure.message, "cannot take over");
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    fn tell_standing_by(
        &self,
        invocation: &Invocation,
        trusted: &Trusted,
        metrics: Option<SocketAddr>,
    ) -> Result<(), Failure> {
        // Clients on this host find the manager at work, wherever it is.
        let context = match self.managers.as_slice() {
            [] => None,
            [first, others @ ..] => trusted.write_context(first, others)?,
        };
        let mut value = json!({
            "event": "standing_by",
            "managers": self.managers,
            "units": self.units,
            "metrics": metrics.map(metrics_url),
            "context": context,
            "trust": trusted.folder.path(),
        });
        if let Some(url) = trusted.console_url() {
            value["console"] = url.into();
        }
        let among = match self.managers.as_slice() {
            [] => String::new(),
            managers => format!(", one of the managers {}", managers.join(", ")),
        };
        let units = match self.units.as_slice() {
            [] => "that etcd lists".to_owned(),
            units => units.join(", "),
        };
        invocation.output.result(&value, || {
            format!("standing by{among}: taking over when the units {units} have none")
        })?;
        service::ready(&format!("standing by for the units {units}"));
        Ok(())
    }

    /// Attaches to the units, and serves clients.
    fn serve(
        &self,
        invocation: &Invocation,
        trusted: &Trusted,
        units: &RemoteUnits,
        managers: &Succession,
    ) -> Result<Ended, Failure> {
        let mut server = ManagerServer::start(trusted.options(&self.control)?, units)?;
        let control = self.control.advertised(server.control());
        let context = match self.managers.as_slice() {
            [] => trusted.write_context(&control, &[])?,
            [first, others @ ..] => trusted.write_context(first, others)?,
        };
        let metrics = server.metrics().map(metrics_url);
        let units = units.known();
        let mut value = json!({
            "event": "ready",
            "control": control,
            "unit": units.first(),
            "metrics": metrics,
            "context": context,
            "trust": trusted.folder.path(),
        });
        if let Some(url) = trusted.console_url() {
            value["console"] = url.into();
        }
        if units.len() > 1 {
            value["units"] = json!(units);
        }
        let units = units.join(", ");
        invocation.output.result(&value, || {
            let mut line = format!(
                "ready: control {control}, unit {units}, trust {}",
                trusted.folder.path().display()
            );
            if let Some(context) = context {
                line.push_str(&format!(", context {}", context.display()));
            }
            if let Some(metrics) = &metrics {
                line.push_str(&format!(", metrics {metrics}"));
            }
            if let Some(url) = trusted.console_url() {
                line.push_str(&format!(", console {url}"));
            }
            line
        })?;
        service::ready(&format!("serving control {control} of the unit at {units}"));
        let ended = server.await_end(managers, || trusted.look_after());
        if !matches!(ended, Ok(Ended::Replaced)) {
            service::stopping();
        }
        server.stop();
        ended
    }

    /// Creates the certificate of a single unit here if this folder's own authority signs
    /// certificates. The certificate must then be copied to the unit's host. Each of several units
    /// gets a folder of its own (see `unit_folders`).
    fn certify_unit(&self, folder: &Folder) -> Result<(), Failure> {
        if let [unit] = self.units.as_slice()
            && folder.authority()?.is_some()
            && !folder.has_key(Party::Unit)
        {
            Folder::prepare(folder.path(), &[Party::Unit], &hosts::of([], [unit.as_str()]))?;
        }
        Ok(())
    }
}

fn metrics_url(address: SocketAddr) -> String {
    format!("http://{address}/metrics")
}
