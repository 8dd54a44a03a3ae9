//! Trust folders for units on other hosts, in the manager's trust folder: ready to be copied there.
//!
//! A host gets a key of its own and never that of the authority, so it cannot pass for another unit
//! or issue certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use outlive_identity::durable::{self, Mode};
use outlive_identity::{Folder, Party};

use super::hosts;
use crate::ServerError;

/// The first certificate lasts as long as the authority that signs it, because units of earlier
/// releases cannot be renewed.
const VALIDITY: Duration = Duration::from_secs(3650 * 24 * 3600);

/// The folder for the unit at `address` (`host:port`), in the manager's trust folder.
#[must_use]
pub fn folder_of(address: &str) -> PathBuf {
    Path::new("units").join(hosts::host(address))
}

/// Creates the folder for the unit at `address`, and the manager's own certificate, unless they
/// exist. Does nothing if the operator's own authority signs certificates.
pub(super) fn prepare(trust: &Folder, address: &str) -> Result<(), ServerError> {
    let host = hosts::host(address);
    let path = trust.path().join(folder_of(address));
    let Some(authority) = trust.authority()?.filter(|_| hosts::can_be_certified(host)) else {
        return Ok(());
    };
    if !trust.has_key(Party::Manager) {
        Folder::prepare(trust.path(), &[Party::Manager], &[])?;
    }
    if path.exists() {
        return Ok(());
    }
    let issued = authority.issue_server(&Party::Unit.name(), &[host.to_owned()], VALIDITY)?;
    let failed = ServerError::file("make the folder", &path);
    let units = path.parent().expect("it is in the folder `units`");
    durable::create_folder(units, 0o777).map_err(failed)?;
    // Renamed when it is complete, so that an operator cannot copy half of it.
    let new = tempfile::tempdir_in(units).map_err(failed)?;
    let roots = trust.roots_pem()?;
    let files = [
        ("authority.pem", &roots, 0o644),
        ("unit.pem", &issued.certificate_pem, 0o644),
        ("unit.key.pem", &*issued.key_pem, 0o600),
    ];
    for (name, text, mode) in files {
        durable::replace(&new.path().join(name), text.as_bytes(), Mode::Exactly(mode)).map_err(failed)?;
    }
    fs::rename(new.keep(), &path).map_err(failed)?;
    durable::sync_folder(units).map_err(failed)?;
    tracing::info!(folder = %path.display(), "made a trust folder for a unit: copy it to the unit's host");
    Ok(())
}
