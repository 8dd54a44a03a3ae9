//! Where a unit's scrub has found damage.

use outlive_proto::v1;

/// The place of one [finding](crate::status::BackgroundScrub::findings).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamagePlace {
    /// The region's name. Empty for a part of no region.
    pub region: String,
    /// What is damaged.
    pub part: DamagedPart,
}

/// The parts of a medium that are repaired in different ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DamagedPart {
    /// The unit's catalog.
    Catalog,
    /// A region's metadata page.
    MetadataPage,
    /// The contents of a directory's files.
    Files,
    /// Any other part, such as a set.
    Other,
}

impl DamagePlace {
    pub(super) fn from_proto(place: v1::DamagePlace) -> Self {
        Self {
            part: match place.part() {
                v1::DamagedPart::Catalog => DamagedPart::Catalog,
                v1::DamagedPart::MetadataPage => DamagedPart::MetadataPage,
                v1::DamagedPart::Files => DamagedPart::Files,
                v1::DamagedPart::Unspecified => DamagedPart::Other,
            },
            region: place.region,
        }
    }
}
