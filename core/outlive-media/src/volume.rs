//! A medium with its superblock.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outlive_layout::{Geometry as CheckpointGeometry, MetadataPage, RegionId, RegionKind};

use crate::superblock::{BLOCK, Copy, Geometry, SPARSE_VERSION, Superblock, UnitId, next_incarnation};
use crate::{MediaError, Medium, Stored};

/// Name of the catalog's region.
const CATALOG_NAME: &str = "catalog";
const CATALOG_SLOTS: u32 = 2;
/// A medium that grows by itself adds at least one part in this many of its length, while the disk
/// has that room. So it need not grow for each small region, and little space lies unused.
const GROWTH_FRACTION: u64 = 32;

/// A medium in use. Its layout is known, and its new incarnation is as durable as the medium can
/// make it.
#[derive(Debug)]
pub struct Volume {
    medium: Arc<Medium>,
    /// As in the superblock, but readable while that is being written.
    geometry: RwLock<Geometry>,
    incarnation: u64,
    superblock: Mutex<Superblock>,
    grows: bool,
    /// Held while the medium grows.
    growing: Mutex<()>,
}

impl Volume {
    /// Formats the medium if it is new, reads its superblock, and raises the incarnation.
    ///
    /// # Errors
    /// Those of [`Superblock::read`] and of the medium.
    pub fn start(medium: Medium, stored: Stored) -> Result<Self, MediaError> {
        let superblock = match stored {
            Stored::New => format(&medium)?,
            Stored::Before => {
                // A killed unit may have left the newest copy only placed. The other copy is about
                // to be overwritten, so without this flush a power loss could destroy both.
                medium.settle()?;
                Superblock::read(&medium)?
            }
        };
        Self::serve(medium, superblock)
    }

    /// Lets [`make_room`](Self::make_room) grow the medium.
    #[must_use]
    pub fn growing_by_itself(self) -> Self {
        Self { grows: true, ..self }
    }

    /// The present layout of the medium. The space for regions may grow, so check a catalog against
    /// a layout that was taken after the catalog was read.
    pub fn geometry(&self) -> Geometry {
        *self.geometry.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Bytes by which the medium can grow by itself, as its disk is now. `None` if it never does.
    pub fn growable_bytes(&self) -> Option<u64> {
        self.grows.then(|| self.medium.room() / BLOCK * BLOCK)
    }

    /// Bytes that the medium has [given back](Self::trim), and for which its disk has no room now.
    pub fn shortfall_bytes(&self) -> u64 {
        if self.grows { self.medium.shortfall() } else { 0 }
    }

    /// Gives the space of unused bytes back to the file system, if the medium grows by itself and
    /// has the [format level](SPARSE_VERSION) for that. [Allocate](Medium::allocate) and zero them
    /// before they are used again.
    ///
    /// # Errors
    /// The medium's errors.
    pub fn trim(&self, at: u64, len: u64) -> Result<(), MediaError> {
        if !self.grows || self.format_level() < SPARSE_VERSION {
            return Ok(());
        }
        self.medium.deallocate(at, len)
    }

    /// Grows the medium, if it grows by itself, until it has at least `allocatable_len` bytes for
    /// regions.
    ///
    /// # Errors
    /// As for [`grow_to`](Self::grow_to).
    pub fn make_room(&self, allocatable_len: u64) -> Result<(), MediaError> {
        let _turn = self.growing.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.geometry();
        let missing = allocatable_len.saturating_sub(now.allocatable_len);
        if missing == 0 {
            return Ok(());
        }
        let room = self.growable_bytes();
        let Some(room) = room.filter(|room| *room >= missing) else {
            return Err(MediaError::CannotGrow {
                medium: self.medium.describe(),
                len: now.media_len.saturating_add(missing),
                why: why_not(missing, room),
            });
        };
        let more = (now.media_len / GROWTH_FRACTION).clamp(missing, room);
        self.grow(now.media_len + more.next_multiple_of(BLOCK))
    }

    /// Grows the medium to `media_len` bytes, in whole blocks, unless it is that long. The new
    /// space is allocated on the disk. After a crash the medium has the old or the new length.
    ///
    /// # Errors
    /// [`MediaError::CannotGrow`]; the medium's errors.
    pub fn grow_to(&self, media_len: u64) -> Result<(), MediaError> {
        let _turn = self.growing.lock().unwrap_or_else(PoisonError::into_inner);
        self.grow(media_len / BLOCK * BLOCK)
    }

    fn grow(&self, media_len: u64) -> Result<(), MediaError> {
        let before = self.geometry();
        if media_len <= before.media_len {
            return Ok(());
        }
        self.medium.reserve(media_len)?;
        let mut superblock = self.lock();
        let mut next = Superblock {
            geometry: before.grown_to(media_len),
            ..*superblock
        };
        self.medium.grow(&mut next)?;
        *superblock = next;
        *self.geometry.write().unwrap_or_else(PoisonError::into_inner) = next.geometry;
        let medium = self.medium.describe();
        tracing::info!(
            medium,
            from = before.media_len,
            to = media_len,
            "the medium has grown"
        );
        Ok(())
    }

    /// Number of this start. It is higher than all earlier ones, and differs from those on any copy
    /// of the medium.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The generation of the last manager that attached, or 0 if none has.
    pub fn manager_generation(&self) -> u64 {
        self.lock().manager_generation
    }

    /// Raises the manager generation, makes it as durable as the medium can, and returns it.
    ///
    /// # Errors
    /// The medium's errors. The generation is then unchanged.
    pub fn raise_manager_generation(&self) -> Result<u64, MediaError> {
        let mut superblock = self.lock();
        let mut next = *superblock;
        next.manager_generation += 1;
        next.renew(&self.medium)?;
        *superblock = next;
        Ok(next.manager_generation)
    }

    /// See [`Superblock::format_level`]. Waits while the superblock is being written.
    pub fn format_level(&self) -> u32 {
        self.lock().format_level
    }

    /// Raises the format level unless it is that high, and makes it as durable as the medium can.
    ///
    /// # Errors
    /// The medium's errors.
    pub fn raise_format_level(&self, format_level: u32) -> Result<(), MediaError> {
        let mut superblock = self.lock();
        if superblock.format_level < format_level {
            let mut next = Superblock {
                format_level,
                ..*superblock
            };
            next.renew(&self.medium)?;
            *superblock = next;
        }
        Ok(())
    }

    /// Describes what is wrong with the copies of the superblock. The unit works with one valid
    /// copy, and its next start rewrites both. Reads both copies without holding the lock. Returns
    /// nothing if the medium has failed, since it then serves no reads and reports the failure
    /// itself.
    ///
    /// Without a valid copy there would be no next start, so one is written immediately. The other
    /// stays as it is, and keeps the damage known.
    pub fn superblock_problems(&self) -> Vec<String> {
        // Read again if the superblock was written meanwhile.
        let mut current = *self.lock();
        let copies = loop {
            let Ok(copies) = Superblock::read_copies(&self.medium) else {
                // This error says nothing about the copies.
                return Vec::new();
            };
            let now = *self.lock();
            if now == current {
                break copies;
            }
            current = now;
        };
        if self.medium.failure().is_some() {
            return Vec::new();
        }
        let is_lost = |copy: &Copy| !matches!(copy, Copy::Valid(_) | Copy::Later { .. });
        if copies.iter().all(is_lost) {
            self.rescue_superblock();
        }
        let wrong = copies.iter().enumerate().filter_map(|(index, copy)| {
            let problem = match copy {
                Copy::Valid(found) if same_numbers(found, &current) => return None,
                Copy::Valid(_) => "is of an earlier start, or of another medium".to_owned(),
                copy => copy.to_string(),
            };
            let offset = index as u64 * BLOCK;
            Some(format!("superblock copy {index} at offset {offset}: {problem}"))
        });
        wrong.collect()
    }

    /// The medium.
    pub fn medium(&self) -> &Arc<Medium> {
        &self.medium
    }

    pub(crate) fn serve(medium: Medium, mut superblock: Superblock) -> Result<Self, MediaError> {
        superblock.incarnation = next_incarnation(
            superblock.incarnation,
            since_epoch(),
            u32::from_le_bytes(random()?),
        );
        superblock.renew(&medium)?;
        Ok(Self {
            medium: Arc::new(medium),
            geometry: RwLock::new(superblock.geometry),
            grows: false,
            growing: Mutex::default(),
            incarnation: superblock.incarnation,
            superblock: Mutex::new(superblock),
        })
    }

    fn rescue_superblock(&self) {
        let (medium, superblock) = (self.medium.describe(), self.lock());
        match superblock.write(&self.medium) {
            Ok(()) => tracing::error!(
                medium,
                "both copies of the superblock were damaged; one is rewritten"
            ),
            // The medium reports its failure itself.
            Err(error) => tracing::error!(medium, %error, "both copies of the superblock are damaged"),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Superblock> {
        self.superblock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn why_not(missing: u64, room: Option<u64>) -> String {
    let Some(room) = room else {
        return "its size was given: start the unit with a larger one, or with --grow".to_owned();
    };
    format!(
        "it needs {} MiB more, and its disk can spare {} MiB beside a margin for other files: free space there, or delete regions",
        missing.div_ceil(1 << 20),
        room >> 20
    )
}

fn same_numbers(one: &Superblock, other: &Superblock) -> bool {
    let numbers = |superblock: &Superblock| {
        (
            superblock.geometry,
            superblock.incarnation,
            superblock.manager_generation,
        )
    };
    numbers(one) == numbers(other)
}

/// Writes an empty catalog, then both copies of the superblock. The copy in the first block is
/// written last: until it is persistent, that block marks the medium as unfinished.
fn format(medium: &Medium) -> Result<Superblock, MediaError> {
    let geometry = Geometry::lay_out(medium.len(), UnitId(random()?), random()?)?;
    medium.zero(geometry.catalog_start, geometry.catalog_len)?;
    write_catalog(medium, &geometry)?;
    medium.settle()?;
    let first = Superblock {
        geometry,
        incarnation: 0,
        manager_generation: 0,
        sequence: 1,
        // The medium may join a site whose upgrade is not finished.
        format_level: 1,
    };
    first.write(medium)?;
    let second = Superblock { sequence: 2, ..first };
    second.write(medium)?;
    Ok(second)
}

/// Writes the catalog's region: a metadata page and an empty checkpoint, in the same layout as
/// every region. Each of the two snapshots gets three eighths of the space, and the journal a
/// quarter, since the catalog holds mostly state.
fn write_catalog(medium: &Medium, geometry: &Geometry) -> Result<(), MediaError> {
    let unfit = |error: &dyn std::error::Error| MediaError::Catalog(error.to_string());
    let region = RegionId(geometry.catalog_region);
    let size = geometry.catalog_data_len();
    let max_snapshot = size / 8 * 3 / BLOCK * BLOCK;
    let checkpoint =
        CheckpointGeometry::new(size, CATALOG_SLOTS, max_snapshot).map_err(|error| unfit(&error))?;
    for (offset, bytes) in checkpoint.format(region) {
        medium.store(geometry.catalog_data_start() + offset, &bytes)?;
    }
    let page = MetadataPage {
        region,
        name: CATALOG_NAME.to_owned(),
        kind: RegionKind::Checkpoint,
        size,
        slots: CATALOG_SLOTS,
        max_snapshot,
        generation: 0,
        owner: String::new(),
        owner_identity: String::new(),
        created_ms: u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX),
        ranges: vec![(0, size)],
        access: Vec::new(),
    };
    medium.store(
        geometry.catalog_start,
        &page.encode().map_err(|error| unfit(&error))?,
    )
}

/// The time since 1970, or zero if the clock is earlier.
fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn random<const LEN: usize>() -> Result<[u8; LEN], MediaError> {
    let mut bytes = [0; LEN];
    let action = "get random bytes";
    getrandom::fill(&mut bytes).map_err(|error| MediaError::System {
        action,
        source: io::Error::other(error),
    })?;
    Ok(bytes)
}
