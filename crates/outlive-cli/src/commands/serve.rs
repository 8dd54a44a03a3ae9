//! `outlive serve`: runs unit and manager in one process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use outlive_media::{DaxMedia, FileMedia, MediaError, MediaSpec, UnitId};
use serde_json::json;

use super::control::{ControlArguments, Trusted, check_reachable};
use crate::background::Background;
use crate::data_tls::DataTls;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::files::{self, home_folder};
use crate::invocation::Invocation;
use crate::listening::listening_address;
use crate::server::scrub::ScrubArguments;
use crate::server::served::ServedMedium;
use crate::server::{Every, RENEW, Server, ServerOptions, process};
use crate::service;

/// Name of a background server's log, in its trust folder.
const LOG: &str = "server.log";

/// Run a persistent memory unit and its manager
///
/// Prints one line when it is ready. The first start makes a development authority in the trust
/// folder, the server's certificate and a first administrator, and writes the context file with
/// which other commands and the library find the server and prove who asks. SIGTERM and Ctrl-C end
/// it cleanly; SIGHUP reads the certificates anew. After kill -9 and a restart nothing committed is
/// missing, and clients reconnect by themselves.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Where the bytes are: file:PATH,size=1GiB (made on first use, reopened later),
    /// memory:size=1GiB, or persistent memory: dax:/dev/dax0.0, or dax:PATH,size=1GiB on a file
    /// system mounted with DAX; default: file:$HOME/.outlive/unit.media,size=1GiB
    #[arg(long, value_name = "MEDIUM")]
    media: Option<MediaSpec>,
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
        process::prepare();
        let context_file = invocation.context_file()?;
        context_file.check_writable()?;
        let media = self.media()?;
        context_file
            .check_vacant(|_| false)
            .map_err(|failure| in_use(&media).unwrap_or(failure))?;
        let trust = self.trust_path(&media, context_file.path());
        let served = ServedMedium::of(&media, &trust, Some(&context_file));
        if let Some(served) = served.as_ref().filter(|_| !self.new_medium) {
            served.check()?;
        }
        make_folder(&media)?;
        let options = ServerOptions {
            media: media.clone(),
            data: self.data,
            advertise_data: self.advertise_data.clone(),
            data_tls: self.data_tls.map(Into::into),
            rdma: invocation.rdma,
            rehearse_disk: self.rehearse_disk.clone(),
            scrub: self.scrub.clone(),
        };
        let mut trusted = None;
        let mut log = None;
        let mut server = Server::start(options, || {
            let prepared = Trusted::prepare(&trust, &self.control, &[], &[], context_file)?;
            log = self.background.log(prepared.folder.path().join(LOG))?;
            trusted.insert(prepared).options(&self.control)
        })?;
        let trusted = trusted.expect("a server that started has asked for it");
        let unit = server.unit_id();
        let remember = |how: fn(&ServedMedium, UnitId)| served.iter().for_each(|served| how(served, unit));
        remember(ServedMedium::remember);
        let control = self.control.advertised(server.control());
        let context = trusted.write_context(&control, &[])?;
        let metrics = server
            .metrics()
            .map(|address| format!("http://{address}/metrics"));
        let mut value = json!({
            "event": "ready",
            "control": control,
            "data": server.data().to_string(),
            "metrics": metrics,
            "context": context,
            "trust": trusted.folder.path(),
            "media": media.to_string(),
            "incarnation": server.incarnation(),
        });
        if let Some(url) = trusted.console_url() {
            value["console"] = url.into();
        }
        invocation.output.result(&value, || {
            let mut line = format!(
                "ready: control {control}, data {}, medium {media}, incarnation {}, trust {}",
                server.data(),
                server.incarnation(),
                trusted.folder.path().display()
            );
            for (what, said) in [
                ("context", context.map(|path| path.display().to_string())),
                ("metrics", metrics.clone()),
                ("console", trusted.console_url().map(str::to_owned)),
            ] {
                if let Some(said) = said {
                    line.push_str(&format!(", {what} {said}"));
                }
            }
            line
        })?;
        if let Some(log) = log {
            log.take_over_output(invocation.output)?;
        }
        service::ready(&format!("serving control {control}, data {}", server.data()));
        let still_served = Every::new(RENEW);
        let ended = server.await_end(|| {
            trusted.look_after();
            if still_served.is_due() {
                remember(ServedMedium::remember_time);
            }
        });
        service::stopping();
        remember(ServedMedium::remember_time);
        server.stop()?;
        ended
    }

    fn trust_path(&self, media: &MediaSpec, context: &Path) -> PathBuf {
        if let Some(path) = &self.trust {
            return path.clone();
        }
        // A device's folder is no place for files.
        let beside = media
            .path()
            .filter(|path| !DaxMedia::is_device(path))
            .unwrap_or(context);
        let mut name = beside.file_name().unwrap_or_default().to_owned();
        name.push(".trust");
        beside.with_file_name(name)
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

/// Creates the folder for a medium that may have to be created.
fn make_folder(media: &MediaSpec) -> Result<(), Failure> {
    if let MediaSpec::File { path, size: Some(_) }
    | MediaSpec::Dax {
        path, size: Some(_), ..
    } = media
    {
        let folder = files::folder_of(path);
        std::fs::create_dir_all(folder).map_err(|error| Failure::file("make the folder", folder, &error))?;
    }
    Ok(())
}

/// The error if the running server uses this medium. Then the medium, and not the context file, is
/// what prevents a second start.
fn in_use(media: &MediaSpec) -> Option<Failure> {
    let path = media.path().filter(|path| !DaxMedia::is_device(path))?;
    let error = FileMedia::open_for_check(path, false).err()?;
    matches!(error, MediaError::InUse { .. }).then(|| Failure::from_error(Exit::MediaFailed, &error))
}
