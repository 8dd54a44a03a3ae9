//! The way back into a running site that has no administrator left.
//!
//! The proof is the authority's key, which gives every identity anyway.

use std::path::Path;
use std::time::Duration;

use outlive::Context;
use outlive_identity::Folder;
use outlive_manager::RECOVERY;

use crate::ServerError;
use crate::daemon::host::record::Record;

/// The certificate is never stored, and only has to outlast one command.
const VALIDITY: Duration = Duration::from_secs(600);

/// The control addresses of the hosts that a trust folder knows. Empty unless it is a host's.
///
/// # Errors
/// A [`ServerError`] if the folder's record cannot be read.
pub fn managers(trust: &Path) -> Result<Vec<String>, ServerError> {
    Ok(Record::load(trust)?
        .map(|record| record.list().managers())
        .unwrap_or_default())
}

/// A context that may issue identities at `control`; `None` without the authority's key.
///
/// # Errors
/// A [`ServerError`] if the folder cannot be read.
///
/// # Panics
/// Never: the identity's name is valid.
pub fn context(trust: &Path, control: String) -> Result<Option<Context>, ServerError> {
    let folder = Folder::open(trust, &[])?;
    let Some(authority) = folder.authority()? else {
        return Ok(None);
    };
    let credentials = authority.issue_client(&RECOVERY.parse().expect("a valid name"), VALIDITY)?;
    Ok(Some(Context::new(control, folder.roots_pem()?, credentials)))
}
