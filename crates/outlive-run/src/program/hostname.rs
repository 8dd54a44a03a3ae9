//! Another name of its host for the program.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;

use nix::sched::{CloneFlags, unshare};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind, unmount};

const HOSTS: &str = "/etc/hosts";
/// A folder that every system has, and that can be covered for a moment.
const SCRATCH: &str = "/proc";

/// The host's name as the program sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Alias {
    pub(crate) name: String,
    /// What the name leads to for the program. Without any, the host's own lookup decides.
    pub(crate) addresses: Vec<IpAddr>,
}

impl Alias {
    pub(super) fn to_argument(&self) -> OsString {
        let addresses = self.addresses.iter().map(ToString::to_string);
        format!("{} {}", Vec::from_iter(addresses).join(","), self.name).into()
    }

    pub(super) fn from_argument(argument: &OsStr) -> Option<Self> {
        let (addresses, name) = argument.to_str()?.split_once(' ')?;
        Some(Self {
            name: name.to_owned(),
            addresses: addresses.split(',').flat_map(str::parse).collect(),
        })
    }

    /// Call this in the program's own mount namespace.
    pub(super) fn assume(&self) -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWUTS)?;
        rustix::system::sethostname(self.name.as_bytes())?;
        if self.addresses.is_empty() {
            return Ok(());
        }
        let hosts = match fs::read(HOSTS) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            hosts => self.added_to(&String::from_utf8_lossy(&hosts?)),
        };
        mount("outlive", SCRATCH, "tmpfs", MountFlags::empty(), None)?;
        let file = format!("{SCRATCH}/hosts");
        fs::write(&file, hosts)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644))?;
        mount_bind(&file, HOSTS)?;
        Ok(unmount(SCRATCH, UnmountFlags::DETACH)?)
    }

    /// The text of a `hosts` file in which the name has only these addresses.
    fn added_to(&self, hosts: &str) -> String {
        let own = self.addresses.iter().map(|ip| format!("{ip} {}", self.name));
        let others = hosts.lines().map(|line| {
            let words = line.split_whitespace();
            Vec::from_iter(words.filter(|word| !word.eq_ignore_ascii_case(&self.name))).join(" ")
        });
        own.chain(others).map(|line| line + "\n").collect()
    }
}

#[test]
fn the_name_leads_only_to_this_host() {
    let alias = Alias {
        name: "alpha".to_owned(),
        addresses: vec![[192, 0, 2, 2].into()],
    };
    let hosts = alias.added_to("192.0.2.1\talpha.example alpha\n192.0.2.2 beta");
    assert_eq!(
        hosts,
        "192.0.2.2 alpha\n192.0.2.1 alpha.example\n192.0.2.2 beta\n"
    );
}
