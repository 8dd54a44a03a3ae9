//! A takeover that a unit has admitted without the manager (see `successors.rs`).

use outlive_audit::{Act, Entry};
use outlive_layout::MetadataPage;
use outlive_layout::catalog::Record;

use crate::catalog::RegionRecord;

/// A takeover at the unit, as the region's metadata page describes it.
#[derive(Debug)]
pub(crate) struct Succession {
    page: MetadataPage,
}

impl Succession {
    /// `None` if the catalog knows everything on the page.
    pub(crate) fn of(record: &RegionRecord, page: &[u8]) -> Option<Self> {
        let page = MetadataPage::decode(page).ok()?;
        let is_news = page.region == record.region && page.generation > record.generation;
        (is_news && !page.owner_identity.is_empty()).then_some(Self { page })
    }

    /// The successor's generation.
    pub(crate) fn generation(&self) -> u64 {
        self.page.generation
    }

    /// The change for the catalog.
    pub(crate) fn change(&self) -> Record {
        Record::Opened {
            region: self.page.region,
            generation: self.page.generation,
            owner: self.page.owner.clone(),
            identity: self.page.owner_identity.clone(),
        }
    }

    /// The entry for the audit log.
    pub(crate) fn entry(&self) -> Entry {
        let entry = Entry::done(Act::Takeover).by(&self.page.owner_identity);
        entry.region(&self.page.name).generation(self.page.generation)
    }
}
