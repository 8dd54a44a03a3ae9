//! The directory: what spans the units. It has the list of units, the identities, and where
//! the region of each name lies.
//!
//! A [`DirectoryStore`](crate::site::store::DirectoryStore) decides whether a change is made. Each
//! unit also gets a copy of the list and the identities, to check connections while no manager is
//! there. Of all copies, the one with the highest revision counts.
//!
//! Generations, owners and the mirrors in sync are not in the directory. So no open, commit or
//! takeover waits for its store.

mod catalogs;
pub(crate) mod election;
#[cfg(feature = "etcd")]
pub(crate) mod etcd;
pub(crate) mod standby;

use std::sync::Arc;

use outlive_proto::ControlError;
use tokio::sync::watch;

use self::catalogs::Catalogs;
use crate::UnitNetwork;
use crate::directory::election::Election;

/// Opens the store that `network` names, for the manager `name`. `rights` is told of changes of
/// identities.
///
/// # Errors
/// `SUPERSEDED` if another manager has the store; `ETCD_UNREACHABLE`; `INVALID` for a store that
/// this build cannot read.
#[cfg_attr(
    not(feature = "etcd"),
    expect(unused_variables, reason = "only etcd is opened")
)]
pub(crate) async fn open(
    network: Option<&UnitNetwork>,
    name: &str,
    rights: &watch::Sender<u64>,
) -> Result<Arc<dyn Election>, ControlError> {
    #[cfg(feature = "etcd")]
    if let Some(options) = network.and_then(|network| network.etcd.as_ref()) {
        return Ok(Arc::new(etcd::Etcd::open(options, name, rights.clone()).await?));
    }
    Ok(Arc::new(Catalogs))
}
