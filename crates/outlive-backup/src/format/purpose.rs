//! What a region was declared to be for, with the codes of the catalog, and how it is mirrored.

use outlive::layers::{Content, Duty};
use outlive::status::{PurposeView, RegionView};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Purpose {
    pub(crate) content: u64,
    pub(crate) parent: String,
    pub(crate) duty: u64,
    pub(crate) members: u64,
    pub(crate) is_paused: bool,
    pub(crate) max_backup_age_s: u64,
}

impl From<&PurposeView> for Purpose {
    fn from(purpose: &PurposeView) -> Self {
        Self {
            content: purpose.content.map_or(0, Content::code),
            parent: purpose.parent.clone(),
            duty: purpose.duty.map_or(0, Duty::code),
            members: purpose.members,
            is_paused: purpose.is_paused,
            max_backup_age_s: purpose.max_backup_age.map_or(0, |age| age.as_secs()),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Copies {
    /// 0 for a single copy that nobody has asked for.
    pub(crate) copies: u32,
    pub(crate) min_copies: u32,
}

impl From<&RegionView> for Copies {
    fn from(region: &RegionView) -> Self {
        let is_chosen = region.copies > 1 || region.single_copy.as_ref().is_some_and(|it| it.is_intended);
        Self {
            copies: if is_chosen { region.copies } else { 0 },
            min_copies: region.min_copies,
        }
    }
}
