//! `outlive manager`: runs the manager for units in other processes.

use std::path::PathBuf;

use clap::Args;
use outlive_identity::Name;
use outlive_server::daemon::Contacts;
use outlive_server::daemon::manager::{self, Role, SiteConfig};
use serde_json::json;

use super::control::{ControlArguments, add_contacts, contacts_text};
use super::etcd_arguments::EtcdArguments;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::check_contact;
use crate::output::Output;
use crate::pod::Probes;

/// Run the manager of units that run elsewhere
///
/// Waits for its unit (`outlive unit`), attaches over mutual TLS, and serves. A later manager of
/// the same unit fences this one, which then refuses every call. The first start makes a
/// certificate authority in the trust folder, and writes the first administrator's context file.
/// When the unit is restarted the manager attaches again by itself; when the manager is restarted,
/// open data connections continue.
///
/// With several units, regions can be mirrored, and survive the loss of any one host. Several
/// managers (--manager) survive it, too: one is active, and the others are standbys. The units
/// elect it, or etcd does (--etcd).
#[derive(Debug, Args)]
pub(crate) struct ManagerCommand {
    /// Admin address of the unit (repeat for more; `outlive unit add` adds one later; with
    /// --etcd, only a site's first start needs it)
    #[arg(long = "unit", value_name = "HOST:PORT", required_unless_present = "etcd")]
    units: Vec<String>,
    /// Control address of each manager of these units (repeat; the same list on every host): one is
    /// active, the others are standbys, and clients find the active one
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
    /// Folder of authority, certificates and keys; an empty one is filled with a certificate
    /// authority
    #[arg(long, value_name = "FOLDER")]
    trust: PathBuf,
    #[command(flatten)]
    etcd: EtcdArguments,
    #[command(flatten)]
    probes: Probes,
}

impl ManagerCommand {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        self.control.check(&self.managers)?;
        let contacts = self.units.iter().map(|unit| ("--unit", unit));
        let managers = self.managers.iter().map(|manager| ("--manager", manager));
        contacts
            .chain(managers)
            .try_for_each(|(option, address)| check_contact(option, address))?;
        let mut site = SiteConfig::new(self.units.clone(), self.unit_name.clone(), self.trust.clone());
        site.managers.clone_from(&self.managers);
        site.etcd = self.etcd.options()?;
        let output = invocation.output;
        crate::spool::start();
        self.probes.serve(output)?;
        manager::run(
            &site,
            &self.control.config(invocation)?,
            |role, contacts| match role {
                Role::Standby => self.print_standby(contacts, output),
                Role::Active { control, units } => print_ready(control, units, contacts, output),
            },
        )
    }

    fn print_standby(&self, contacts: &Contacts<'_>, output: Output) -> Result<(), Failure> {
        let mut event = json!({"event": "standing_by", "managers": self.managers, "units": self.units});
        add_contacts(&mut event, contacts);
        let among = match self.managers.as_slice() {
            [] => String::new(),
            managers => format!(", one of the managers {}", managers.join(", ")),
        };
        let units = match self.units.as_slice() {
            [] => "that etcd lists".to_owned(),
            units => units.join(", "),
        };
        output.result(&event, || {
            format!(
                "standing by{among}: taking over when the units {units} have none; build {}",
                crate::VERSION
            )
        })
    }
}

fn print_ready(
    control: &str,
    units: &[String],
    contacts: &Contacts<'_>,
    output: Output,
) -> Result<(), Failure> {
    let mut event = json!({"event": "ready", "control": control, "unit": units.first()});
    add_contacts(&mut event, contacts);
    if units.len() > 1 {
        event["units"] = json!(units);
    }
    output.result(&event, || {
        let (units, contacts) = (units.join(", "), contacts_text(contacts));
        format!("ready: control {control}, unit {units}, {contacts}")
    })
}
