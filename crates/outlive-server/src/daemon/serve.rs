//! `outlive serve`: a unit and its manager in one process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use outlive_identity::Party;
use outlive_media::{DaxMedia, FileMedia, MediaError, MediaSpec};

use super::control::{ControlFiles, supervise};
use super::served::ServedMedium;
use super::signals::Signals;
use super::unit_trust::UnitTrust;
use super::{
    Contacts, ContextFile, ControlConfig, Every, RENEW, UnitConfig, in_sync, leaving, probes, process,
    service,
};
use crate::node::Node;
use crate::{ServerError, files};

/// A server that has begun to serve.
#[derive(Debug)]
pub struct Ready<'a> {
    /// The control address for clients.
    pub control: &'a str,
    /// Address of the data listener.
    pub data: SocketAddr,
    /// The unit's incarnation.
    pub incarnation: u64,
    /// The server's other addresses, and its files.
    pub contacts: Contacts<'a>,
}

/// Runs the server. Without `trust`, the trust folder is beside the medium's file, or else beside
/// the context file.
///
/// Before it ends, it waits for mirrored regions that still need the unit. It then closes listeners
/// and connections, and persists everything that was placed.
///
/// # Errors
/// A [`ServerError`], or the error of `ready`.
pub fn run<E: From<ServerError>>(
    unit: &UnitConfig,
    control: &ControlConfig,
    trust: Option<&Path>,
    ready: impl FnOnce(&Ready<'_>) -> Result<(), E>,
) -> Result<(), E> {
    process::prepare();
    let context = &control.context;
    context.check_writable()?;
    let vacant = context.check_vacant(|_| false);
    vacant.map_err(|error| in_use(&unit.media).unwrap_or(error))?;
    let trust = trust.map_or_else(|| default_trust(&unit.media, context), Path::to_owned);
    let served = unit.check_records(&trust, Some(context))?;
    served.iter().try_for_each(ServedMedium::check_site)?;
    make_folder(&unit.media)?;

    let volume = unit.open_medium()?;
    let files = ControlFiles::prepare(&trust, control, &[], &[])?;
    let options = files.options()?;
    let node = Node::start(|own| unit.unit(volume, own, &options.audit), unit.data)?;
    let _in_sync = in_sync::require(node.unit());
    let scrub = unit.start_scrub(node.unit())?;
    let others = UnitTrust::new(&files.trust, Party::Unit.name()).network("");
    let mut active = node.manage(options, Some(others))?;
    let mut signals = Signals::catch_in(&active.runtime)?;

    let id = node.unit().volume().geometry().unit;
    served.iter().for_each(|served| served.record(id));
    let address = control.advertised(active.address());
    let context = files.write_context(&address, &[])?;
    ready(&Ready {
        control: &address,
        data: node.data(),
        incarnation: node.unit().incarnation(),
        contacts: files.contacts(context, active.options.metrics),
    })?;
    let _primary = probes::primary_unless(|| None);
    service::ready(&format!("serving control {address}, data {}", node.data()));

    let record_time = || served.iter().for_each(|served| served.record_time(id));
    let still_served = Every::new(RENEW);
    let (runtime, supervised) = supervise(&mut active);
    let ended = runtime.block_on(supervised.await_end(&mut signals, || {
        files.maintain();
        if still_served.is_due() {
            record_time();
        }
    }));

    service::stopping();
    record_time();
    drop(scrub);
    runtime.block_on(leaving::await_dispensable(node.unit(), &mut signals));
    active.stop(|| node.unit().close()).map_err(ServerError::Close)?;
    Ok(ended?)
}

/// The trust folder of a server that is given none.
#[must_use]
pub fn default_trust(media: &MediaSpec, context: &ContextFile) -> PathBuf {
    // A device's folder is no place for files.
    let beside = file_of(media).unwrap_or(context.path());
    let mut name = beside.file_name().unwrap_or_default().to_owned();
    name.push(".trust");
    beside.with_file_name(name)
}

fn file_of(media: &MediaSpec) -> Option<&Path> {
    media.path().filter(|path| !DaxMedia::is_device(path))
}

/// Creates the folder for a medium that may have to be created.
pub(super) fn make_folder(media: &MediaSpec) -> Result<(), ServerError> {
    if let MediaSpec::File { path, size: Some(_) }
    | MediaSpec::Dax {
        path, size: Some(_), ..
    } = media
    {
        let folder = files::folder_of(path);
        std::fs::create_dir_all(folder).map_err(ServerError::file("make the folder", folder))?;
    }
    Ok(())
}

/// The error if the running server uses this medium. Then the medium, and not the context file, is
/// what prevents a second start.
fn in_use(media: &MediaSpec) -> Option<ServerError> {
    let error = FileMedia::open_for_check(file_of(media)?, false).err()?;
    matches!(error, MediaError::InUse { .. }).then_some(ServerError::Medium(error))
}
