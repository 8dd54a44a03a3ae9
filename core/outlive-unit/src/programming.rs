//! Translations and tickets that a manager programs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_fabric::{RegionId, TicketId, TicketSecret};
use outlive_media::MediaError;
use outlive_media::superblock::BLOCK;
use outlive_proto::timing;
use outlive_proto::v1::{ErrorCode, Successor};
use outlive_proto::{ControlError, with_causes};

use crate::core::Core;
use crate::registry::{METADATA_LEN, Region, Registry};
use crate::tickets::{Ticket, TicketError};
use crate::translation::{Extent, Translation};

/// Maximum number of translations. A manager keeps at most 200,000 regions; this limit only stops a
/// defective one.
const MAX_REGIONS: usize = 1 << 20;
/// Extents of one region. The allocator would need more only on a medium that is fragmented beyond
/// use.
const MAX_EXTENTS: usize = 1 << 16;
/// The longest life of a ticket. A client connects right after it got one.
const MAX_TICKET_LIFE: Duration = Duration::from_secs(60);
/// The longest life of a successor's ticket. Its manager may be unreachable for as long, and renews
/// the ticket before it expires.
const MAX_SUCCESSOR_LIFE: Duration = timing::SUCCESSOR_VALID;
/// The maximum length of a client's identity.
const MAX_IDENTITY_BYTES: usize = 256;

/// The rights that a manager grants to one connection.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    pub(crate) ticket: TicketId,
    pub(crate) secret: TicketSecret,
    pub(crate) region: RegionId,
    pub(crate) identity: String,
    pub(crate) writable: bool,
    pub(crate) generation: u64,
    /// Set if the connection takes the region over: the new owner's label and options.
    pub(crate) successor: Option<Successor>,
    pub(crate) valid: Duration,
}

/// Bytes zeroed between two flushes. All commits share those flushes, so a large region must not
/// delay them. After each step, the call also checks whether it must give way to a manager that
/// attaches.
const ZEROED_AT_ONCE: usize = 8 << 20;
/// Up to this length, a new region is zeroed by writing, so that every commit costs the same from
/// the first one on; a slow disk takes seconds for it. A longer one is cleared, which takes almost
/// no time, and is written in the background.
const ZEROED_BY_WRITING: u64 = 64 << 20;
/// The same for the extension of a region, whose owner is running out of space.
const EXTENDED_BY_WRITING: u64 = 1 << 20;
/// Bytes cleared between two checks for a manager that attaches.
const CLEARED_AT_ONCE: usize = 256 << 20;

impl Core {
    /// Zeroes extents that belong to no region, places `writes` (with offsets into the extents as
    /// one range), and makes all of it as durable as the medium allows.
    pub(crate) fn prepare(&self, extents: &[Extent], writes: &[(u64, Vec<u8>)]) -> Result<(), ControlError> {
        let translation = self.check_extents(extents)?;
        for (offset, bytes) in writes {
            let end = offset.checked_add(bytes.len() as u64);
            if end.is_none_or(|end| end > translation.len()) {
                return Err(invalid(format!(
                    "a write at {offset} lies outside the {} bytes prepared",
                    translation.len()
                )));
            }
        }
        let _preparing = Preparing::begin(self, extents)?;
        extents.iter().try_for_each(|extent| self.allocate(*extent))?;
        // A new region gets at least its metadata page.
        let most_written = if writes.is_empty() {
            EXTENDED_BY_WRITING
        } else {
            ZEROED_BY_WRITING
        };
        self.place_new(&translation, writes, most_written)?;
        self.prepare_writes(&translation, most_written);
        Ok(())
    }

    /// Makes sure that an extent has its space on the disk.
    pub(crate) fn allocate(&self, extent: Extent) -> Result<(), ControlError> {
        self.check_extents(&[extent])?;
        let allocated = self.volume.medium().allocate(extent.start, extent.len);
        allocated.map_err(|error| self.media_error(&error))
    }

    /// Lets the medium give an extent that belongs to no region back to the file system.
    pub(crate) fn trim(&self, extent: Extent) -> Result<(), ControlError> {
        let extents = [extent];
        self.check_extents(&extents)?;
        let _preparing = Preparing::begin(self, &extents)?;
        let trimmed = self.volume.trim(extent.start, extent.len);
        trimmed.map_err(|error| self.media_error(&error))
    }

    /// Programs a region's translation, or replaces it after a resize.
    pub(crate) fn program(
        &self,
        id: RegionId,
        extents: &[Extent],
        data_len: u64,
        min_generation: u64,
    ) -> Result<(), ControlError> {
        if id == self.catalog_id() {
            return Err(invalid("the catalog's region is fixed by the superblock"));
        }
        let translation = self.check_extents(extents)?;
        if data_len == 0
            || METADATA_LEN
                .checked_add(data_len)
                .is_none_or(|len| len > translation.len())
        {
            return Err(invalid(format!(
                "{data_len} bytes of data and a metadata page do not fit the {} bytes mapped",
                translation.len()
            )));
        }
        let mut registry = self.registry();
        check_free(&registry, extents, Some(id))?;
        if registry.regions.len() >= MAX_REGIONS && !registry.regions.contains_key(&id) {
            return Err(ControlError::new(
                ErrorCode::Limit,
                format!("the unit holds {MAX_REGIONS} regions at most"),
            ));
        }
        let translation = Arc::new(translation);
        let mut region = Region {
            data_len,
            min_generation,
            unconfirmed: false,
            withdrawn: false,
            page_state: Arc::default(),
            flush_times: Arc::default(),
            cache: self
                .loader
                .get()
                .map(|loader| loader.new_cache(id, self.volume.medium(), &translation)),
            translation,
        };
        let mut outdated_cache = None;
        if let Some(before) = registry.regions.get(&id) {
            region.flush_times = Arc::clone(&before.flush_times);
            check_replaceable(&registry, id, before, &region)?;
            region.min_generation = region.min_generation.max(before.min_generation);
            region.unconfirmed = before.unconfirmed;
            region.page_state = Arc::clone(&before.page_state);
            match &before.cache {
                Some(cache) if region.translation.begins_with(&before.translation) => {
                    cache.content.extend(Arc::clone(&region.translation));
                    region.cache = Some(Arc::clone(cache));
                }
                Some(cache) => outdated_cache = Some(Arc::clone(cache)),
                // The region's connections would bypass a new cache.
                None => region.cache = None,
            }
            let before = Arc::clone(&before.translation);
            registry.occupied.remove(&before);
        }
        registry.occupied.add(id, &region.translation);
        // Continue writing in the background: the unit may have ended before all of it was written.
        self.prepare_writes(&region.translation, ZEROED_BY_WRITING);
        registry.regions.insert(id, region);
        drop(registry);
        if let Some(cache) = outdated_cache {
            cache.content.retire();
        }
        tracing::info!(region = %id, extents = extents.len(), data_len, min_generation, "translation programmed");
        Ok(())
    }

    /// Stores a ticket that will admit one connection, once.
    pub(crate) fn store_ticket(&self, grant: Grant) -> Result<(), ControlError> {
        let Grant {
            ticket,
            secret,
            region,
            identity,
            writable,
            generation,
            successor,
            valid,
        } = grant;
        let longest = successor.as_ref().map_or(MAX_TICKET_LIFE, |_| MAX_SUCCESSOR_LIFE);
        if valid.is_zero() || valid > longest {
            let most = longest.as_millis();
            return Err(invalid(format!(
                "a ticket lives 1 to {most} ms, not {}",
                valid.as_millis()
            )));
        }
        if identity.len() > MAX_IDENTITY_BYTES {
            return Err(invalid(format!(
                "an identity has at most {MAX_IDENTITY_BYTES} bytes"
            )));
        }
        let mut registry = self.registry();
        let programmed = registry
            .regions
            .get(&region)
            .ok_or_else(|| no_such_region(region))?;
        if programmed.withdrawn {
            return Err(no_such_region(region));
        }
        if programmed.unconfirmed {
            let reason =
                "connections of the region were told to stop and did not confirm; nothing is granted";
            return Err(ControlError::new(ErrorCode::FenceUnconfirmed, reason));
        }
        let min_generation = programmed.min_generation;
        if writable && generation < min_generation {
            let reason = format!("the region is fenced at generation {min_generation}");
            return Err(ControlError::new(ErrorCode::Fenced, reason).at_generation(min_generation));
        }
        let now = Instant::now();
        let granted = Ticket {
            secret,
            region,
            identity,
            writable,
            generation,
            successor,
            expires: now + valid,
            wrong_answers: 0,
        };
        if granted.successor.is_some() {
            return registry.store_standby_ticket(ticket, granted, now);
        }
        registry
            .tickets
            .add(ticket, granted, now)
            .map_err(|error| match error {
                TicketError::Full => {
                    let bound = self.options.max_tickets;
                    ControlError::new(
                        ErrorCode::Limit,
                        format!("{bound} tickets wait to be used already"),
                    )
                }
                TicketError::FullForIdentity => {
                    let bound = self.options.max_tickets_per_identity;
                    ControlError::new(
                        ErrorCode::Limit,
                        format!("{bound} tickets of this identity wait to be used already"),
                    )
                }
                TicketError::Taken => invalid("a ticket with this id waits to be used already"),
            })
    }

    fn check_extents(&self, extents: &[Extent]) -> Result<Translation, ControlError> {
        if extents.is_empty() || extents.len() > MAX_EXTENTS {
            return Err(invalid(format!(
                "a region has 1 to {MAX_EXTENTS} extents, not {}",
                extents.len()
            )));
        }
        let geometry = self.volume.geometry();
        let allocatable = geometry.allocatable_start..geometry.allocatable_start + geometry.allocatable_len;
        for Extent { start, len } in extents {
            let inside = *start >= allocatable.start
                && start.checked_add(*len).is_some_and(|end| end <= allocatable.end);
            if !inside || *len == 0 || start % BLOCK != 0 || len % BLOCK != 0 {
                return Err(invalid(format!(
                    "the extent of {len} bytes at {start} is not made of blocks of {BLOCK} bytes inside {allocatable:?}"
                )));
            }
        }
        let mut sorted: Vec<Extent> = extents.to_vec();
        sorted.sort_unstable_by_key(|extent| extent.start);
        if let Some(pair) = sorted.windows(2).find(|pair| pair[0].end() > pair[1].start) {
            return Err(invalid(format!(
                "the extents at {} and {} overlap",
                pair[0].start, pair[1].start
            )));
        }
        Translation::new(extents).ok_or_else(|| invalid("the extents cannot be mapped as one range"))
    }

    fn place_new(
        &self,
        translation: &Translation,
        writes: &[(u64, Vec<u8>)],
        most_written: u64,
    ) -> Result<(), ControlError> {
        let failed = |error: MediaError| self.media_error(&error);
        let medium = self.volume.medium();
        for extent in translation.extents() {
            if translation.len() > most_written && self.clear(extent)? {
                continue;
            }
            for start in (extent.start..extent.end()).step_by(ZEROED_AT_ONCE) {
                let len = (extent.end() - start).min(ZEROED_AT_ONCE as u64);
                medium.zero(start, len).map_err(failed)?;
                let zeroed = std::iter::once(start..start + len);
                medium.settle_ranges(zeroed).map_err(failed)?;
                self.check_unawaited()?;
            }
        }
        for (offset, bytes) in writes {
            self.store(translation, *offset, bytes).map_err(failed)?;
        }
        let written = translation.extents().map(|extent| extent.range());
        medium.settle_ranges(written).map_err(failed)
    }

    /// Zeroes an extent without writing it. Returns false if the medium cannot do that.
    fn clear(&self, extent: Extent) -> Result<bool, ControlError> {
        for start in (extent.start..extent.end()).step_by(CLEARED_AT_ONCE) {
            let len = (extent.end() - start).min(CLEARED_AT_ONCE as u64);
            let cleared = self.volume.medium().clear(start, len);
            if !cleared.map_err(|error| self.media_error(&error))? {
                return Ok(false);
            }
            self.check_unawaited()?;
        }
        Ok(true)
    }

    fn prepare_writes(&self, translation: &Translation, most_written: u64) {
        if translation.len() > most_written {
            let extents = translation.extents();
            extents.for_each(|extent| self.volume.medium().prepare_writes(extent.range()));
        }
    }

    fn check_unawaited(&self) -> Result<(), ControlError> {
        if self.gate.is_awaited() {
            let reason = "another manager is attaching";
            return Err(ControlError::new(ErrorCode::Superseded, reason));
        }
        Ok(())
    }

    fn store(&self, translation: &Translation, offset: u64, mut bytes: &[u8]) -> Result<(), MediaError> {
        for piece in translation.pieces(offset..offset + bytes.len() as u64) {
            let (now, rest) = bytes.split_at(usize::try_from(piece.len).expect("a piece of a slice"));
            self.volume.medium().store(piece.start, now)?;
            bytes = rest;
        }
        Ok(())
    }

    pub(crate) fn media_error(&self, error: &MediaError) -> ControlError {
        if matches!(
            error,
            MediaError::CannotGrow { .. } | MediaError::NoDiskSpace { .. }
        ) {
            return ControlError::new(ErrorCode::NoSpace, error.to_string());
        }
        self.events.note_media(error);
        if error.is_out_of_space() {
            return ControlError::new(ErrorCode::DiskFull, with_causes(error));
        }
        tracing::error!(error = %with_causes(error), "the medium failed a control call");
        ControlError::new(ErrorCode::MediaFailed, with_causes(error))
    }
}

/// Reserves extents that a call is zeroing or trimming, even after its manager has given up on it.
struct Preparing<'a> {
    core: &'a Core,
    extents: &'a [Extent],
}

impl<'a> Preparing<'a> {
    fn begin(core: &'a Core, extents: &'a [Extent]) -> Result<Self, ControlError> {
        let mut registry = core.registry();
        check_free(&registry, extents, None)?;
        registry.preparing.extend_from_slice(extents);
        Ok(Self { core, extents })
    }
}

impl Drop for Preparing<'_> {
    fn drop(&mut self) {
        // No two calls prepare the same extent concurrently, so this removes only its own.
        self.core
            .registry()
            .preparing
            .retain(|extent| !self.extents.contains(extent));
    }
}

/// Checks that a translation may be replaced while connections still use the old one. The old one
/// may map no extent that the new one leaves free.
fn check_replaceable(
    registry: &Registry,
    id: RegionId,
    before: &Region,
    after: &Region,
) -> Result<(), ControlError> {
    if registry.of_region(id).next().is_none() {
        return Ok(());
    }
    if before.withdrawn {
        return Err(ControlError::new(
            ErrorCode::FenceUnconfirmed,
            "the region was withdrawn and its connections did not confirm that they stopped",
        ));
    }
    if before.cache.is_some() && !after.translation.begins_with(&before.translation) {
        return Err(invalid(
            "connections still use addresses that the new translation moves; withdraw the region first",
        ));
    }
    let kept = |extent: Extent| {
        after
            .translation
            .extents()
            .any(|new| new.start <= extent.start && extent.end() <= new.end())
    };
    if before.translation.extents().all(kept) {
        return Ok(());
    }
    Err(invalid(
        "connections still use extents that the new translation leaves free; withdraw the region first",
    ))
}

fn check_free(registry: &Registry, extents: &[Extent], except: Option<RegionId>) -> Result<(), ControlError> {
    for extent in extents {
        if let Some(owner) = registry.occupied.owner(*extent, except) {
            return Err(invalid(format!(
                "the extent at {} belongs to region {owner}",
                extent.start
            )));
        }
        if registry.preparing.iter().any(|other| other.overlaps(extent)) {
            return Err(invalid(format!(
                "the extent at {} is being prepared",
                extent.start
            )));
        }
    }
    Ok(())
}

pub(crate) fn no_such_region(id: RegionId) -> ControlError {
    ControlError::new(
        ErrorCode::NoSuchRegion,
        format!("region {id} is not programmed on this unit"),
    )
}

pub(crate) fn invalid(reason: impl Into<String>) -> ControlError {
    ControlError::new(ErrorCode::Invalid, reason)
}
