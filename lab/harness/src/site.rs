//! The hosts of a site, and the arguments that start Outlive's servers on them. The caller starts
//! the processes, because tests, demonstrations and rigs watch them in different ways.

use std::ffi::OsString;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Below the ports that Linux hands out by itself.
const NAMED_PORTS: Range<u16> = 10_000..30_000;

/// A host's addresses and files, which stay the same when its servers are started again.
#[derive(Clone, Debug)]
pub struct Host {
    /// The manager's address.
    pub control: SocketAddrV4,
    /// The unit's address for clients.
    pub data: SocketAddrV4,
    /// The unit's address for managers.
    pub admin: SocketAddrV4,
    /// The file of its medium.
    pub medium: PathBuf,
    /// The value of `--media`.
    pub media: String,
}

impl Host {
    /// A host with the ports that `--site` chooses, and a medium of this size.
    pub fn new(control: SocketAddrV4, medium: PathBuf, size: impl Display) -> Self {
        let next = |offset| SocketAddrV4::new(*control.ip(), control.port() + offset);
        Self {
            control,
            data: next(1),
            admin: next(2),
            media: format!("file:{},size={size}", medium.display()),
            medium,
        }
    }

    /// Its address, which is also its name in the site.
    #[must_use]
    pub fn ip(&self) -> Ipv4Addr {
        *self.control.ip()
    }

    /// The arguments for its unit and its manager in one process.
    #[must_use]
    pub fn serve(&self) -> Vec<OsString> {
        words([
            "serve",
            "--site",
            &self.control.to_string(),
            "--media",
            &self.media,
        ])
    }

    /// The same for a single server, which is no site.
    #[must_use]
    pub fn alone(&self, trust: &Path) -> Vec<OsString> {
        let (control, data) = (self.control.to_string(), self.data.to_string());
        let mut arguments = words([
            "serve",
            "--media",
            &self.media,
            "--control",
            &control,
            "--data",
            &data,
        ]);
        arguments.extend(["--trust".into(), trust.into()]);
        arguments
    }

    /// The arguments for its unit alone.
    #[must_use]
    pub fn unit(&self, trust: &Path) -> Vec<OsString> {
        let (admin, data) = (self.admin.to_string(), self.data.to_string());
        let mut arguments = words(["unit", "--media", &self.media, "--admin", &admin, "--data", &data]);
        arguments.extend(["--trust".into(), trust.into()]);
        arguments
    }

    /// The arguments for its manager alone, which manages the units of these hosts.
    pub fn manager<'a>(&self, units: impl IntoIterator<Item = &'a Self>, trust: &Path) -> Vec<OsString> {
        let mut arguments = words(["manager", "--control", &self.control.to_string()]);
        arguments.extend(["--trust".into(), trust.into()]);
        arguments.extend(
            units
                .into_iter()
                .map(|host| format!("--unit={}", host.admin).into()),
        );
        arguments
    }

    /// The trust folder that a manager makes in its own for this host's unit.
    #[must_use]
    pub fn trust_within(&self, of_manager: &Path) -> PathBuf {
        of_manager.join("units").join(self.ip().to_string())
    }
}

/// Founds a site on the first host, and lets the others join it. `start` gets a host's index and
/// its arguments, and returns when that host serves.
///
/// # Errors
/// The first error of `start`.
pub fn start_site<E>(
    hosts: [&Host; 3],
    mut start: impl FnMut(usize, Vec<OsString>) -> Result<(), E>,
) -> Result<(), E> {
    start(0, hosts[0].serve())?;
    for (index, token) in [(1, "second-host.token"), (2, "third-host.token")] {
        let token = hosts[0].medium.with_added_extension("trust").join(token);
        start(
            index,
            [hosts[index].serve(), vec!["--join".into(), token.into()]].concat(),
        )?;
    }
    Ok(())
}

/// The first of four free ports, on a loopback address that stands for a host. They stay free until
/// something listens there, because the address depends on this process's id, and no listener on
/// port 0 gets such a port.
///
/// # Panics
/// If the loopback interface is down.
#[must_use]
pub fn vacant(host: u8) -> SocketAddrV4 {
    let process = u8::try_from(std::process::id() % 250 + 1).expect("at most 250");
    let ip = Ipv4Addr::new(127, process, 254, host);
    let is_free = |first: &u16| (0..4).all(|next| TcpListener::bind((ip, first + next)).is_ok());
    let port = NAMED_PORTS.map(|_| fastrand::u16(NAMED_PORTS)).find(is_free);
    SocketAddrV4::new(ip, port.expect("a free port on the loopback interface"))
}

fn words<const N: usize>(words: [&str; N]) -> Vec<OsString> {
    words.map(OsString::from).into()
}

/// A unit and its manager, on free ports of this address.
pub fn serve(media: impl Into<OsString>, host: IpAddr) -> Vec<OsString> {
    let address = SocketAddr::new(host, 0).to_string();
    let mut arguments = vec!["serve".into(), "--media".into(), media.into()];
    for option in ["--control", "--data"] {
        arguments.extend([option.into(), address.clone().into()]);
    }
    arguments
}

/// A member of a key-value pair. `size` is the size of the pair's region.
#[must_use]
pub fn member(pair: &str, size: &str, listen: &str) -> Vec<OsString> {
    // A run causes many takeovers, which must not count as a crash loop.
    words([
        "kv",
        "--pair",
        pair,
        "--size",
        size,
        "--listen",
        listen,
        "--crash-loop",
        "1000000",
    ])
}
