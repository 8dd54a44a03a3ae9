//! The interface to the store of the directory: the list of units, the identities, and where the
//! region of each name lies. Its two implementations are in `directory/`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use outlive_layout::catalog::{AccessList, Record, RegionEntry};
use outlive_layout::{MemberRole, RegionId, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::EtcdStatus;
use tonic::async_trait;

use crate::catalog::Catalog;
use crate::error::missed_changes;
use crate::site::handover::Handover;
use crate::site::majority::{on_majority, on_most_of, too_few};
use crate::site::parts::KnownRegion;
use crate::unit::managed_unit::ManagedUnit;

/// Where the directory is kept: in the units' own catalogs, or in etcd.
#[async_trait]
pub(crate) trait DirectoryStore: Debug + Send + Sync {
    /// Makes a change of the units or identities.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE` or `ETCD_UNREACHABLE` while the store cannot be written; `LIMIT`.
    async fn change(&self, change: &DirectoryChange<'_>) -> Result<(), ControlError>;

    /// Lists a region before a unit gets it under this name. The listing stays at least until
    /// [`changed`](Self::changed) is called with [`Listed::Released`].
    ///
    /// # Errors
    /// As for [`change`](Self::change).
    async fn reserve(&self, name: &str, listing: &Listing) -> Result<(), ControlError>;

    /// The units may say something else now about the region of this name.
    fn changed(&self, name: &str, how: Listed);

    /// What the store knows about a name on a unit whose catalog was not read.
    fn whereabouts(&self, name: &str, unit: UnitId) -> Whereabouts;

    /// The units and identities, if the store has them apart from the units.
    fn copy(&self) -> Option<Arc<Catalog>> {
        None
    }

    /// How the store does, if it is a service of its own.
    fn status(&self) -> Option<EtcdStatus> {
        None
    }
}

/// Why a listing may be out of date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listed {
    /// The operation that reserved it has ended, in whatever way.
    Released,
    /// The region was deleted or renamed, or has other rights.
    Changed,
}

/// Whether a unit holds a region of some name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "etcd"), expect(dead_code, reason = "only etcd knows"))]
pub(crate) enum Whereabouts {
    /// Only the unit knows.
    Unknown,
    Absent,
    /// It probably does, with these rights.
    Listed(AccessList),
}

/// Where a region lies, and who may use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listing {
    pub(crate) region: RegionId,
    pub(crate) units: BTreeMap<UnitId, MemberRole>,
    pub(crate) access: AccessList,
}

impl Listing {
    pub(crate) fn new(entry: &RegionEntry, units: impl IntoIterator<Item = (UnitId, MemberRole)>) -> Self {
        Self {
            region: entry.region,
            units: units.into_iter().collect(),
            access: entry.access.clone(),
        }
    }

    pub(crate) fn of(region: &KnownRegion) -> Self {
        match &region.members {
            Some(members) => Self::new(region.entry(), members.units.iter().copied()),
            None => {
                let only = region.units.iter().map(|unit| (unit.id(), MemberRole::Mirror));
                Self::new(region.entry(), only)
            }
        }
    }
}

/// Keeps a region listed while units get it.
#[must_use]
pub(crate) struct Reserved<'a> {
    store: &'a dyn DirectoryStore,
    name: String,
}

impl<'a> Reserved<'a> {
    /// See [`DirectoryStore::reserve`].
    pub(crate) async fn new(
        store: &'a dyn DirectoryStore,
        name: &str,
        listing: &Listing,
    ) -> Result<Self, ControlError> {
        // First, so that a call that fails or is dropped is released, too.
        let reserved = Self {
            store,
            name: name.to_owned(),
        };
        store.reserve(name, listing).await?;
        Ok(reserved)
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.store.changed(&self.name, Listed::Released);
    }
}

/// A change of the units or identities.
pub(crate) struct DirectoryChange<'a> {
    /// The newest copy before the change.
    #[cfg_attr(not(feature = "etcd"), expect(dead_code, reason = "units have their own"))]
    pub(crate) before: Arc<Catalog>,
    /// The revision of that copy.
    pub(crate) revision: u64,
    pub(crate) records: Vec<Record>,
    /// The units that are to know it.
    pub(crate) units: &'a [Arc<ManagedUnit>],
    /// Those of them that the change adds.
    pub(crate) joining: Vec<UnitId>,
    /// How many units there are before or after it, whichever is more.
    pub(crate) count: usize,
    pub(crate) handover: Handover,
}

impl DirectoryChange<'_> {
    /// Writes the change to the units' catalogs. Done when most of them have it.
    pub(crate) async fn commit_on_units(&self) -> Result<(), ControlError> {
        let commit = |unit: Arc<ManagedUnit>| async move {
            let attachment = unit.presence().await?;
            if unit.catalog.revision() != self.revision && !self.joining.contains(&unit.id()) {
                return Err(missed_changes());
            }
            unit.commit(&attachment, self.records.clone()).await
        };
        let find = |id| {
            self.units
                .iter()
                .find(|unit| unit.id() == id)
                .cloned()
                .ok_or_else(too_few)
        };
        match self.handover {
            Handover::Any => on_most_of(self.units, self.count, commit).await,
            Handover::First(first) => {
                commit(find(first)?).await?;
                let rest = |unit: Arc<ManagedUnit>| async move {
                    match unit.id() == first {
                        true => Ok(()),
                        false => commit(unit).await,
                    }
                };
                on_most_of(self.units, self.count, rest).await
            }
            Handover::Last(last) => {
                let unit = find(last)?;
                // Nothing could be changed any more without it.
                unit.presence().await.map_err(|error| {
                    let address = unit.entry().address;
                    let message = format!("the site would depend on the unit at {address}: {error}");
                    ControlError { message, ..error }
                })?;
                let others = self.units.iter().filter(|other| other.id() != last);
                on_majority(1, others.cloned().map(commit).collect()).await?;
                commit(unit).await
            }
        }
    }
}
