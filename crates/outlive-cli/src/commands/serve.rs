//! `outlive serve`: runs unit and manager in one process.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::Args;
use clap::builder::FalseyValueParser;
use outlive_media::MediaSpec;
use outlive_proto::location::parse_zone;
use outlive_server::daemon::host::{self, HostConfig};
use outlive_server::daemon::serve::{self, Ready};
use outlive_server::daemon::{ControlConfig, UnitConfig};
use outlive_server::files::home_folder;
use outlive_server::node::volatile::VOLATILE_MEDIUM;
use serde_json::json;

use super::control::{ControlArguments, add_contacts, check_reachable, contacts_text};
use super::host_events;
use super::recover::Recover;
use super::scrub_arguments::ScrubArguments;
use super::unit::grows;
use crate::background::Background;
use crate::data_tls::DataTls;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::{check_contact, listening_address};
use crate::output::Output;
use crate::pod::Probes;
use crate::quantity::parse_size;
use crate::users::end_without_users;

/// Name of a background server's log, in its trust folder.
const LOG: &str = "server.log";
const DATA: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7781);
/// First size of a medium that is given none.
const MEDIUM_BYTES: u64 = 1 << 30;

/// Run a server: a unit, which stores regions, and its manager
///
/// Prints one line when it is ready. The first start makes a certificate authority in the trust
/// folder, the server's certificate and a first administrator, and writes the context file with
/// which other commands and the library find the server and authenticate. SIGTERM and Ctrl-C end
/// it cleanly; SIGHUP reloads the certificates. After kill -9 and a restart nothing committed is
/// missing, and clients reconnect by themselves.
///
/// With --site it is the first host of a site, and says how the others --join. Three hosts survive
/// the loss of any one. A host remembers its site and its addresses, so a restart needs neither
/// option. Started with another --site, it moves there with its data. If most hosts are lost,
/// --recover makes a site from the medium of any one.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Where the bytes are: file:PATH,size=1GiB (made on first use, grown to a larger size),
    /// memory:size=1GiB, or persistent memory: dax:/dev/dax0.0, or dax:PATH,size=1GiB on a file
    /// system mounted with DAX; default: file:$HOME/.outlive/unit.media,size=1GiB with --grow
    #[arg(long, value_name = "MEDIUM")]
    media: Option<MediaSpec>,
    /// Let the medium's file grow by itself when regions need room, as long as its disk keeps a
    /// margin; size= is then the least that it has
    #[arg(long)]
    grow: bool,
    /// Let clients use RDMA with a medium in a file, and pin at most this much memory for it. A
    /// region takes its size and 4 KiB while an RDMA client uses it; those that do not fit use TCP
    #[arg(long, value_name = "SIZE", env = "OUTLIVE_RDMA_MEMORY", value_parser = parse_size)]
    rdma_memory: Option<u64>,
    /// Be a host of a site, which the others reach by this name or address; without --join, the
    /// first one. It listens on PORT (7780) for control, and on the next two for data and managers.
    /// A host's medium file needs no size=, and then grows
    #[arg(long, value_name = "HOST[:PORT]")]
    site: Option<String>,
    /// Let a new site hold regions before a second host has joined. Give it once, and never to a
    /// reinstalled host, which needs --join. A site on a loopback address does not need it
    #[arg(long, conflicts_with = "join")]
    new_site: bool,
    /// Join the site of this token, or of the token in this file (`outlive host invite`); without
    /// --site, this host uses the local address from which it reaches that site. Other users see
    /// arguments with `ps`, so prefer the file or the variable
    #[arg(long, value_name = "TOKEN", env = "OUTLIVE_JOIN", hide_env_values = true)]
    join: Option<String>,
    /// Join as a small host that only votes: it gets no mirrors, no manager and no context file,
    /// nor the key of the site's authority. It remembers that
    #[arg(long, conflicts_with_all = ["new_site", "peer", "recover"])]
    witness: bool,
    /// Another host of this site, by its new --site, for when the others have new addresses too;
    /// may be repeated. For a host with its own --admin, give that port
    #[arg(long, value_name = "HOST[:PORT]")]
    peer: Vec<String>,
    /// Availability zone or rack of this host: a region's members go to different zones. The site
    /// remembers it
    #[arg(long, value_name = "NAME", env = "OUTLIVE_ZONE", value_parser = parse_zone)]
    zone: Option<String>,
    #[command(flatten)]
    recover: Recover,
    /// Address at which a host's unit listens for managers
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    admin: Option<SocketAddr>,
    #[command(flatten)]
    control: ControlArguments,
    /// Address for data; port 0 takes a free one; default: 127.0.0.1:7781
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    data: Option<SocketAddr>,
    /// Address at which clients reach --data, if they cannot use that one
    #[arg(long, value_name = "HOST:PORT")]
    advertise_data: Option<String>,
    /// Encrypt data connections; default: require, or off if --data and --advertise-data are
    /// loopback addresses
    #[arg(long, value_name = "WHEN")]
    data_tls: Option<DataTls>,
    /// Folder of authority, certificates and keys; default: beside the medium's file (PATH.trust),
    /// else beside the context file
    #[arg(long, value_name = "DIR")]
    trust: Option<PathBuf>,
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
    /// End when no other process has a lock on this file
    #[arg(long, hide = true, value_name = "FILE")]
    while_locked: Option<PathBuf>,
    #[command(flatten)]
    scrub: ScrubArguments,
    #[command(flatten)]
    probes: Probes,
    #[command(flatten)]
    background: Background,
}

impl Serve {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        // Before the process leaves the terminal at which it asks.
        if self.recover.is_wanted() && !self.background.is_entered() {
            let (trust, unit, _) = self.configs(invocation)?;
            let config = self.host_config(trust, invocation)?;
            if self.recover.run(&config, &unit, invocation.output)?.is_break() {
                return Ok(());
            }
        }
        if self.background.is_wanted() {
            return self.background.start();
        }
        self.background.enter()?;
        crate::spool::start();
        self.probes.serve(invocation.output)?;
        let (trust, unit, control) = self.configs(invocation)?;
        if !self.peer.is_empty() && self.join.is_none() && !host::is_host(&trust) {
            return Err(Failure::usage(format!(
                "--peer is for a host that belongs to a site, and {} has no site.json: a new host needs --join",
                trust.display()
            )));
        }
        if self.witness && self.join.is_none() && !host::is_host(&trust) {
            return Err(Failure::usage(
                "--witness is for a host that joins a site: add --join",
            ));
        }
        if self.site.is_some() || self.join.is_some() || host::is_host(&trust) || host::is_joining(&trust) {
            return self.run_host(trust, unit, control, invocation);
        }
        if self.admin.is_some() {
            return Err(Failure::usage(
                "--admin is for a host of a site: add --site or --join",
            ));
        }
        if self.new_site {
            return Err(Failure::usage(
                "--new-site is for the first host of a site: add --site",
            ));
        }
        self.control.check(&[])?;
        check_reachable(unit.data, self.advertise_data.as_deref(), "--advertise-data")?;
        serve::run(&unit, &control, Some(&trust), |ready| {
            let log = self.background.log(ready.contacts.trust.join(LOG))?;
            self.while_locked.as_deref().map_or(Ok(()), end_without_users)?;
            print_ready(ready, &unit.media, invocation.output)?;
            log.map_or(Ok(()), |log| log.take_over_output(invocation.output))
        })
    }

    fn run_host(
        &self,
        trust: PathBuf,
        mut unit: UnitConfig,
        control: ControlConfig,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let config = self.host_config(trust, invocation)?;
        if let MediaSpec::File {
            path,
            size: size @ None,
        } = &mut unit.media
        {
            let exists = path.metadata().is_ok_and(|file| file.len() > 0);
            *size = (!exists).then_some(MEDIUM_BYTES);
            unit.grows = true;
        }
        let (media, output) = (unit.media.clone(), invocation.output);
        host::run(&config, unit, control, |event| {
            let trust = match &event {
                host::Event::Serving(serving) if serving.is_first => serving.contacts.trust,
                host::Event::Voting(_) => &config.trust,
                _ => return host_events::print(&event, &media, output),
            };
            let log = self.background.log(trust.join(LOG))?;
            self.while_locked.as_deref().map_or(Ok(()), end_without_users)?;
            host_events::print(&event, &media, output)?;
            log.map_or(Ok(()), |log| log.take_over_output(output))
        })
    }

    /// The trust folder, and the options of unit and manager.
    fn configs(&self, invocation: &Invocation) -> Result<(PathBuf, UnitConfig, ControlConfig), Failure> {
        let control = self.control.config(invocation)?;
        let mut unit = UnitConfig::new(self.media()?, self.data.unwrap_or(DATA), invocation.rdma);
        unit.grows = grows(self.grow || self.media.is_none(), &unit.media)?;
        unit.advertise_data.clone_from(&self.advertise_data);
        unit.data_tls = self.data_tls.map(Into::into);
        unit.zone = self.zone.clone().unwrap_or_default();
        unit.rdma_memory = self.rdma_memory.unwrap_or(0);
        unit.new_medium = self.new_medium;
        unit.volatile_medium = self.volatile_medium;
        unit.rehearse_disk.clone_from(&self.rehearse_disk);
        unit.scrub = Some(self.scrub.schedule());
        let trust = self.trust.clone();
        let trust = trust.unwrap_or_else(|| serve::default_trust(&unit.media, &control.context));
        Ok((trust, unit, control))
    }

    fn host_config(&self, trust: PathBuf, invocation: &Invocation) -> Result<HostConfig, Failure> {
        self.control.check_others()?;
        let mut config = HostConfig::new(trust, invocation.retry_for);
        config.token.clone_from(&self.join);
        config.peers.clone_from(&self.peer);
        (config.new_site, config.witness) = (self.new_site, self.witness);
        let given = &mut config.given;
        given.name.clone_from(&self.site);
        (given.control, given.data, given.admin) = (self.control.control, self.data, self.admin);
        given
            .advertise_control
            .clone_from(&self.control.advertise_control);
        given.advertise_data.clone_from(&self.advertise_data);
        for (option, address) in [
            ("--advertise-control", &given.advertise_control),
            ("--advertise-data", &given.advertise_data),
        ] {
            address
                .iter()
                .try_for_each(|address| check_contact(option, address))?;
        }
        Ok(config)
    }

    fn media(&self) -> Result<MediaSpec, Failure> {
        if let Some(media) = &self.media {
            return Ok(media.clone());
        }
        let home = home_folder().ok_or_else(|| {
            Failure::usage("HOME is not set: name the medium with --media file:PATH,size=1GiB")
        })?;
        Ok(MediaSpec::File {
            path: home.join("unit.media"),
            size: Some(MEDIUM_BYTES),
        })
    }
}

fn print_ready(ready: &Ready<'_>, media: &MediaSpec, output: Output) -> Result<(), Failure> {
    let Ready {
        control,
        data,
        incarnation,
        contacts,
    } = ready;
    let mut event = json!({
        "event": "ready",
        "control": control,
        "data": data.to_string(),
        "media": media.to_string(),
        "incarnation": incarnation,
    });
    add_contacts(&mut event, contacts);
    output.result(&event, || {
        let contacts = contacts_text(contacts);
        format!(
            "ready: control {control}, data {data}, medium {media}, incarnation {incarnation}, {contacts}"
        )
    })
}
