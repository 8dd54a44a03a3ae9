//! Checks a region's content before it is opened for writing. Every owner passes through here.

use std::sync::Arc;

use outlive_proto::v1;

use super::{Session, label};
use crate::layers::{Content, Declaration};
use crate::status::RegionView;
use crate::writing::RegionKind;
use crate::{BackupOptions, Error, OpenOptions, Result};

impl Session {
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
