//! Shared by `serve` and `manager`: the options of the control listener, and what is printed of it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use clap::Args;
use outlive_server::daemon::{AuditLog, Contacts, ControlConfig};
use serde_json::{Value, json};

use super::console_arguments::ConsoleArguments;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::{check_contact, listening_address};
use crate::quantity::parse_offset;

const CONTROL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7780);

/// Where control, metrics and the console are served.
#[derive(Debug, Args)]
pub(crate) struct ControlArguments {
    /// Address for control; port 0 takes a free one; default: 127.0.0.1:7780
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    pub(super) control: Option<SocketAddr>,
    /// Address at which clients reach --control, if they cannot use that one
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) advertise_control: Option<String>,
    /// Serve metrics for Prometheus at http://ADDR/metrics, unencrypted and without
    /// authentication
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
    /// The largest size to which an owner that is no administrator may grow its region; 0 forbids
    /// that. Without a size, it may grow as long as it leaves a reserve on its units
    #[arg(long, value_name = "SIZE", require_equals = true, value_parser = parse_offset)]
    #[expect(clippy::option_option, reason = "clap's form of an optional value")]
    owners_grow: Option<Option<u64>>,
}

impl ControlArguments {
    /// Checks that clients can reach the advertised addresses, and that the metrics are not open to
    /// other machines by accident. `managers` are the values of `--manager`.
    pub(super) fn check(&self, managers: &[String]) -> Result<(), Failure> {
        let advertised = self.advertise_control.as_ref().or(managers.first());
        check_reachable(
            self.control.unwrap_or(CONTROL),
            advertised.map(String::as_str),
            "--advertise-control",
        )?;
        self.check_others()
    }

    /// As [`check`](Self::check), for console and metrics only.
    pub(super) fn check_others(&self) -> Result<(), Failure> {
        if let Some(console) = self.console.options() {
            let address = console.address;
            check_reachable(address, console.advertise.as_deref(), "--advertise-console")?;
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
                "metrics at {address} would show every region to any host that reaches it: use a loopback address, or add --metrics-public"
            );
            return Err(Failure::usage(message));
        }
        Ok(())
    }

    pub(super) fn config(&self, invocation: &Invocation) -> Result<ControlConfig, Failure> {
        let mut config = ControlConfig::new(self.control.unwrap_or(CONTROL), invocation.context_file()?);
        config.advertise.clone_from(&self.advertise_control);
        config.metrics = self.metrics;
        config.console = self.console.options();
        config.audit_log.clone_from(&self.audit_log);
        config.owners_limit = self.owners_grow.flatten();
        Ok(config)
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

/// Adds the addresses and files that every server with a control listener reports.
pub(super) fn add_contacts(event: &mut Value, contacts: &Contacts<'_>) {
    event["version"] = crate::VERSION.into();
    event["metrics"] = json!(contacts.metrics.map(metrics_url));
    event["context"] = json!(contacts.context);
    event["trust"] = json!(contacts.trust);
    if let Some(url) = contacts.console {
        event["console"] = url.into();
    }
}

/// The same for the end of a line for people.
pub(super) fn contacts_text(contacts: &Contacts<'_>) -> String {
    let mut text = format!("build {}, trust {}", crate::VERSION, contacts.trust.display());
    for (name, value) in [
        ("context", contacts.context.map(|path| path.display().to_string())),
        ("metrics", contacts.metrics.map(metrics_url)),
        ("console", contacts.console.map(str::to_owned)),
    ] {
        if let Some(value) = value {
            text.push_str(&format!(", {name} {value}"));
        }
    }
    text
}

fn metrics_url(address: SocketAddr) -> String {
    format!("http://{address}/metrics")
}
