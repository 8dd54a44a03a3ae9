//! Keeps an encrypted backup's data key in the store, and applies it to every object.
//!
//! The data key never changes, so running processes outlast a change of the user's key. Its
//! envelope is stored twice, since the whole backup depends on it. Either copy opens the backup.

use std::sync::Arc;

use bytes::Bytes;
use object_store::{PutMode, PutPayload};
use tokio::sync::Mutex;

use super::requests::Requests;
use super::{Store, folder};
use crate::format::cipher::Cipher;
use crate::format::key::{Envelope, Key};
use crate::format::{Id, frame};
use crate::{Error, KeyError, Result};

pub(super) const COPIES: [&str; 2] = ["keys/1", "keys/2"];

const NOT_READ_BACK: &str =
    "it does not return the new key, so another process may be changing it too: keep all keys, and try again";

pub(super) struct Keys {
    key: Key,
    /// The data key once it was needed, and its envelope as last seen in the store.
    unlocked: Mutex<Option<(Arc<Cipher>, Envelope)>>,
}

/// Makes `new` the only key of the store's backup. Uploads nothing but the envelopes.
///
/// After a crash, one of the two keys or both open the backup, and the same call finishes.
///
/// # Errors
/// [`Error::Key`], [`Error::NoBackup`], [`Error::Refused`]; errors of the store.
pub fn change_key(store: &Store, new: &Key) -> Result<()> {
    let requests = &store.objects().requests;
    let Some(old) = store.objects().keys.get().filter(|old| !old.key.is_same(new)) else {
        return Err(Error::Refused(
            "name the present key with --key-file, and a different one with --new-key-file".to_owned(),
        ));
    };
    store.wait(async {
        let stored = envelopes(requests).await?;
        if stored == [None, None] {
            return Err(match store.objects().list("heads", None).await?.pop() {
                Some(head) => store
                    .objects()
                    .read(head.id, None)
                    .await
                    .err()
                    .unwrap_or(KeyError::Lost.into()),
                None => Error::NoBackup(store.name().to_owned()),
            });
        }
        let (cipher, before) = unlock(&old.key, &stored).or_else(|_| unlock(new, &stored))?;
        if stored.iter().flatten().any(|it| it.backup != before.backup) {
            // Overwriting both might destroy the right one.
            return Err(KeyError::Replaced.into());
        }
        let envelope = new.wrap(before.backup, &cipher)?;
        for (at, path) in COPIES.into_iter().enumerate() {
            requests
                .put(path.into(), envelope.encode().into(), PutMode::Overwrite)
                .await?;
            if let Some(place) = store.folder() {
                folder::inherit_owner(&place.join(path));
            }
            // The second copy stays until the first one has been read back.
            if envelopes(requests).await?[..=at]
                .iter()
                .any(|it| it.as_ref() != Some(&envelope))
            {
                return Err(Error::Store(NOT_READ_BACK.to_owned()));
            }
        }
        Ok(())
    })
}

/// Gives a place without heads its data key, unless another writer has. Ignores a plain backup.
pub(crate) fn create(store: &Store) -> Result<()> {
    let requests = &store.objects().requests;
    let Some(keys) = store.objects().keys.get() else {
        return Ok(());
    };
    store.wait(async {
        *keys.unlocked.lock().await = None;
        if envelopes(requests).await? == [None, None] {
            requests
                .put(
                    COPIES[0].into(),
                    keys.key.wrap_new()?.encode().into(),
                    PutMode::Create,
                )
                .await?;
        }
        keys.repair_envelopes(requests).await.map(drop)
    })
}

/// Stores a missing or damaged envelope again. A bucket's rule for old objects may remove both.
pub(crate) fn keep(store: &Store) -> Result<()> {
    let requests = &store.objects().requests;
    if let Some(keys) = store.objects().keys.get() {
        for path in store.wait(keys.repair_envelopes(requests))? {
            tracing::error!(
                "{path} in {} was missing or damaged, and is stored again",
                store.name()
            );
        }
    }
    Ok(())
}

impl Keys {
    pub(super) fn new(key: Key) -> Self {
        Self {
            key,
            unlocked: Mutex::default(),
        }
    }

    pub(super) async fn encrypt(&self, requests: &Requests, id: Id, plain: PutPayload) -> Result<PutPayload> {
        let (cipher, _) = self.unlocked(requests).await?;
        let parts: &[Bytes] = plain.as_ref();
        Ok(cipher.encrypt(id, parts)?.into())
    }

    /// Never accepts a plain object, which anyone with access to the store could have made.
    pub(super) async fn decrypt(
        &self,
        requests: &Requests,
        id: Id,
        stored: Bytes,
        is_whole: bool,
    ) -> Result<Bytes> {
        let (cipher, ours) = match self.unlocked(requests).await {
            Err(Error::Key(KeyError::Lost)) if !frame::is_encrypted(id, &stored) => {
                return Err(KeyError::NotEncrypted.into());
            }
            unlocked => unlocked?,
        };
        let plain = match is_whole {
            true => cipher.decrypt(id, stored),
            false => cipher.decrypt_beginning(id, stored),
        };
        if plain.is_err() && is_replaced(&ours, &envelopes(requests).await?) {
            *self.unlocked.lock().await = None;
            return Err(KeyError::Replaced.into());
        }
        plain
    }

    async fn unlocked(&self, requests: &Requests) -> Result<(Arc<Cipher>, Envelope)> {
        let mut unlocked = self.unlocked.lock().await;
        match unlocked.clone() {
            Some(known) => Ok(known),
            None => Ok(unlocked
                .insert(unlock(&self.key, &envelopes(requests).await?)?)
                .clone()),
        }
    }

    /// Returns the copies that it has written.
    async fn repair_envelopes(&self, requests: &Requests) -> Result<Vec<&'static str>> {
        let (cipher, seen) = self.unlocked(requests).await?;
        let stored = envelopes(requests).await?;
        if is_replaced(&seen, &stored) {
            return Err(KeyError::Replaced.into());
        }
        // The user's key may have been changed since.
        let newest = stored
            .iter()
            .flatten()
            .find(|it| it.backup == seen.backup)
            .unwrap_or(&seen);
        *self.unlocked.lock().await = Some((cipher, newest.clone()));
        let mut written = Vec::new();
        for (path, copy) in COPIES.into_iter().zip(&stored) {
            if copy.as_ref().is_none_or(|it| it.backup != seen.backup) {
                requests
                    .put(path.into(), newest.encode().into(), PutMode::Overwrite)
                    .await?;
                written.push(path);
            }
        }
        Ok(written)
    }
}

/// Both copies. One that is missing or damaged is `None`.
async fn envelopes(requests: &Requests) -> Result<[Option<Envelope>; 2]> {
    let mut all = [None, None];
    for (path, envelope) in COPIES.into_iter().zip(&mut all) {
        if let Some(object) = requests.get(path.into(), None).await? {
            *envelope = Envelope::decode(&object)?;
        }
    }
    Ok(all)
}

fn unlock(key: &Key, stored: &[Option<Envelope>; 2]) -> Result<(Arc<Cipher>, Envelope)> {
    let opened = stored
        .iter()
        .flatten()
        .find_map(|it| Some((Arc::new(key.open(it)?), it.clone())));
    opened.ok_or(Error::Key(match stored {
        [None, None] => KeyError::Lost,
        _ => KeyError::Wrong,
    }))
}

/// Whether the store has envelopes, but only of another data key.
fn is_replaced(ours: &Envelope, stored: &[Option<Envelope>; 2]) -> bool {
    *stored != [None, None] && stored.iter().flatten().all(|it| it.backup != ours.backup)
}
