//! Opens regions for writing or reading, and waits until one has no live owner. Before it is opened
//! for writing, a region's content is checked.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_proto::v1;

use super::{Session, label};
use crate::admin::CatalogView;
use crate::layers::{Content, Declaration};
use crate::status::{Place, RegionView};
use crate::writing::{RawRegion, RegionKind};
use crate::{Backup, BackupOptions, Error, OpenOptions, Primary, RawOptions, Result, raw};

/// How often to ask whether the owner is alive when no event arrives. An owner that lost its
/// connection may come back for some time, and no event tells when that time is over.
const ASK_AGAIN: Duration = Duration::from_secs(1);

impl Session {
    /// Opens a checkpoint region for writing.
    ///
    /// # Errors
    /// [`Error::Owned`] while another primary is alive and `take_over` is not set;
    /// [`Error::NoSuchRegion`]; [`Error::NotCheckpoint`]; [`Error::Corrupt`]; [`Error::Level`] if
    /// the medium cannot promise the level; [`Error::OtherContent`].
    pub fn primary(&self, name: &str, options: &OpenOptions) -> Result<Primary> {
        Primary::open(self, name, options).inspect_err(|error| self.report_if_damage(name, error))
    }

    /// Opens a checkpoint region for writing, for a process that already holds its state up to
    /// `place`. The new generation and its sets are newer than `place`, whatever the region
    /// contains.
    ///
    /// So readers that have read the region up to `place` accept the new sets as newer. This holds
    /// even if the unit lost sets, serves an older copy of its medium, or has a new region.
    ///
    /// # Errors
    /// As for [`primary`](Self::primary); [`Error::NoSuchRegion`] also if another region has that
    /// name; [`Error::LostRace`] if another process was faster.
    pub fn primary_beyond(&self, name: &str, options: &OpenOptions, place: &Place) -> Result<Primary> {
        Primary::open_beyond(self, name, options, place, None)
    }

    /// Like [`primary_beyond`](Self::primary_beyond), for a state with this lineage.
    ///
    /// [`Primary::found`] then says whether the region has that state. If it is missing, either
    /// save it before anything else, or close the primary without writing. After such a save, other
    /// processes find both that state and the region's former one contained, and follow.
    ///
    /// # Errors
    /// As for [`primary_beyond`](Self::primary_beyond).
    pub fn primary_holding(
        &self,
        name: &str,
        options: &OpenOptions,
        place: &Place,
        lineage: &crate::layers::Lineage,
    ) -> Result<Primary> {
        Primary::open_beyond(self, name, options, place, Some(lineage))
    }

    /// Opens a checkpoint region for reading, with default options.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`]; [`Error::NotCheckpoint`].
    pub fn backup(&self, name: &str) -> Result<Backup> {
        self.backup_with(name, &BackupOptions::default())
    }

    /// Opens a checkpoint region for reading.
    ///
    /// # Errors
    /// As for [`backup`](Self::backup).
    pub fn backup_with(&self, name: &str, options: &BackupOptions) -> Result<Backup> {
        Backup::open(self, name, options)
    }

    /// Opens a raw region for writing and reading.
    ///
    /// # Errors
    /// As for [`primary`](Self::primary); [`Error::Range`] if it is a checkpoint region.
    pub fn raw(&self, name: &str, options: &RawOptions) -> Result<RawRegion> {
        raw::open(self, name, options)
    }

    /// Opens a region of any kind for raw reads.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`].
    pub fn raw_reader(&self, name: &str) -> Result<RawRegion> {
        raw::open_reader(self, name)
    }

    /// Opens the unit's catalog for one-sided reading.
    ///
    /// # Errors
    /// [`Error::NoAccess`].
    pub fn catalog(&self) -> Result<CatalogView> {
        CatalogView::open(self)
    }

    /// Waits up to `timeout` until no live primary owns the region. Returns whether that is the
    /// case. Another process may still open the region first.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use std::time::Duration;
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// assert!(!session.await_unowned("r", Duration::ZERO)?);
    /// primary.close()?;
    /// assert!(session.await_unowned("r", Duration::from_secs(10))?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`](crate::Error::NoSuchRegion);
    /// [`Error::Unreachable`](crate::Error::Unreachable).
    pub fn await_unowned(&self, name: &str, timeout: Duration) -> Result<bool> {
        let began = Instant::now();
        let watch = self.control().watch(name, None);
        loop {
            // Read this first, so that an event after it ends the wait below.
            let known = watch.now();
            if !self.describe(name)?.owner_alive {
                return Ok(true);
            }
            let left = timeout.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Ok(false);
            }
            watch.wait(known.events, left.min(ASK_AGAIN));
        }
    }

    /// The same session, for owners and standbys with this declaration.
    #[must_use]
    pub fn declaring(&self, declaration: Declaration) -> Self {
        Self {
            declaration: Arc::new(declaration),
            ..self.clone()
        }
    }

    /// What a region holds, as declared or else as its bytes show. `None` if it is raw, or if it
    /// is empty and so free for any content.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn content(&self, region: &RegionView) -> Result<Option<Content>> {
        content(region, || self.backup(&region.name)?.recognise())
    }

    /// The session with which an owner may open the region of this name.
    pub(crate) fn admitted_by_name(&self, name: &str, options: &OpenOptions) -> Result<Self> {
        if !self.declaration.is_unchecked() {
            return Ok(self.clone());
        }
        let mut asking = self.clone();
        asking.options.retry_for = options.retry_for.unwrap_or(self.options.retry_for);
        self.admitted_to(&asking.describe(name)?, options)
    }

    /// The session with which an owner may open this region.
    pub(crate) fn admitted_to(&self, region: &RegionView, options: &OpenOptions) -> Result<Self> {
        let reading = BackupOptions {
            retry_for: options.retry_for,
            ..BackupOptions::default()
        };
        match self.admitted(region, || self.backup_with(&region.name, &reading)?.recognise()) {
            // A living owner is named first, as its exit code tells scripts to try again.
            Err(Error::OtherContent { holds, .. })
                if region.owner_alive && !options.take_over && holds != Content::Heap =>
            {
                Err(Error::Owned {
                    region: region.name.clone(),
                    owner: region.owner.clone(),
                    generation: region.generation,
                })
            }
            admitted => admitted,
        }
    }

    /// The same, for a caller that can `recognise` the region's bytes. That is needed only the
    /// first time, and only if the region has not declared the session's content.
    pub(crate) fn admitted(
        &self,
        region: &RegionView,
        recognise: impl FnOnce() -> Result<Option<Content>>,
    ) -> Result<Self> {
        let declared = region.purpose.content;
        let holds = match self.declaration.agrees_with(declared) {
            _ if region.kind != RegionKind::Checkpoint => return Ok(self.clone()),
            true => declared,
            false => content(region, recognise)?,
        };
        match self.declaration.checked(declared, holds) {
            Ok(declaration) => Ok(self.declaring(declaration)),
            Err(holds) => Err(Error::OtherContent {
                region: region.name.clone(),
                holds,
            }),
        }
    }

    /// Fails if an owner with this session was admitted to a region that it must not overwrite.
    pub(crate) fn check_may_overwrite(&self, region: &str) -> Result<()> {
        self.declaration.protected().map_or(Ok(()), |holds| {
            let region = region.to_owned();
            Err(Error::OtherContent { region, holds })
        })
    }

    /// What an owner with this label tells the manager.
    pub(crate) fn declaration_of(&self, owner: &str) -> v1::Declaration {
        self.declaration.to_proto(label(owner) != label(""))
    }
}

/// See [`Session::content`].
pub(crate) fn content(
    region: &RegionView,
    recognise: impl FnOnce() -> Result<Option<Content>>,
) -> Result<Option<Content>> {
    let declared = region.purpose.content.filter(|it| *it != Content::Checkpoints);
    if region.kind != RegionKind::Checkpoint
        || region.generation == 0
        || region.owner_alive && declared.is_some()
    {
        return Ok(declared);
    }
    match recognise() {
        Ok(found) => Ok(found.map(|found| declared.unwrap_or(found))),
        Err(error @ (Error::Unreachable { .. } | Error::Limit { .. })) if declared.is_none() => Err(error),
        // The open reports damage, or a missing right.
        Err(_) => Ok(declared.or(Some(Content::Checkpoints))),
    }
}
