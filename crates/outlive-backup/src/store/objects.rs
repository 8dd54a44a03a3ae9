//! Requests to a store, with their time limits and retries.

use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, GetResult, GetResultPayload, ObjectStore, PutMode, PutPayload};

use super::failure;
use crate::format::{Id, frame};
use crate::{Error, Result, index_of, lock};

/// Time for an answer, beside the time for its bytes.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// A transfer below this rate counts as broken. Several run at once.
const SLOWEST_BYTES_PER_S: u64 = 32 << 10;
/// The pause between two attempts doubles from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// Objects for one request. A busy store cannot delete the 1,000 that S3 allows in time.
const DELETE_BATCH: usize = 100;

type Answer<T> = object_store::Result<T>;

pub(crate) struct Objects {
    pub(super) client: Arc<dyn ObjectStore>,
    /// A folder gets no retries and no time limits, since system calls cannot be cancelled.
    pub(super) is_folder: bool,
    pub(super) retry_for: Mutex<Duration>,
    /// The failure that is being retried.
    pub(super) trouble: Mutex<Option<String>>,
    pub(super) sent_bytes: AtomicU64,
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
    /// Reads an object, or only its first bytes.
    pub(crate) async fn read(&self, id: Id, first_bytes: Option<usize>) -> Result<Bytes> {
        let attempt = || async {
            let range = first_bytes.map(|bytes| (0..bytes as u64).into());
            let options = GetOptions {
                range,
                ..GetOptions::default()
            };
            let path = path(id);
            let get = |options| self.timed(0, self.client.get_opts(&path, options));
            let found = match get(options).await {
                // Stores refuse any range of an emptied object. That is damage, and no outage.
                Err(_) if first_bytes.is_some() => get(GetOptions::default()).await?,
                found => found?,
            };
            self.timed(found.range.end, contents(found)).await
        };
        self.retrying(attempt).await.map_err(|error| match error {
            object_store::Error::NotFound { .. } => frame::damaged(id, "is missing"),
            error => self.failed(&error),
        })
    }

    /// Writes an object durably. Returns false if the mode is `Create`, and the object exists.
    pub(crate) async fn write(&self, id: Id, frames: PutPayload, mode: PutMode) -> Result<bool> {
        let (path, bytes) = (path(id), frames.content_length() as u64);
        let attempt = || {
            self.timed(
                bytes,
                self.client.put_opts(&path, frames.clone(), mode.clone().into()),
            )
        };
        match self.retrying(attempt).await {
            Ok(_) => {
                self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
                Ok(true)
            }
            Err(object_store::Error::AlreadyExists { .. }) if mode == PutMode::Create => Ok(false),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// The objects below `heads` or `data`, in order: all, or those after one.
    pub(crate) async fn list(&self, folder: &str, after: Option<Id>) -> Result<Vec<Listed>> {
        let attempt = || async {
            let (folder, mut all) = (Path::from(folder), Vec::new());
            let mut listing = match after {
                Some(after) => self.client.list_with_offset(Some(&folder), &path(after)),
                None => self.client.list(Some(&folder)),
            };
            let now = SystemTime::now();
            while let Some(object) = self.timed(0, listing.try_next()).await? {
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
        self.retrying(attempt).await.map_err(|error| self.failed(&error))
    }

    /// The name of any file, unless the store is empty.
    pub(crate) async fn any_file(&self) -> Result<Option<String>> {
        let attempt = || async {
            let mut listing = self.client.list(None);
            while let Some(object) = self.timed(0, listing.try_next()).await? {
                // Some tools mark a bucket's folders with empty objects.
                if object.size > 0 {
                    return Ok(Some(object.location.to_string()));
                }
            }
            Ok(None)
        };
        self.retrying(attempt).await.map_err(|error| self.failed(&error))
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
            let mut deleted = self.client.delete_stream(paths.boxed());
            loop {
                match self.timed(0, deleted.try_next()).await {
                    Ok(Some(_)) | Err(object_store::Error::NotFound { .. }) => {}
                    end => return end.map(drop),
                }
            }
        };
        self.retrying(attempt).await.map_err(|error| self.failed(&error))
    }

    async fn timed<T>(&self, bytes: u64, request: impl Future<Output = Answer<T>>) -> Answer<T> {
        if self.is_folder {
            return request.await;
        }
        let limit = ANSWER_WITHIN + Duration::from_secs(bytes / SLOWEST_BYTES_PER_S);
        tokio::time::timeout(limit, request).await.unwrap_or_else(|_| {
            let source = format!("no answer within {} s", limit.as_secs()).into();
            Err(object_store::Error::Generic {
                store: "store",
                source,
            })
        })
    }

    async fn retrying<T, F: Future<Output = Answer<T>>>(&self, attempt: impl Fn() -> F) -> Answer<T> {
        let note = |trouble| *lock(&self.trouble) = trouble;
        let (began, mut pause) = (Instant::now(), PAUSES.0);
        loop {
            let answer = attempt().await;
            match answer.as_ref().map_err(|error| self.failed(error)).err() {
                Some(error @ (Error::Unreachable(_) | Error::Unavailable(_)))
                    if began.elapsed() < *lock(&self.retry_for) =>
                {
                    tracing::debug!(%error, "a request is repeated");
                    // Single failures are normal for object stores.
                    if pause == PAUSES.1 {
                        note(Some(error.to_string()));
                    }
                }
                _ => {
                    note(None);
                    return answer;
                }
            }
            drop(answer);
            tokio::time::sleep(pause).await;
            pause = PAUSES.1.min(2 * pause);
        }
    }

    fn failed(&self, error: &object_store::Error) -> Error {
        match self.is_folder {
            true => Error::Store(failure::text(error)),
            false => failure::of_request(error),
        }
    }
}

/// The bytes of a read from an object's beginning. The client would first zero a file's buffer,
/// which takes most of a restore's time in a debug build.
async fn contents(found: GetResult) -> Answer<Bytes> {
    let length = found.range.end;
    let GetResultPayload::File(file, _) = found.payload else {
        return found.bytes().await;
    };
    let read = move || {
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(index_of(length))?;
        file.take(length).read_to_end(&mut bytes).map(|_| bytes.into())
    };
    tokio::task::spawn_blocking(read)
        .await?
        .map_err(|error| object_store::Error::Generic {
            store: "folder",
            source: format!("{}: {error}", found.meta.location).into(),
        })
}

fn path(id: Id) -> Path {
    id.to_string().into()
}
