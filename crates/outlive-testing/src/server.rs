//! A unit and its manager in the test's own process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use outlive::connecting::{Credentials, SessionOptions};
use outlive::{Context, Session};
use outlive_embedded::{ServeError, Serving};
use outlive_identity::{Authority, DEFAULT_VALIDITY, ServerTls};
use outlive_unit::{Unit, UnitOptions};

use crate::Process;

/// The identity that sessions use by default.
const ADMINISTRATOR: &str = "administrator";
/// Long enough for a restart on a loaded machine.
const RETRY_FOR: Duration = Duration::from_secs(20);
/// Pause before a port is tried again. While the server was stopped, the system may have given its
/// port to an outgoing connection of another program.
const PORT_PAUSE: Duration = Duration::from_millis(20);

/// Opens the unit at each start.
type OpenUnit = Box<dyn FnMut(UnitOptions) -> Unit + Send>;

/// The same unit and manager as in `outlive serve`, but in this process and with a separate
/// certificate authority. It can be stopped and started again. All methods panic on failure,
/// because a failed step is a failed test.
pub struct Server {
    open: OpenUnit,
    control: SocketAddr,
    data: SocketAddr,
    running: Option<Serving>,
    folder: Option<tempfile::TempDir>,
    authority: Authority,
    tls: ServerTls,
    administrator: Credentials,
}

impl Server {
    /// Starts a server in memory. Its data is lost when it stops. `size` is given as in `64MiB`.
    #[must_use]
    pub fn in_memory(size: &str) -> Self {
        Self::start(&format!("memory:size={size}"))
    }

    /// Starts a server on a file in a temporary folder. Its data survives
    /// [`restart`](Self::restart). The folder is deleted with the server.
    #[must_use]
    pub fn on_file(size: &str) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut server = Self::start(&format!("file:{},size={size}", medium_in(&folder).display()));
        server.folder = Some(folder);
        server
    }

    fn start(media: &str) -> Self {
        let spec = media.parse().expect("a medium, such as 64MiB large");
        Self::with(move |options| Unit::open(&spec, options).expect("a unit"))
    }

    /// Starts a server whose unit is opened by `open`, at each start.
    #[must_use]
    pub fn with(open: impl FnMut(UnitOptions) -> Unit + Send + 'static) -> Self {
        let any: SocketAddr = "127.0.0.1:0".parse().expect("an address");
        let (authority, tls) = trust();
        let mut server = Self {
            open: Box::new(open),
            control: any,
            data: any,
            running: None,
            folder: None,
            tls,
            administrator: issue(&authority, ADMINISTRATOR),
            authority,
        };
        server.resume();
        server
    }

    /// A session of the administrator.
    #[must_use]
    pub fn session(&self) -> Session {
        self.session_for(RETRY_FOR)
    }

    /// A session of the administrator that retries for this long while the server is unreachable.
    #[must_use]
    pub fn session_for(&self, retry_for: Duration) -> Session {
        Session::connect_with(&self.context(), SessionOptions { retry_for }).expect("a session")
    }

    /// A simulated process. Its sessions can be cut off at the same instant, as if that process had
    /// been killed.
    #[must_use]
    pub fn process(&self) -> Process {
        Process::new(self.context(), RETRY_FOR)
    }

    /// The context with which the administrator connects.
    #[must_use]
    pub fn context(&self) -> Context {
        self.context_with(self.administrator.clone())
    }

    /// The context for a client with these credentials.
    #[must_use]
    pub fn context_with(&self, credentials: Credentials) -> Context {
        self.context_at(self.control, credentials)
    }

    /// The same context with another address, for example that of a proxy.
    #[must_use]
    pub fn context_at(&self, control: SocketAddr, credentials: Credentials) -> Context {
        Context::new(control.to_string(), self.authority.certificate_pem(), credentials)
    }

    /// A new client certificate for `name`, with its key.
    #[must_use]
    pub fn credentials(&self, name: &str) -> Credentials {
        issue(&self.authority, name)
    }

    /// Replaces the certificate authority, and the certificates of the server and the
    /// administrator. This takes effect at the manager's next start.
    pub fn change_authority(&mut self) {
        (self.authority, self.tls) = trust();
        self.administrator = issue(&self.authority, ADMINISTRATOR);
    }

    /// Stops unit and manager without a clean shutdown.
    pub fn stop(&mut self) {
        self.running = None;
    }

    /// Stops the manager. The unit keeps running.
    pub fn stop_manager(&mut self) {
        if let Some(running) = &mut self.running {
            running.stop_manager();
        }
    }

    /// Starts unit and manager again, at the same addresses and on the same medium.
    pub fn resume(&mut self) {
        let running = {
            let (open, data) = (&mut self.open, self.data);
            // Tests count the medium's reads, and make single ones fail.
            again(|| Serving::begin_without_scrub(|options| Ok(open(options)), data))
        };
        self.data = running.data();
        self.running = Some(running);
        self.resume_manager();
    }

    /// Starts the manager again, at the same address and from the records on the unit.
    pub fn resume_manager(&mut self) {
        let running = self.running.as_mut().expect("the unit was stopped: use `resume`");
        let administrator = || ADMINISTRATOR.parse().expect("a name");
        self.control = again(|| running.manage(self.control, self.tls.clone(), administrator()));
    }

    /// [`stop`](Self::stop), then [`resume`](Self::resume).
    pub fn restart(&mut self) {
        self.stop();
        self.resume();
    }

    /// Address of the manager.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.control
    }

    /// Path of the medium, for a server that is [`on_file`](Self::on_file).
    #[must_use]
    pub fn medium(&self) -> PathBuf {
        medium_in(self.folder.as_ref().expect("its medium is a file"))
    }

    /// The unit.
    #[must_use]
    pub fn unit(&self) -> &Unit {
        self.running.as_ref().expect("it was stopped").unit()
    }
}

fn medium_in(folder: &tempfile::TempDir) -> PathBuf {
    folder.path().join("media")
}

fn again<T>(mut begin: impl FnMut() -> Result<T, ServeError>) -> T {
    let began = Instant::now();
    loop {
        match begin() {
            Err(error) if error.is_address_in_use() && began.elapsed() < RETRY_FOR => {
                std::thread::sleep(PORT_PAUSE);
            }
            begun => return begun.expect("a server"),
        }
    }
}

fn trust() -> (Authority, ServerTls) {
    let authority = Authority::generate().expect("randomness");
    let name = "system/server".parse().expect("a name");
    let hosts = ["127.0.0.1".to_owned()];
    let shown = authority.issue_server(&name, &hosts, DEFAULT_VALIDITY);
    let tls = ServerTls::new(authority.certificate_pem(), &shown.expect("a certificate"));
    (authority, tls.expect("it is usable"))
}

fn issue(authority: &Authority, name: &str) -> Credentials {
    let name = name.parse().expect("a name");
    authority
        .issue_client(&name, DEFAULT_VALIDITY)
        .expect("a certificate")
}
