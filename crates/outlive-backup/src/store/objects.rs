//! A store's objects by their ids. With a key, they are encrypted here.

use std::sync::OnceLock;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, PutMode, PutPayload};

use super::keys::{self, Keys};
use super::requests::Requests;
use crate::format::cipher::Cipher;
use crate::format::{Id, frame};
use crate::{Error, KeyError, Result};

/// Objects for one request. A busy store cannot delete the 1,000 that S3 allows in time.
const DELETE_BATCH: usize = 100;

pub(crate) struct Objects {
    pub(super) requests: Requests,
    pub(super) keys: OnceLock<Keys>,
}

/// An object in a listing. Its numbers are short and saturate, since there may be millions.
#[derive(Clone, Copy)]
pub(crate) struct Listed {
    pub(crate) id: Id,
    pub(crate) bytes: u32,
    /// Time since it was last written.
    pub(crate) age_ms: u32,
}

impl Objects {
    /// Reads an object, or at least its first bytes.
    pub(crate) async fn read(&self, id: Id, first_bytes: Option<usize>) -> Result<Bytes> {
        let keys = self.keys.get();
        let length = first_bytes.map(|plain| keys.map_or(plain, |_| Cipher::stored_bytes(plain)));
        match (self.requests.get(path(id), length).await?, keys) {
            (None, _) => Err(frame::damaged(id, "is missing")),
            (Some(stored), Some(keys)) => keys.decrypt(&self.requests, id, stored, length.is_none()).await,
            (Some(stored), None) if frame::is_encrypted(id, &stored) => Err(KeyError::Needed.into()),
            (Some(stored), None) => Ok(stored),
        }
    }

    /// Writes an object durably. Returns false if the mode is `Create`, and the object exists.
    pub(crate) async fn write(&self, id: Id, frames: PutPayload, mode: PutMode) -> Result<bool> {
        let stored = match self.keys.get() {
            Some(keys) => keys.encrypt(&self.requests, id, frames).await?,
            None => frames,
        };
        match self.requests.put(path(id), stored, mode).await {
            // Some stores count overwriting as deleting. Data is written twice only after a lost
            // answer, or if a killed writer has stored a pack that its commits still carry.
            Err(Error::Denied(_)) if id.epoch > 0 && self.is_intact(id).await => Ok(true),
            written => written,
        }
    }

    async fn is_intact(&self, id: Id) -> bool {
        self.read(id, None)
            .await
            .is_ok_and(|object| frame::check(id, &object).is_ok())
    }

    /// The objects below `heads` or `data`, in order: all, or those after one.
    pub(crate) async fn list(&self, folder: &str, after: Option<Id>) -> Result<Vec<Listed>> {
        let attempt = || async {
            let (folder, mut all) = (Path::from(folder), Vec::new());
            let mut listing = match after {
                Some(after) => self.requests.client.list_with_offset(Some(&folder), &path(after)),
                None => self.requests.client.list(Some(&folder)),
            };
            let now = SystemTime::now();
            while let Some(object) = self.requests.timed(0, listing.try_next()).await? {
                let age = now
                    .duration_since(object.last_modified.into())
                    .unwrap_or_default();
                all.extend(Id::parse(object.location.as_ref()).map(|id| Listed {
                    id,
                    bytes: object.size.try_into().unwrap_or(u32::MAX),
                    age_ms: age.as_millis().try_into().unwrap_or(u32::MAX),
                }));
            }
            all.sort_unstable_by_key(|object| object.id);
            Ok(all)
        };
        self.requests
            .retrying(attempt)
            .await
            .map_err(|error| self.requests.failed(&error))
    }

    /// The name of any file, unless the store has nothing but a new backup's key.
    pub(crate) async fn any_file(&self) -> Result<Option<String>> {
        let attempt = || async {
            let mut listing = self.requests.client.list(None);
            while let Some(object) = self.requests.timed(0, listing.try_next()).await? {
                // Some tools mark a bucket's folders with empty objects.
                if object.size > 0
                    && !(self.keys.get().is_some() && keys::COPIES.contains(&object.location.as_ref()))
                {
                    return Ok(Some(object.location.to_string()));
                }
            }
            Ok(None)
        };
        self.requests
            .retrying(attempt)
            .await
            .map_err(|error| self.requests.failed(&error))
    }

    pub(crate) async fn delete(&self, ids: &[Id]) -> Result<()> {
        for batch in ids.chunks(DELETE_BATCH) {
            self.delete_batch(batch).await?;
        }
        Ok(())
    }

    async fn delete_batch(&self, ids: &[Id]) -> Result<()> {
        let attempt = || async {
            let paths = stream::iter(Vec::from(ids)).map(|id| Ok(path(id)));
            let mut deleted = self.requests.client.delete_stream(paths.boxed());
            loop {
                match self.requests.timed(0, deleted.try_next()).await {
                    Ok(Some(_)) | Err(object_store::Error::NotFound { .. }) => {}
                    end => return end.map(drop),
                }
            }
        };
        self.requests
            .retrying(attempt)
            .await
            .map_err(|error| self.requests.failed(&error))
    }
}

fn path(id: Id) -> Path {
    id.to_string().into()
}
