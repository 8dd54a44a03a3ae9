//! One run of the command: the options that all commands share.

use std::path::{Path, PathBuf};
use std::time::Duration;

use outlive::connecting::{Rdma, SessionOptions};
use outlive::layers::threads::check_room;
use outlive::{BriefUse, Context, Session};
use outlive_server::daemon::ContextFile;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::shared_args::Shared;

/// A session's control thread, one for blocking calls, and a primary's own thread.
const SESSION_THREADS: usize = 3;

/// The shared options in the form that commands use.
#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub(crate) output: Output,
    pub(crate) retry_for: Duration,
    pub(crate) rdma: Rdma,
    shares_memory: bool,
    context: Option<PathBuf>,
}

impl Invocation {
    pub(crate) fn new(shared: &Shared) -> Self {
        Self {
            output: Output::new(shared.json),
            retry_for: shared.retry_for,
            rdma: shared.rdma.into(),
            shares_memory: !shared.no_shared_memory,
            context: shared.context.clone(),
        }
    }

    /// Loads the context file.
    pub(crate) fn context(&self) -> Result<Context, Failure> {
        self.load(self.context.as_deref())
    }

    fn load(&self, context: Option<&Path>) -> Result<Context, Failure> {
        let context = Context::discover(context)?.with_rdma(self.rdma);
        Ok(context.with_shared_memory(self.shares_memory))
    }

    /// Whether a context file was named, by option or by environment variable.
    pub(crate) fn names_context(&self) -> bool {
        self.context.is_some()
    }

    /// `--context` with its path, quoted for a shell, if another command in the same environment
    /// needs that to reach the same manager.
    pub(crate) fn context_option(&self) -> Option<String> {
        let inherited = std::env::var_os("OUTLIVE_CONTEXT").map(PathBuf::from);
        let path = self.context.as_ref().filter(|_| self.context != inherited)?;
        let path = path.to_string_lossy().replace('\'', r"'\''");
        Some(format!("--context='{path}'"))
    }

    /// Connects to the manager in the context file.
    pub(crate) fn session(&self) -> Result<Session, Failure> {
        self.session_of(&self.context()?)
    }

    /// Connects to the manager in another context file.
    pub(crate) fn session_at(&self, context: &Path) -> Result<Session, Failure> {
        self.session_of(&self.load(Some(context))?)
    }

    /// Connects to the manager of `context`.
    pub(crate) fn session_of(&self, context: &Context) -> Result<Session, Failure> {
        Ok(Session::connect_with(context, self.session_options()?)?)
    }

    /// Connects to the manager in the context file, to write to this region.
    pub(crate) fn session_for(&self, region: &str) -> Result<BriefUse, Failure> {
        Ok(BriefUse::connect(
            &self.context()?,
            self.session_options()?,
            region,
        )?)
    }

    /// Fails if this process has no room for a session's threads.
    fn session_options(&self) -> Result<SessionOptions, Failure> {
        check_room(SESSION_THREADS)
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot start threads: {error}")))?;
        Ok(SessionOptions {
            retry_for: self.retry_for,
        })
    }

    /// The context file for a server to write.
    pub(crate) fn context_file(&self) -> Result<ContextFile, Failure> {
        match &self.context {
            Some(path) => Ok(ContextFile::named(path)),
            None => Ok(ContextFile::by_default()?),
        }
    }

    /// Path of the context file to read.
    pub(crate) fn context_path(&self) -> Result<PathBuf, Failure> {
        match &self.context {
            Some(path) => Ok(path.clone()),
            None => Ok(Context::default_path()?),
        }
    }
}
