//! Metadata pages of regions. A page that names a successor which its manager does not know yet is
//! never overwritten by that manager.

use std::iter;

use outlive_fabric::RegionId;
use outlive_layout::MetadataPage;
use outlive_media::MediaError;
use outlive_media::superblock::BLOCK_BYTES;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::core::Core;
use crate::programming::{invalid, no_such_region};
use crate::registry::{METADATA_LEN, Page};

/// When a page becomes as durable as the medium allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durable {
    /// Before the call returns.
    AtOnce,
    /// With the next flush.
    WithNext,
}

impl Core {
    /// Rewrites a region's metadata page. Returns `None` if another call is changing the page and
    /// this one may not wait.
    pub(crate) fn write_page(
        &self,
        id: RegionId,
        page: &[u8],
        durable: Durable,
        may_wait: bool,
    ) -> Result<Option<()>, ControlError> {
        if page.len() > BLOCK_BYTES {
            return Err(invalid(format!(
                "a metadata page has at most {METADATA_LEN} bytes"
            )));
        }
        let place = self.page(id)?;
        let Some(_turn) = place.turn_or_not(may_wait) else {
            return Ok(None);
        };
        if let (Ok(new), Ok(now)) = (MetadataPage::decode(page), self.read_page(&place))
            && let Ok(now) = MetadataPage::decode(&now)
            && now.region == new.region
            && now.generation > new.generation
            && !now.owner_identity.is_empty()
        {
            let reason = format!(
                "{} has taken the region over in generation {}",
                now.owner, now.generation
            );
            let error = ControlError::new(ErrorCode::Fenced, reason).at_generation(now.generation);
            return Err(error.owned_by(&now.owner));
        }
        let written = self.store_page(&place, page, durable);
        written.map(Some).map_err(|error| self.media_error(&error))
    }

    /// The location of a region's metadata page.
    pub(crate) fn page(&self, id: RegionId) -> Result<Page, ControlError> {
        let registry = self.registry();
        let region = registry.regions.get(&id).filter(|region| !region.withdrawn);
        Ok(region.ok_or_else(|| no_such_region(id))?.page())
    }

    /// Prefers what this unit has written, so that damage on the medium stops no takeover.
    ///
    /// Uses the heap: a buffer on the stack would enlarge the stack of every connection's thread,
    /// although only a successor's thread needs it.
    pub(crate) fn read_page(&self, place: &Page) -> Result<Vec<u8>, MediaError> {
        let mut page = vec![0; BLOCK_BYTES];
        let written = place.written();
        if written.is_empty() {
            self.volume.medium().load(place.start, &mut page)?;
        }
        page[..written.len()].copy_from_slice(&written);
        Ok(page)
    }

    fn store_page(&self, place: &Page, page: &[u8], durable: Durable) -> Result<(), MediaError> {
        self.place_page(place, page)?;
        let range = iter::once(place.range());
        match durable {
            Durable::AtOnce => self.volume.medium().settle_ranges(range),
            Durable::WithNext => self.volume.medium().settle_with_next(range),
        }
    }

    /// Fills the rest of the page with zeros.
    pub(crate) fn place_page(&self, place: &Page, page: &[u8]) -> Result<(), MediaError> {
        let mut whole = page.to_vec();
        whole.resize(BLOCK_BYTES, 0);
        self.volume.medium().store(place.start, &whole)?;
        if let Some(cache) = &place.cache {
            cache.content.update(0, &whole);
        }
        let len = whole
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |last| last + 1);
        whole[..len].clone_into(&mut place.written());
        Ok(())
    }
}
