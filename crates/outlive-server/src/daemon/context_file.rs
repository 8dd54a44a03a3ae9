//! The context file that a server writes for the clients on its machine: its address, and the
//! credentials of its first administrator.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use outlive::Context;
use outlive_identity::{ConnectError, connector, durable};

use crate::ServerError;
use crate::files::{self, home_folder};

/// A running server answers within this time.
const ANSWER: Duration = Duration::from_secs(2);

/// Location of the context file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContextFile {
    path: PathBuf,
    /// `$HOME/.outlive/context.json`, a symbolic link to `path`. Through it `cron` finds a file in
    /// a login session's runtime folder.
    link: Option<PathBuf>,
}

impl ContextFile {
    /// A file that was named, by option or by environment variable.
    #[must_use]
    pub fn named(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            link: None,
        }
    }

    /// The default file, which every command finds by itself.
    ///
    /// # Errors
    /// As for [`Context::default_path`].
    pub fn by_default() -> outlive::Result<Self> {
        let found = Context::default_path()?;
        let at_home = home_folder().map(|folder| folder.join("context.json"));
        let path = match fs::read_link(&found) {
            Ok(target) if at_home.as_ref() == Some(&found) && target.exists() => target,
            _ => found,
        };
        Ok(Self {
            link: at_home.filter(|at_home| *at_home != path),
            path,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// A path that stays valid after a restart of the host, which empties the runtime folder.
    pub(super) fn lasting_path(&self) -> &Path {
        self.link.as_deref().unwrap_or(&self.path)
    }

    /// Checks early whether the file can be written later. A full disk is accepted: after a restart
    /// the existing file is usually still correct.
    pub(super) fn check_writable(&self) -> Result<(), ServerError> {
        match files::try_writing(&self.path) {
            Err(source) if !files::is_full(&source) => Err(ServerError::ContextUnwritable {
                path: self.path.clone(),
                source,
            }),
            _ => Ok(()),
        }
    }

    /// Refuses to replace the context file of another running server, whose clients would then
    /// reach this server. `is_ours` selects contexts that may always be replaced.
    pub(super) fn check_vacant(&self, is_ours: impl Fn(&Context) -> bool) -> Result<(), ServerError> {
        match Context::load(&self.path) {
            Ok(found) if !is_ours(&found) && answers(&found) => Err(ServerError::ContextInUse {
                path: self.path.clone(),
                control: found.control().to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// Writes the file. If the session's runtime folder is gone, as after a logout, writes it to
    /// the home folder instead.
    ///
    /// # Errors
    /// [`outlive::Error::Context`].
    pub(super) fn write(&self, context: &Context) -> outlive::Result<()> {
        let written = replace(&self.path, context);
        match &self.link {
            Some(link) if written.is_ok() => self.link_here(link, context),
            Some(link) => return replace(link, context).or(written),
            None => {}
        }
        written
    }

    /// Whether the file is gone. A file that another process replaced is not missing.
    pub(super) fn is_missing(&self) -> bool {
        let found = fs::symlink_metadata(&self.path).map_err(|error| error.kind());
        matches!(found, Err(ErrorKind::NotFound | ErrorKind::NotADirectory))
    }

    /// Makes `link` point to the file, unless it holds the context of another running server.
    fn link_here(&self, link: &Path, context: &Context) {
        if fs::read_link(link).is_ok_and(|target| target == self.path) {
            return;
        }
        let is_file = fs::symlink_metadata(link).is_ok_and(|found| found.is_file());
        if is_file && Context::load(link).is_ok_and(|found| !found.shares_key(context) && answers(&found)) {
            return;
        }
        keep_foreign_key(link, context);
        let linked = || {
            durable::create_folder(files::folder_of(link), 0o777)?;
            // Replaced atomically, because a client may read it at any time.
            let temporary = beside(link, &format!(".{}", std::process::id()));
            let _ = fs::remove_file(&temporary);
            symlink(&self.path, &temporary)?;
            fs::rename(&temporary, link)?;
            durable::sync_folder(files::folder_of(link))
        };
        if let Err(error) = linked() {
            tracing::warn!(%error, link = %link.display(), "without XDG_RUNTIME_DIR the context file is not found");
        }
    }
}

fn replace(path: &Path, context: &Context) -> outlive::Result<()> {
    keep_foreign_key(path, context);
    context.save(path)
}

/// Keeps a copy of a context with another identity, whose key may exist nowhere else. Only the
/// newest copy is kept.
fn keep_foreign_key(path: &Path, context: &Context) {
    if Context::load(path).is_ok_and(|found| !found.shares_key(context)) {
        let kept = beside(path, ".before");
        let _ = fs::remove_file(&kept);
        // A hard link needs no space. If it fails, continue: the new context matters more.
        let _ = fs::hard_link(path, &kept);
    }
}

fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(ending);
    path.with_file_name(name)
}

/// Whether the server of this context is running. A different server at its address does not count.
fn answers(context: &Context) -> bool {
    let attempt = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let connecting = connector(context.client_tls(), context.control(), ANSWER);
        io::Result::Ok(runtime.block_on(connecting.connect()))
    };
    let began = Instant::now();
    match attempt() {
        // A server that refuses the client's certificate has already proven its own identity.
        Ok(Ok(_) | Err(ConnectError::Refused { .. })) => true,
        // A stopped or overloaded server still accepts TCP connections, but does not answer.
        Ok(Err(ConnectError::Unreachable(_))) => {
            began.elapsed() >= ANSWER && is_listened_at(context.control())
        }
        _ => false,
    }
}

fn is_listened_at(address: &str) -> bool {
    let mut addresses = address.to_socket_addrs().into_iter().flatten();
    addresses.any(|address| TcpStream::connect_timeout(&address, ANSWER).is_ok())
}
