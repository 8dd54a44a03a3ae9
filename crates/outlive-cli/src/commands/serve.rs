//! `outlive serve`: runs unit and manager in one process.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use outlive_media::MediaSpec;
use outlive_server::daemon::UnitConfig;
use outlive_server::daemon::serve::{self, Ready};
use outlive_server::files::home_folder;
use serde_json::json;

use super::control::{ControlArguments, add_contacts, check_reachable, contacts_text};
use super::scrub_arguments::ScrubArguments;
use super::unit::grows;
use crate::background::Background;
use crate::data_tls::DataTls;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::listening_address;
use crate::output::Output;
use crate::users::end_without_users;

/// Name of a background server's log, in its trust folder.
const LOG: &str = "server.log";

/// Run a persistent memory unit and its manager
///
/// Prints one line when it is ready. The first start makes a development authority in the trust
/// folder, the server's certificate and a first administrator, and writes the context file with
/// which other commands and the library find the server and authenticate. SIGTERM and Ctrl-C end
/// it cleanly; SIGHUP reloads the certificates. After kill -9 and a restart nothing committed is
/// missing, and clients reconnect by themselves.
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
    #[command(flatten)]
    control: ControlArguments,
    /// Address for data; port 0 takes a free one
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7781", value_parser = listening_address)]
    data: SocketAddr,
    /// Address at which clients reach --data, if they cannot use that one
    #[arg(long, value_name = "HOST:PORT")]
    advertise_data: Option<String>,
    /// Encrypt data connections; default: require, or off where --data and --advertise-data are
    /// loopback addresses
    #[arg(long, value_name = "WHEN")]
    data_tls: Option<DataTls>,
    /// Folder of authority, certificates and keys; default: beside the medium's file (PATH.trust),
    /// else beside the context file
    #[arg(long, value_name = "DIR")]
    trust: Option<PathBuf>,
    /// Begin with an empty medium where there is none and one was served before
    #[arg(long)]
    new_medium: bool,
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
    background: Background,
}

impl Serve {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if self.background.is_wanted() {
            return self.background.start();
        }
        self.background.enter()?;
        self.control.check(&[])?;
        check_reachable(self.data, self.advertise_data.as_deref(), "--advertise-data")?;
        let control = self.control.config(invocation)?;
        let mut unit = UnitConfig::new(self.media()?, self.data, invocation.rdma);
        unit.grows = grows(self.grow || self.media.is_none(), &unit.media)?;
        unit.advertise_data.clone_from(&self.advertise_data);
        unit.data_tls = self.data_tls.map(Into::into);
        unit.new_medium = self.new_medium;
        unit.rehearse_disk.clone_from(&self.rehearse_disk);
        unit.scrub = Some(self.scrub.schedule());
        serve::run(&unit, &control, self.trust.as_deref(), |ready| {
            let log = self.background.log(ready.contacts.trust.join(LOG))?;
            self.while_locked.as_deref().map_or(Ok(()), end_without_users)?;
            print_ready(ready, &unit.media, invocation.output)?;
            log.map_or(Ok(()), |log| log.take_over_output(invocation.output))
        })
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
            size: Some(1 << 30),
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
