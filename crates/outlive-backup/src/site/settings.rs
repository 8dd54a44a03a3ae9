//! Takes a region's settings from the original, and gives them to the restored region.

use std::time::Duration;

use outlive::admin::AccessRight;
use outlive::status::RegionView;
use outlive::writing::RegionKind;
use outlive::{RegionSpec, Session};
use outlive_proto::v1::RegionPurpose;

use super::description::{Layout, Settings};
use crate::Result;
use crate::format::layer;
use crate::format::purpose::Copies;

impl Settings {
    pub(super) fn of(region: &RegionView) -> Self {
        let Copies { copies, min_copies } = region.into();
        Self {
            id: region.id.0,
            is_raw: region.kind == RegionKind::Raw,
            size: region.size,
            slots: region.slots,
            layout: Layout {
                max_snapshot: region.max_snapshot,
                ..Layout::default()
            },
            copies,
            min_copies,
            owners: region.may_own.clone(),
            readers: region.may_read.clone(),
            purpose: (&region.purpose).into(),
        }
    }

    /// An empty region like it.
    pub(super) fn spec(&self) -> RegionSpec {
        RegionSpec::checkpoint(self.size)
            .slots(self.slots)
            .max_snapshot(self.layout.max_snapshot)
            .raw_part(self.layout.raw_bytes)
            .keep_for(Duration::from_secs(self.layout.keep_for_s))
    }

    /// Stands for the original and for the moment that is restored.
    pub(super) fn restore_mark(&self, at_ms: Option<u64>) -> u64 {
        layer::sum(&[&self.id[..], &at_ms.unwrap_or(0).to_le_bytes()].concat()).max(1)
    }

    pub(super) fn purpose(&self, restore_mark: u64) -> RegionPurpose {
        let purpose = &self.purpose;
        RegionPurpose {
            content: purpose.content,
            parent: purpose.parent.clone(),
            duty: purpose.duty,
            members: purpose.members,
            paused: purpose.is_paused,
            max_backup_age_s: purpose.max_backup_age_s,
            restore_mark,
            ..RegionPurpose::default()
        }
    }

    /// Gives its owners and readers their rights to the region `name`.
    pub(super) fn grant(&self, session: &Session, name: &str) -> Result<()> {
        for (identities, right) in [
            (&self.owners, AccessRight::Owner),
            (&self.readers, AccessRight::Reader),
        ] {
            for identity in identities {
                session.grant(name, identity, right)?;
            }
        }
        Ok(())
    }
}
