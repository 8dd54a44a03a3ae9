//! A store in memory that asks a hook before each request, and again after each write.

use std::fmt;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

#[derive(Clone)]
pub(crate) struct Hooked {
    pub(crate) objects: Arc<InMemory>,
    /// Returns whether the request goes on.
    pub(crate) hook: Arc<dyn Fn() -> bool + Send + Sync>,
    pub(crate) ignores_conditions: bool,
    /// The next write of this path reports a conflict, and stores nothing.
    pub(crate) conflict: Arc<std::sync::Mutex<Option<Path>>>,
}

impl Hooked {
    fn ask(&self) -> Result<()> {
        // On a thread of its own, a hook may use another store.
        match std::thread::scope(|scope| scope.spawn(|| (self.hook)()).join().unwrap()) {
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
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        self.objects
            .delete_stream(paths.map(move |path| this.ask().and(path)).boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.ask() {
            Ok(()) => self.objects.list(prefix),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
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
