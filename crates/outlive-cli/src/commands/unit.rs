//! `outlive unit`: runs a unit whose manager is another process. Its subcommands are about the
//! units of a manager.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::FalseyValueParser;
use outlive_identity::Name;
use outlive_media::MediaSpec;
use outlive_proto::location::parse_zone;
use outlive_server::daemon::unit::{self, AdminConfig, Ready};
use outlive_server::daemon::{AuditLog, UnitConfig};
use outlive_server::node::volatile::VOLATILE_MEDIUM;
use serde_json::json;

use super::control::check_reachable;
use super::scrub_arguments::ScrubArguments;
use super::units::Units;
use crate::data_tls::DataTls;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::listening_address;
use crate::pod::Probes;
use crate::quantity::parse_size;

/// Run a unit, which stores regions, without its manager
///
/// Serves nothing until a manager (`outlive manager`) has attached: over mutual TLS, with one of
/// the names in --managers. SIGTERM and Ctrl-C end it cleanly, SIGHUP reloads the certificates.
/// Before it ends, it waits up to a minute for mirrored regions that still need it; a second signal
/// ends it immediately. After kill -9 and a restart nothing committed is missing, and the manager
/// attaches again by itself.
///
/// The commands add, ls, drain and rm change and list the units of a manager.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct UnitCommand {
    #[command(subcommand)]
    units: Option<Units>,
    /// Where the bytes are: file:PATH,size=1GiB (made on first use, grown to a larger size),
    /// memory:size=1GiB, or persistent memory: dax:/dev/dax0.0, or dax:PATH,size=1GiB on a file
    /// system mounted with DAX
    #[arg(long, value_name = "MEDIUM", required = true)]
    media: Option<MediaSpec>,
    /// Let the medium's file grow by itself when regions need room, as long as its disk keeps a
    /// margin; size= is then the least that it has
    #[arg(long)]
    grow: bool,
    /// Let clients use RDMA with a medium in a file, and pin at most this much memory for it. A
    /// region takes its size and 4 KiB while an RDMA client uses it; those that do not fit use TCP
    #[arg(long, value_name = "SIZE", env = "OUTLIVE_RDMA_MEMORY", value_parser = parse_size)]
    rdma_memory: Option<u64>,
    /// Availability zone or rack of this host: a region's members go to different zones. The site
    /// remembers it
    #[arg(long, value_name = "NAME", env = "OUTLIVE_ZONE", value_parser = parse_zone)]
    zone: Option<String>,
    /// Address for data; port 0 takes a free one
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7781", value_parser = listening_address)]
    data: SocketAddr,
    /// Address at which clients reach --data, if they cannot use that one
    #[arg(long, value_name = "HOST:PORT")]
    advertise_data: Option<String>,
    /// Encrypt data connections; default: require, or off if --data and --advertise-data are
    /// loopback addresses
    #[arg(long, value_name = "WHEN")]
    data_tls: Option<DataTls>,
    /// Address for the manager; port 0 takes a free one
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7782", value_parser = listening_address)]
    admin: SocketAddr,
    /// Host by which the manager knows --admin, if not by its address or this host's name: it is
    /// put into the certificate
    #[arg(long, value_name = "HOST")]
    advertise_admin: Option<String>,
    /// Folder with authority.pem, unit.pem and unit.key.pem; an empty one is filled with a
    /// certificate authority
    #[arg(long, value_name = "FOLDER", required = true)]
    trust: Option<PathBuf>,
    /// Identities that may manage this unit
    #[arg(
        long,
        value_name = "NAME,...",
        value_delimiter = ',',
        default_value = "system/manager"
    )]
    managers: Vec<Name>,
    /// Where to write the audit log, or `off`; default: audit.unit.jsonl in the trust folder
    #[arg(long, value_name = "FILE")]
    audit_log: Option<AuditLog>,
    /// Create an empty medium if the one that was served before is missing. Its data does not come
    /// back, except from mirrors on other hosts
    #[arg(long)]
    new_medium: bool,
    /// Accept a medium that loses its data in a power cut, such as a file on tmpfs. Commits then
    /// have only the level placed
    #[arg(long, env = VOLATILE_MEDIUM, value_parser = FalseyValueParser::new())]
    volatile_medium: bool,
    /// Rehearse a slow disk: a file with its speed, for example `flush=400ms rate=20MB/s`, read
    /// again when it changes
    #[arg(long, value_name = "FILE")]
    rehearse_disk: Option<PathBuf>,
    #[command(flatten)]
    scrub: ScrubArguments,
    #[command(flatten)]
    probes: Probes,
}

impl UnitCommand {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        match (&self.units, &self.media, &self.trust) {
            (None, Some(media), Some(trust)) => self.serve(media, trust, invocation),
            (Some(units), None, None) => units.run(invocation),
            // Without a command, clap requires both options.
            _ => Err(Failure::usage(
                "--media and --trust run a unit here: they do not go with add, ls, drain and rm",
            )),
        }
    }

    fn serve(&self, media: &MediaSpec, trust: &Path, invocation: &Invocation) -> Result<(), Failure> {
        check_reachable(self.data, self.advertise_data.as_deref(), "--advertise-data")?;
        crate::spool::start();
        self.probes.serve(invocation.output)?;
        let mut unit = UnitConfig::new(media.clone(), self.data, invocation.rdma);
        unit.grows = grows(self.grow, media)?;
        unit.advertise_data.clone_from(&self.advertise_data);
        unit.data_tls = self.data_tls.map(Into::into);
        unit.zone = self.zone.clone().unwrap_or_default();
        unit.rdma_memory = self.rdma_memory.unwrap_or(0);
        unit.new_medium = self.new_medium;
        unit.volatile_medium = self.volatile_medium;
        unit.rehearse_disk.clone_from(&self.rehearse_disk);
        unit.scrub = Some(self.scrub.schedule());
        let mut admin = AdminConfig::new(self.admin, trust.to_owned(), self.managers.clone());
        admin.advertise.clone_from(&self.advertise_admin);
        admin.audit_log.clone_from(&self.audit_log);
        unit::run(&unit, &admin, |ready| self.print_ready(ready, media, invocation))
    }

    fn print_ready(&self, ready: &Ready, media: &MediaSpec, invocation: &Invocation) -> Result<(), Failure> {
        let Ready {
            admin,
            data,
            incarnation,
        } = ready;
        let managers: Vec<&str> = self.managers.iter().map(Name::as_str).collect();
        let event = json!({
            "event": "ready",
            "version": crate::VERSION,
            "admin": admin.to_string(),
            "data": data.to_string(),
            "media": media.to_string(),
            "incarnation": incarnation,
            "managers": managers,
        });
        invocation.output.result(&event, || {
            let managers = managers.join(", ");
            format!(
                "ready: admin {admin} for {managers}, data {data}, medium {media}, incarnation {incarnation}, build {}",
                crate::VERSION
            )
        })
    }
}

/// Checks `--grow`, and returns it.
pub(super) fn grows(is_asked: bool, media: &MediaSpec) -> Result<bool, Failure> {
    if is_asked && !matches!(media, MediaSpec::File { .. }) {
        return Err(Failure::usage(
            "only a medium in a file can grow: leave --grow out",
        ));
    }
    Ok(is_asked)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::exit::Exit;
    use crate::shared_args::Shared;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        shared: Shared,
        #[command(flatten)]
        unit: UnitCommand,
    }

    #[test]
    fn a_unit_is_run_or_the_units_of_a_manager_are_changed() {
        let parse = |words: &[&str]| Line::try_parse_from([&["unit"], words].concat());
        let serving = ["--media", "memory:size=8MiB", "--trust", "t"];
        assert!(parse(&serving).unwrap().unit.units.is_none());
        // Shared options may stand before the command.
        assert!(parse(&["--json", "add", "b:7782"]).unwrap().unit.units.is_some());
        assert!(parse(&["--trust", "t"]).is_err());
        let both = parse(&[&serving[..], &["ls"]].concat()).unwrap();
        let failure = both.unit.run(&Invocation::new(&both.shared)).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
    }
}
