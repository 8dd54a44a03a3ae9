//! The directory in the units' own catalogs, for sites that run no other service.

use outlive_layout::UnitId;
use outlive_proto::ControlError;
use tonic::async_trait;

use crate::directory::election::Election;
use crate::site::store::{DirectoryChange, DirectoryStore, Listed, Listing, Whereabouts};

/// A change is made when most units have it. The units list each other's names
/// (`site/name_lists.rs`).
#[derive(Debug)]
pub(super) struct Catalogs;

#[async_trait]
impl DirectoryStore for Catalogs {
    async fn change(&self, change: &DirectoryChange<'_>) -> Result<(), ControlError> {
        change.commit_on_units().await
    }

    async fn reserve(&self, _name: &str, _listing: &Listing) -> Result<(), ControlError> {
        Ok(())
    }

    fn changed(&self, _name: &str, _how: Listed) {}

    fn whereabouts(&self, _name: &str, _unit: UnitId) -> Whereabouts {
        Whereabouts::Unknown
    }
}

impl Election for Catalogs {}
