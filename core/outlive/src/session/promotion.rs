//! An operator's order to continue a mirrored region whose newest sets are unreachable.

use std::time::Duration;

use outlive_proto::v1;

use super::{Session, label};
use crate::layers::Declaration;
use crate::link::LinkError;
use crate::status::RegionId;
use crate::{Error, Level, Result, mirror};

/// How long to try to give the region up afterwards.
const CLOSING: Duration = Duration::from_secs(5);

/// The result of [`Session::promote`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Promotion {
    /// The generation that the region has now.
    pub generation: u64,
    /// Whether committed sets are lost: all after the last one that the region has now. `false` if
    /// a unit that has everything could be reached after all.
    pub loses: bool,
}

impl Session {
    /// Continues a mirrored region from the mirror on `unit`, which lacks committed sets, because
    /// the units that have them are gone permanently. The missing sets are lost, also if such a
    /// unit comes back. If one can be reached, nothing is lost, and `unit` is resynced. A majority
    /// of the members must be reachable.
    ///
    /// # Errors
    /// [`Error::Owned`] while the region has a live owner; [`Error::Unreachable`] with too few
    /// members; [`Error::Invalid`] for a region with one copy.
    pub fn promote(&self, name: &str, unit: &[u8]) -> Result<Promotion> {
        let invalid = |reason: &str| Error::Invalid {
            reason: reason.to_owned(),
        };
        let unit = unit.try_into().map_err(|_| invalid("a unit's id has 16 bytes"))?;
        let request = v1::OpenRegionRequest {
            name: name.to_owned(),
            role: v1::Role::Primary.into(),
            take_over: false,
            owner: label(""),
            mirrors: true,
            scrubs: false,
            declaration: Some(Declaration::maintenance().to_proto(false)),
        };
        let opened = self.open(name, self.options.retry_for, request)?;
        if opened.members.is_empty() {
            return Err(invalid(
                "the region has one copy, so there is no other to go on from",
            ));
        }
        let generation = opened.generation;
        let id = opened
            .region
            .as_ref()
            .and_then(|region| region.id.as_slice().try_into().ok());
        let id = RegionId(id.unwrap_or_default());
        let promoted = mirror::connect_accepting_loss(self.control.transport(), opened, unit);
        let promoted = promoted.and_then(|(mut granted, loses)| {
            let level = match granted.link.persist {
                Some(_) => Level::Persistent,
                None => Level::Placed,
            };
            granted.link.own(level, false)?;
            Ok(loses)
        });
        // The next owner need not take the region over.
        let closed = self.close_region(name, id, generation, CLOSING);
        let loses = promoted.map_err(|error| self.unreachable(error, name))?;
        closed?;
        Ok(Promotion { generation, loses })
    }

    fn unreachable(&self, error: LinkError, name: &str) -> Error {
        match error {
            LinkError::Refused(refusal) => Error::from_refusal(&refusal, name),
            LinkError::Lost(error) => Error::Unreachable {
                what: "the region",
                address: name.to_owned(),
                tried: Duration::ZERO,
                reason: crate::link::describe(&error),
            },
        }
    }
}
