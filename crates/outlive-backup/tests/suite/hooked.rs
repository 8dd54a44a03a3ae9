//! A store in memory that counts requests. It asks a hook before each, and again after each write.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

#[derive(Clone, Default)]
pub(crate) struct Hooked {
    pub(crate) objects: Arc<InMemory>,
    /// Returns whether the request goes on.
    pub(crate) hook: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
    pub(crate) ignores_conditions: bool,
    /// The next write of this path reports a conflict, and stores nothing.
    pub(crate) conflict: Arc<Mutex<Option<Path>>>,
    /// Listings say that every object is very old.
    pub(crate) is_aged: bool,
    pub(crate) deleting: Deleting,
    pub(crate) deleted: Arc<Mutex<Vec<Path>>>,
    pub(crate) requests: Arc<Mutex<Requests>>,
}

/// What becomes of a request to delete.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
#[allow(dead_code, reason = "the tests of costs include this file, too")]
pub(crate) enum Deleting {
    #[default]
    Works,
    Denied,
    /// Overwriting is denied, too.
    WriteOnce,
    Hangs,
}

/// The requests that S3 charges for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Requests {
    pub(crate) puts: u64,
    pub(crate) gets: u64,
    pub(crate) lists: u64,
    pub(crate) put_bytes: usize,
    pub(crate) got_bytes: u64,
    /// The most objects in one listing.
    pub(crate) most_listed: usize,
    /// The most deleted objects that one listing would step over in a bucket with versions.
    pub(crate) most_markers: usize,
}

impl Hooked {
    /// Those since the last call.
    pub(crate) fn take_requests(&self) -> Requests {
        std::mem::take(&mut self.requests.lock().unwrap())
    }

    fn ask(&self) -> Result<()> {
        let Some(hook) = &self.hook else { return Ok(()) };
        // On a thread of its own, a hook may use another store.
        match std::thread::scope(|scope| scope.spawn(|| hook()).join().unwrap()) {
            true => Ok(()),
            false => Err(object_store::Error::Generic {
                store: "test",
                source: "cut off".into(),
            }),
        }
    }
}

#[async_trait::async_trait]
impl ObjectStore for Hooked {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.ask()?;
        self.requests.lock().unwrap().puts += 1;
        self.requests.lock().unwrap().put_bytes += bytes.content_length();
        if self.deleting == Deleting::WriteOnce
            && options.mode == PutMode::Overwrite
            && self.objects.head(path).await.is_ok()
        {
            return Err(denied(path));
        }
        if self.conflict.lock().unwrap().take_if(|it| it == path).is_some() {
            let (path, source) = (path.to_string(), "conflict".into());
            return Err(object_store::Error::AlreadyExists { path, source });
        }
        let options = if self.ignores_conditions {
            PutOptions::default()
        } else {
            options
        };
        let answer = self.objects.put_opts(path, bytes, options).await;
        self.ask().and(answer)
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.ask()?;
        self.requests.lock().unwrap().gets += 1;
        let found = self.objects.get_opts(path, options).await?;
        self.requests.lock().unwrap().got_bytes += found.range.end - found.range.start;
        Ok(found)
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        match self.deleting {
            Deleting::Works => {}
            Deleting::Denied | Deleting::WriteOnce => return paths.map(|path| Err(denied(&path?))).boxed(),
            Deleting::Hangs => return stream::pending().boxed(),
        }
        let (this, deleted) = (self.clone(), self.deleted.clone());
        let paths = paths.map(move |path| this.ask().and(path));
        let noted = paths.inspect_ok(move |path| deleted.lock().unwrap().push(path.clone()));
        self.objects.delete_stream(noted.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        after: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        if let Err(error) = self.ask() {
            return stream::iter([Err(error)]).boxed();
        }
        let is_passed = |path: &&Path| *path > after && prefix.is_none_or(|it| path.prefix_matches(it));
        let markers = self.deleted.lock().unwrap().iter().filter(is_passed).count();
        let (mut requests, is_aged) = (self.requests.lock().unwrap(), self.is_aged);
        (requests.lists, requests.most_markers) = (requests.lists + 1, requests.most_markers.max(markers));
        let listed = self
            .objects
            .list_with_offset(prefix, after)
            .count()
            .now_or_never()
            .unwrap();
        requests.most_listed = requests.most_listed.max(listed);
        let dated = move |object: ObjectMeta| ObjectMeta {
            last_modified: if is_aged {
                UNIX_EPOCH.into()
            } else {
                object.last_modified
            },
            ..object
        };
        self.objects.list_with_offset(prefix, after).map_ok(dated).boxed()
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("objects are small")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        unreachable!("listings are flat")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("objects keep their names")
    }
}

fn denied(path: &Path) -> object_store::Error {
    object_store::Error::PermissionDenied {
        path: path.to_string(),
        source: "it may not delete".into(),
    }
}

impl fmt::Display for Hooked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("memory")
    }
}

impl fmt::Debug for Hooked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
