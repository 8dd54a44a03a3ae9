//! Requests to a store, with their time limits and retries.

use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use object_store::path::Path;
use object_store::{GetOptions, GetResult, GetResultPayload, ObjectStore, PutMode, PutPayload};

use super::failure;
use crate::{Error, Result, index_of, lock};

/// Time for an answer, beside the time for its bytes.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// A transfer below this rate counts as broken. Several run at once.
const SLOWEST_BYTES_PER_S: u64 = 32 << 10;
/// The pause between two attempts doubles from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

type Answer<T> = object_store::Result<T>;

pub(super) struct Requests {
    pub(super) client: Arc<dyn ObjectStore>,
    /// A folder gets no retries and no time limits, since system calls cannot be cancelled.
    pub(super) is_folder: bool,
    pub(super) retry_for: Mutex<Duration>,
    /// The failure that is being retried.
    pub(super) trouble: Mutex<Option<String>>,
    pub(super) sent_bytes: AtomicU64,
}

impl Requests {
    /// The bytes as they are stored. `None` if there is no such object.
    pub(super) async fn get(&self, path: Path, first_bytes: Option<usize>) -> Result<Option<Bytes>> {
        let attempt = || async {
            let range = first_bytes.map(|bytes| (0..bytes as u64).into());
            let options = GetOptions {
                range,
                ..GetOptions::default()
            };
            let get = |options| self.timed(0, self.client.get_opts(&path, options));
            let found = match get(options).await {
                // Stores refuse any range of an emptied object. That is damage, and no outage.
                Err(_) if first_bytes.is_some() => get(GetOptions::default()).await?,
                found => found?,
            };
            self.timed(found.range.end, contents(found)).await
        };
        match self.retrying(attempt).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => found.map(Some).map_err(|error| self.failed(&error)),
        }
    }

    /// Stores the bytes as they are.
    pub(super) async fn put(&self, path: Path, frames: PutPayload, mode: PutMode) -> Result<bool> {
        let bytes = frames.content_length() as u64;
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

    pub(super) async fn timed<T>(&self, bytes: u64, request: impl Future<Output = Answer<T>>) -> Answer<T> {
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

    pub(super) async fn retrying<T, F: Future<Output = Answer<T>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Answer<T> {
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

    pub(super) fn failed(&self, error: &object_store::Error) -> Error {
        match self.is_folder {
            true => failure::of_folder(error),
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
