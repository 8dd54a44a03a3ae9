//! The manager's address, the authority to trust, and the credentials of the client.

mod renewal;

use std::ffi::OsString;
use std::fmt;
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use outlive_fabric::tcp::Rdma;
use outlive_identity::durable::{self, Mode};
use outlive_identity::{ClientTls, Credentials, IdentityError, Source};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::transport::{Sockets, Transport};
use crate::{Error, Result};

/// The version of the file format that this crate reads and writes.
const VERSION: u32 = 2;
/// Environment variable with the path of the context file.
const VARIABLE: &str = "OUTLIVE_CONTEXT";
/// PEM text begins like this; a path does not.
const PEM: &str = "-----BEGIN";
/// Characters of the shortest private key in base64.
const SHORTEST_KEY: usize = 60;
/// The file's mode: it holds a key.
const PRIVATE: u32 = 0o600;
/// Longest file read: a context holds two certificates and a key.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// How to reach one unit's manager: its address, the authority that its certificate must come from,
/// and the client's own certificate and key. `outlive serve` and `outlive access issue` write a
/// context into a file that only its user can read.
#[derive(Clone)]
pub struct Context {
    control: String,
    other_managers: Vec<String>,
    server_name: Option<String>,
    authority: Source,
    certificate: Source,
    key: Source,
    /// The file that the context was loaded from. It is read again at each connect.
    origin: Option<PathBuf>,
    /// What that file said when it was last usable. Clones share it.
    last_read: Arc<Mutex<Option<Self>>>,
    rdma: Rdma,
    shares_memory: bool,
}

/// The context file. Authority, certificate and key are each PEM text or a path, relative to the
/// file's folder.
#[derive(Serialize, Deserialize)]
struct Written {
    version: u32,
    control: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    other_managers: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    server_name: Option<String>,
    authority: String,
    certificate: String,
    key: String,
}

#[derive(Deserialize)]
struct Version {
    version: u32,
}

impl Context {
    /// A context for the manager at `control` (`host:port`), whose certificate an authority of
    /// `authority_pem` signed.
    pub fn new(
        control: impl Into<String>,
        authority_pem: impl Into<String>,
        credentials: Credentials,
    ) -> Self {
        let inline = |text: String| Source::Inline(Zeroizing::new(text));
        Self {
            control: control.into(),
            other_managers: Vec::new(),
            server_name: None,
            authority: inline(authority_pem.into()),
            certificate: inline(credentials.certificate_pem),
            key: Source::Inline(credentials.key_pem),
            origin: None,
            last_read: Arc::default(),
            rdma: Rdma::Auto,
            shares_memory: true,
        }
    }

    /// The control listeners (`host:port`) of other managers of the same units. Only one manager is
    /// active at a time, and sessions find it.
    #[must_use]
    pub fn with_other_managers(mut self, addresses: Vec<String>) -> Self {
        self.other_managers = addresses;
        self
    }

    /// The same identity for a site that is now at `control`. The result belongs to no file, and
    /// knows no other manager.
    #[must_use]
    pub fn moved_to(self, control: String) -> Self {
        Self {
            control,
            other_managers: Vec::new(),
            origin: None,
            last_read: Arc::default(),
            ..self
        }
    }

    /// The host that the server's certificate must name, if it is not the host of `control`.
    #[must_use]
    pub fn with_server_name(mut self, name: Option<String>) -> Self {
        self.server_name = name;
        self
    }

    /// Whether data uses RDMA. Not part of the file, because it depends on the process and its
    /// host.
    #[must_use]
    pub fn with_rdma(mut self, rdma: Rdma) -> Self {
        self.rdma = rdma;
        self
    }

    /// As [`with_rdma`](Self::with_rdma), with the choice in the variable `OUTLIVE_RDMA`: `auto`,
    /// `on` or `off`. Nothing changes if that is empty or not set.
    ///
    /// # Errors
    /// [`Error::Invalid`] for any other value.
    pub fn with_rdma_from_environment(self) -> Result<Self> {
        let choice = std::env::var_os("OUTLIVE_RDMA").unwrap_or_default();
        match &*choice.to_string_lossy().trim().to_ascii_lowercase() {
            "" => Ok(self),
            "auto" => Ok(self.with_rdma(Rdma::Auto)),
            "on" => Ok(self.with_rdma(Rdma::Require)),
            "off" => Ok(self.with_rdma(Rdma::Off)),
            _ => Err(Error::Invalid {
                reason: format!("OUTLIVE_RDMA is {choice:?}: set it to auto, on or off"),
            }),
        }
    }

    /// Whether data takes a shortcut to a unit of the same user on the same host: long reads come
    /// from its medium's file, and writes go straight into a medium `memory:…,shared`. On by
    /// default. Such a writer is killed if it stalls in the middle of a write while it is fenced.
    #[must_use]
    pub fn with_shared_memory(mut self, shares_memory: bool) -> Self {
        self.shares_memory = shares_memory;
        self
    }

    /// Whether data uses RDMA. By default it does if RDMA is available.
    pub fn rdma(&self) -> Rdma {
        self.rdma
    }

    /// A context for the same manager with the credentials of another identity. It needs no other
    /// file, so it can be handed over.
    ///
    /// # Errors
    /// [`Error::NoAccess`] if the authority's file cannot be read.
    pub fn for_identity(&self, credentials: Credentials) -> Result<Self> {
        let authority = self.authority.public().map_err(|error| Error::NoAccess {
            reason: error.to_string(),
            missing: None,
        })?;
        let context = Self::new(self.control.clone(), authority, credentials);
        Ok(context
            .with_other_managers(self.other_managers.clone())
            .with_server_name(self.server_name.clone()))
    }

    /// Whether both contexts use the same key.
    pub fn shares_key(&self, other: &Self) -> bool {
        self.key == other.key
    }

    /// `host:port` of the manager's control listener.
    pub fn control(&self) -> &str {
        &self.control
    }

    /// The same of the [other managers](Self::with_other_managers).
    pub fn other_managers(&self) -> &[String] {
        &self.other_managers
    }

    /// The host that the server's certificate must name, if it is not the host of
    /// [`control`](Self::control).
    pub fn server_name(&self) -> Option<&str> {
        self.server_name.as_deref()
    }

    /// Loads the file `explicit`, else the one that `OUTLIVE_CONTEXT` names, else the default file
    /// ([`Context::default_path`]).
    ///
    /// # Errors
    /// [`Error::Context`] if there is no such file, or it is not a valid context.
    pub fn discover(explicit: Option<&Path>) -> Result<Self> {
        match explicit {
            Some(path) => Self::load(path),
            None => Self::load(&Self::default_path()?),
        }
    }

    /// The default path of the context file: `$OUTLIVE_CONTEXT`, else the first existing file of
    /// `$XDG_RUNTIME_DIR/outlive/context.json` and `$HOME/.outlive/context.json`. If neither
    /// exists, the first of them whose variable is set. An empty variable counts as not set.
    ///
    /// # Errors
    /// [`Error::Context`] if none of the three variables is set.
    pub fn default_path() -> Result<PathBuf> {
        default_path_in(|name| std::env::var_os(name).filter(|value| !value.is_empty()))
    }

    /// Loads a context file. Sessions read it and the files that it names again at each connect, so
    /// new certificates take effect without a restart. They also renew the certificate in it.
    ///
    /// # Errors
    /// [`Error::Context`] if the file cannot be read, is not a valid context, or holds a key that
    /// other users can read.
    pub fn load(path: &Path) -> Result<Self> {
        let bad = |problem: String| Error::Context {
            path: path.to_owned(),
            problem,
        };
        let (text, mode) = read(path).map_err(|error| {
            bad(match error.kind() {
                ErrorKind::NotFound => "there is no such file".to_owned(),
                _ => error.to_string(),
            })
        })?;
        if text.is_empty() {
            return Err(bad("it is empty".to_owned()));
        }
        let text =
            str::from_utf8(&text).map_err(|_| bad("it is not UTF-8 text: save it as UTF-8".to_owned()))?;
        let text = text.trim_start_matches('\u{feff}');
        let unfit = |error: serde_json::Error| bad(format!("it cannot be understood: {error}"));
        let Version { version } = serde_json::from_str(text).map_err(unfit)?;
        match version {
            VERSION => {}
            1 => {
                return Err(bad(
                    "it is from before there were certificates (version 1)".to_owned()
                ));
            }
            version => {
                return Err(bad(format!(
                    "it was written by a newer release: version {version} is not known, only {VERSION}"
                )));
            }
        }
        let written: Written = serde_json::from_str(text).map_err(unfit)?;
        let key = Zeroizing::new(written.key);
        if is_bare_key(&key) {
            // Taken for a path, the key would appear in the error about a missing file.
            return Err(bad(
                "its key is neither PEM text (-----BEGIN …) nor a path".to_owned()
            ));
        }
        let key = source(path, key.to_string());
        if matches!(key, Source::Inline(_)) && mode & 0o077 != 0 {
            let problem = format!(
                "it holds a key and others can read it (mode {mode:04o}): run `chmod 600 {}`, and get a new one if another user may have read it",
                path.display()
            );
            return Err(bad(problem));
        }
        Ok(Self {
            control: written.control,
            other_managers: written.other_managers,
            server_name: written.server_name,
            authority: source(path, written.authority),
            certificate: source(path, written.certificate),
            key,
            // The process may change its folder before a renewal is due.
            origin: Some(std::path::absolute(path).unwrap_or_else(|_| path.to_owned())),
            last_read: Arc::default(),
            rdma: Rdma::Auto,
            shares_memory: true,
        })
    }

    /// Saves the context so that only the current user can read it. The file is replaced
    /// atomically, and its folder is created if it is missing. A file with the same content is left
    /// alone, which needs no disk space.
    ///
    /// # Errors
    /// [`Error::Context`] if the file cannot be written.
    pub fn save(&self, path: &Path) -> Result<()> {
        self.write(path).map_err(|error| Error::Context {
            path: path.to_owned(),
            problem: error.to_string(),
        })
    }

    /// The TLS settings for connections to the manager.
    pub fn client_tls(&self) -> ClientTls {
        let tls = match self.origin {
            None => ClientTls::new(self.authority.clone(), self.certificate.clone(), self.key.clone()),
            Some(_) => {
                let first = self.clone();
                ClientTls::loading(move || first.current().credentials())
            }
        };
        tls.server_name(self.server_name.clone())
    }

    /// The authorities to trust, in PEM, and what to show.
    pub(crate) fn credentials(&self) -> std::result::Result<(String, Credentials), IdentityError> {
        let credentials = Credentials {
            certificate_pem: self.certificate.public()?,
            key_pem: self.key.private()?,
        };
        Ok((self.authority.public()?, credentials))
    }

    /// How a session of this context reaches its manager and its units. For a [`Transport`] that
    /// wraps it.
    pub fn transport(&self) -> Arc<dyn Transport> {
        let managers = std::iter::once(&self.control).chain(&self.other_managers);
        Arc::new(Sockets::new(
            self.client_tls(),
            self.origin.is_some().then(|| self.clone()),
            managers.cloned().collect(),
            self.rdma,
            self.shares_memory,
        ))
    }

    /// An upper bound of the file's size: each character may need an escape.
    fn written_bytes(&self) -> usize {
        let sources = [&self.authority, &self.certificate, &self.key];
        let texts: usize = sources.iter().map(|source| text_of(source).len()).sum();
        let server_name = self.server_name.as_ref().map_or(0, String::len);
        let managers: usize = self.other_managers.iter().map(|address| address.len() + 8).sum();
        1024 + 2 * (texts + self.control.len() + managers + server_name)
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        let text = self.encode()?;
        if let Ok((found, PRIVATE)) = read(path)
            && *found == *text
        {
            return Ok(());
        }
        durable::create_folder(durable::folder_of(path), 0o777)?;
        durable::replace(path, &text, Mode::Exactly(PRIVATE))
    }

    fn encode(&self) -> std::io::Result<Zeroizing<Vec<u8>>> {
        let written = Written {
            version: VERSION,
            control: self.control.clone(),
            other_managers: self.other_managers.clone(),
            server_name: self.server_name.clone(),
            authority: text_of(&self.authority).to_string(),
            certificate: text_of(&self.certificate).to_string(),
            key: text_of(&self.key).to_string(),
        };
        // Reserve the whole size up front: a buffer that grows leaves copies of the key in memory.
        let mut text = Zeroizing::new(Vec::with_capacity(self.written_bytes()));
        let encoded = serde_json::to_writer_pretty(&mut *text, &written);
        drop(Zeroizing::new(written.key));
        encoded?;
        Ok(text)
    }
}

fn read(path: &Path) -> std::io::Result<(Zeroizing<Vec<u8>>, u32)> {
    let file = fs::File::open(path)?;
    let metadata = file.metadata()?;
    // Reserve the whole size up front: a buffer that grows leaves copies of the key in memory.
    let room = usize::try_from(metadata.len().min(MAX_FILE_BYTES)).unwrap_or(0);
    let mut text = Zeroizing::new(Vec::with_capacity(room + 1));
    file.take(MAX_FILE_BYTES).read_to_end(&mut text)?;
    Ok((text, outlive_identity::exposed_mode(path, &metadata)))
}

/// Whether the text looks like the base64 body of a PEM text, without its first and last line.
fn is_bare_key(text: &str) -> bool {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=\r\n ".contains(&byte);
    !text.contains(PEM) && text.len() >= SHORTEST_KEY && text.bytes().all(is_base64)
}

/// PEM text, or a path relative to the context file.
fn source(context: &Path, text: String) -> Source {
    if text.contains(PEM) {
        Source::Inline(Zeroizing::new(text))
    } else {
        Source::File(context.with_file_name(text))
    }
}

fn text_of(source: &Source) -> Zeroizing<String> {
    match source {
        Source::Inline(text) => text.clone(),
        Source::File(path) => Zeroizing::new(path.display().to_string()),
    }
}

fn default_path_in(variable: impl Fn(&str) -> Option<OsString>) -> Result<PathBuf> {
    if let Some(path) = variable(VARIABLE) {
        return Ok(path.into());
    }
    let places = [
        variable("XDG_RUNTIME_DIR").map(|folder| PathBuf::from(folder).join("outlive/context.json")),
        variable("HOME").map(|folder| PathBuf::from(folder).join(".outlive/context.json")),
    ];
    // A login session has both variables, `cron` only the second. Each must find the file that the
    // other wrote.
    let mut places = places.into_iter().flatten();
    if let Some(first) = places.next() {
        let second = places.next().filter(|second| !first.exists() && second.exists());
        return Ok(second.unwrap_or(first));
    }
    Err(Error::Context {
        path: PathBuf::from("context.json"),
        problem: format!("none of {VARIABLE}, XDG_RUNTIME_DIR and HOME is set"),
    })
}

impl fmt::Debug for Context {
    /// Without certificate and key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("control", &self.control)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n";

    fn context() -> Context {
        let credentials = Credentials {
            certificate_pem: "-----BEGIN CERTIFICATE-----\nbob".to_owned(),
            key_pem: KEY.to_owned().into(),
        };
        Context::new(
            "127.0.0.1:7780",
            "-----BEGIN CERTIFICATE-----\nauthority",
            credentials,
        )
    }

    #[test]
    fn a_saved_context_is_private_and_loads_again() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("deep/context.json");
        let others = vec!["b.example:7780".to_owned(), "c.example:7780".to_owned()];
        let context = context()
            .with_other_managers(others.clone())
            .with_server_name(Some("unit.example".to_owned()));
        context.save(&path).expect("saved");
        context.save(&path).expect("saved over itself");
        let loaded = Context::load(&path).expect("loaded");
        assert_eq!(loaded.control(), "127.0.0.1:7780");
        assert_eq!(loaded.other_managers(), others);
        assert_eq!(loaded.server_name(), Some("unit.example"));
        assert_eq!(loaded.key, context.key);
        assert_eq!(loaded.certificate, context.certificate);
        assert_eq!(loaded.authority, context.authority);
        let mode = fs::metadata(&path).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!format!("{context:?} {:?}", context.client_tls()).contains("secret"));
    }

    #[test]
    fn what_is_no_pem_is_a_path_beside_the_context() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("context.json");
        let text =
            r#"{"version":2,"control":"a:1","authority":"a.pem","certificate":"c.pem","key":"/k.pem"}"#;
        fs::write(&path, text).expect("written");
        let context = Context::load(&path).expect("a context without a key may be read by others");
        assert_eq!(context.authority, Source::File(folder.path().join("a.pem")));
        assert_eq!(context.key, Source::File("/k.pem".into()));
        assert_eq!(context.server_name(), None);
    }

    #[test]
    fn the_explicit_variable_wins_then_the_runtime_folder_then_home() {
        let with = |set: &'static [(&str, &str)]| {
            default_path_in(move |name| set.iter().find(|(n, _)| *n == name).map(|(_, v)| v.into()))
        };
        let all = [
            ("OUTLIVE_CONTEXT", "/c"),
            ("XDG_RUNTIME_DIR", "/run"),
            ("HOME", "/h"),
        ];
        assert_eq!(with(Box::leak(Box::new(all))).expect("set"), PathBuf::from("/c"));
        assert_eq!(
            with(&[("XDG_RUNTIME_DIR", "/run"), ("HOME", "/h")]).expect("set"),
            PathBuf::from("/run/outlive/context.json")
        );
        assert_eq!(
            with(&[("HOME", "/h")]).expect("set"),
            PathBuf::from("/h/.outlive/context.json")
        );
        assert!(matches!(with(&[]), Err(Error::Context { .. })));
    }

    #[test]
    fn a_session_finds_what_was_written_without_its_runtime_folder() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (runtime, home) = (folder.path().join("run"), folder.path().join("home"));
        let found = || {
            let variable = |name: &str| match name {
                "XDG_RUNTIME_DIR" => Some(runtime.clone().into()),
                "HOME" => Some(home.clone().into()),
                _ => None,
            };
            default_path_in(variable).expect("set")
        };
        let (first, second) = (
            runtime.join("outlive/context.json"),
            home.join(".outlive/context.json"),
        );
        assert_eq!(found(), first);
        context().save(&second).expect("saved");
        assert_eq!(found(), second);
        context().save(&first).expect("saved");
        assert_eq!(found(), first);
    }

    #[test]
    fn a_context_that_says_the_same_is_left_as_it_is() {
        use std::os::unix::fs::MetadataExt;
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("context.json");
        let saved = |context: &Context| {
            context.save(&path).expect("saved");
            fs::metadata(&path).expect("there").ino()
        };
        let file = saved(&context());
        assert_eq!(saved(&context()), file);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("changed");
        saved(&context());
        let mode = fs::metadata(&path).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, PRIVATE, "it is made private again");
        saved(&context().with_server_name(Some("unit.example".to_owned())));
        let loaded = Context::load(&path).expect("loaded");
        assert_eq!(loaded.server_name(), Some("unit.example"));
    }

    #[test]
    fn what_editors_and_shells_make_of_it_is_a_context_still() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("context.json");
        context().save(&path).expect("saved");
        let text = fs::read_to_string(&path).expect("readable");
        let windows = text.replace('\n', "\r\n");
        let utf16: Vec<u8> = format!("\u{feff}{windows}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [format!("\u{feff}{text}").into_bytes(), windows.into_bytes()] {
            fs::write(&path, bytes).expect("written");
            let loaded = Context::load(&path).expect("loaded");
            assert!(loaded.shares_key(&context()));
        }
        fs::write(&path, utf16).expect("written");
        let refusal = Context::load(&path).expect_err("not UTF-8").to_string();
        assert!(refusal.contains("save it as UTF-8"), "{refusal}");
    }

    #[test]
    fn what_is_no_context_is_refused_with_its_path() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("context.json");
        assert!(matches!(Context::load(&path), Err(Error::Context { path: p, .. }) if p == path));
        let secret = "MIGHAgEAMBMGByqGSM49".repeat(4);
        let bare =
            format!(r#"{{"version":2,"control":"a:1","authority":"a","certificate":"c","key":"{secret}"}}"#);
        for (text, said) in [
            (r#"{"version":9,"control":"a:1"}"#, "version 9"),
            (
                r#"{"version":1,"control":"a:1","token":"t"}"#,
                "before there were certificates",
            ),
            (r#"{"version":2,"control":"a:1"}"#, "missing field"),
            ("", "it is empty"),
            ("[1", "cannot be understood"),
            (&bare, "neither PEM text"),
        ] {
            fs::write(&path, text).expect("written");
            let error = Context::load(&path).expect_err("no context");
            assert!(error.to_string().contains(said), "{error}");
            assert!(!error.to_string().contains(&secret), "{error}");
        }
    }

    #[test]
    fn a_key_that_others_can_read_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("context.json");
        context().save(&path).expect("saved");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("changed");
        let error = Context::load(&path).expect_err("exposed").to_string();
        assert!(
            error.contains("chmod 600") && !error.contains("secret"),
            "{error}"
        );
    }
}
