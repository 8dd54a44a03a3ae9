//! Finds out which executables and which user a service has on this host, and keeps the region's
//! [record](Software) of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::unistd::{self, Uid};
use outlive_directory::{Filler, History, lock, processes};
use serde::Deserialize;
use serde_json::json;
use xxhash_rust::xxh3::Xxh3;

use super::Revise;
use crate::launch::{machine_id, real_hostname, resolved};
use crate::machine::software::{Executable, Mismatch, Software, User};

/// Executables of serving processes that are recorded.
const MOST_SERVERS: usize = 8;
/// Versions of files whose digests are remembered. Then all are read again.
const MOST_DIGESTS: usize = 256;
/// The kernel adds this to the path of an executable that has been replaced or removed.
const DELETED: &str = " (deleted)";
/// Standard input, output and error.
const STANDARD_STREAMS: u32 = 3;

/// What a start of a service would execute.
pub(crate) struct Installation {
    pub(crate) command: PathBuf,
    /// The name of the user that its settings name.
    pub(crate) user: Option<String>,
}

/// The device, inode, size and time of change, which identify one version of a file.
type Stamp = (u64, u64, u64, i64, i64);

pub(crate) struct Installed {
    /// Its name and those of this host, without executables.
    own: Software,
    directory: PathBuf,
    may_differ: Vec<String>,
    /// The next start need not match the record.
    accepts_changes: AtomicBool,
    /// The digests of all executables that this process has seen.
    digests: Mutex<BTreeMap<Stamp, String>>,
}

/// What the region knows. It is empty after an owner of an earlier release.
pub(crate) fn recorded(history: &History) -> Software {
    Software::deserialize(&history.software).unwrap_or_default()
}

impl Installed {
    pub(crate) fn new(
        program: String,
        directory: &Path,
        may_differ: &[String],
        accepts_changes: bool,
    ) -> Self {
        let host = real_hostname();
        let id = format!("{host} {} {}", machine_id(), directory.display());
        Self {
            own: Software {
                program,
                host,
                host_id: xxhash_rust::xxh3::xxh3_64(id.as_bytes()),
                ..Software::default()
            },
            directory: directory.to_owned(),
            may_differ: may_differ.to_vec(),
            accepts_changes: accepts_changes.into(),
            digests: Mutex::default(),
        }
    }

    pub(crate) fn host(&self) -> Filler {
        Filler {
            host: self.own.host.clone(),
            id: self.own.host_id,
        }
    }

    /// Whether this host has written the record, or no host has.
    pub(crate) fn is_own(&self, record: &Software) -> bool {
        record.host_id == self.own.host_id || record.executables.is_empty()
    }

    /// This host's counterparts of what the record names.
    pub(crate) fn describe(&self, record: &Software, installation: &Installation) -> Software {
        let command = resolved(&installation.command);
        let same = Some(record).filter(|it| it.program == self.own.program);
        let (theirs, servers) = same.and_then(|it| it.executables.split_first()).unzip();
        // A program may be installed in another folder on each host, or in one for each version.
        let counterpart = |server: &Executable| {
            let inside = Path::new(&server.path).strip_prefix(prefix_of(theirs?.path.as_ref())?);
            Some(prefix_of(&command)?.join(inside.ok()?)).filter(|it| it.exists())
        };
        let servers = servers.into_iter().flatten();
        let servers = servers.map(|it| counterpart(it).unwrap_or_else(|| it.path.clone().into()));
        let name = installation
            .user
            .as_ref()
            .or(same.and_then(|it| Some(&it.user.as_ref()?.name)));
        Software {
            user: name
                .and_then(|name| unistd::User::from_name(name).ok()?)
                .map(user),
            executables: [command.clone()]
                .into_iter()
                .chain(servers)
                .map(|it| self.executable(&it, &it))
                .collect(),
            ..self.own.clone()
        }
    }

    pub(crate) fn mismatch(&self, record: &Software, own: &Software) -> Option<Mismatch> {
        let mismatch = record.mismatch(own, |path| self.may_differ.iter().any(|it| it == path));
        match mismatch? {
            Mismatch::Refusal(lack) if self.accepts_changes.load(Ordering::Relaxed) => {
                Some(Mismatch::Warning(lack.text().to_owned()))
            }
            mismatch => Some(mismatch),
        }
    }

    /// Records that the service runs as `own` describes it.
    pub(crate) fn record(&self, own: &Software, revise: &Revise) -> io::Result<()> {
        let had = BTreeSet::from_iter(lock(&self.digests).values().cloned());
        revise(&|history| history.software = json!(recorded(history).succeeded_by(own, &had)))?;
        self.accepts_changes.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Records which of a service's processes serve, once the record is this host's. Those are the
    /// ones that listen at a port, or else those that keep a file of the directory open for
    /// writing.
    pub(crate) fn record_servers(&self, family: &[u32], revise: &Revise) -> io::Result<()> {
        let mut by_executable = BTreeMap::<_, Vec<u32>>::new();
        for id in family {
            if let Ok(path) = fs::read_link(format!("/proc/{id}/exe")) {
                by_executable.entry(path).or_default().push(*id);
            }
        }
        let writes = |id: &u32| {
            processes::written_files(*id)
                .any(|it| it.descriptor >= STANDARD_STREAMS && it.path.starts_with(&self.directory))
        };
        let all = by_executable.iter();
        let mut serving = Vec::from_iter(
            all.clone()
                .filter(|(_, ids)| !processes::listening_ports(ids).is_empty()),
        );
        if serving.is_empty() {
            serving.extend(all.filter(|(_, ids)| ids.iter().any(writes)));
        }
        // A path that is marked as deleted sorts after the file that has replaced it.
        let mut servers = Vec::from_iter(
            serving
                .iter()
                .filter_map(|(path, ids)| self.running(path, ids[0])),
        );
        servers.dedup_by(|later, earlier| later.path == earlier.path);
        servers.truncate(MOST_SERVERS);
        let Some((_, ids)) = serving.first().filter(|_| !servers.is_empty()) else {
            return Ok(());
        };
        let uid = fs::metadata(format!("/proc/{}", ids[0])).map(|it| Uid::from_raw(it.uid()));
        let other = uid.ok().filter(|it| *it != Uid::effective() && !it.is_root());
        let account = other.and_then(|uid| unistd::User::from_uid(uid).ok()?).map(user);
        revise(&|history| {
            let record = recorded(history);
            if record.host_id == self.own.host_id {
                history.software = json!(record.served_by(&servers, account.clone()));
            }
        })
    }

    /// Call it before the first change of a service's thread. If that thread runs a new version of
    /// a recorded executable, the region so learns of it first, whatever has started that version.
    pub(crate) fn record_writer(&self, thread: u32, revise: &Revise) -> io::Result<()> {
        let link = fs::read_link(format!("/proc/{thread}/exe"))?;
        revise(&|history| {
            let record = recorded(history);
            if record.host_id == self.own.host_id
                && record.executables.iter().any(|it| Path::new(&it.path) == link)
                && let Some(writer) = self.running(&link, thread)
            {
                history.software = json!(record.with_versions_of(&[writer]));
            }
        })
    }

    /// The executable of a process, which may no longer be the file at its path. `None` if the
    /// process has another root folder, or the kernel no longer knows the path.
    fn running(&self, link: &Path, process: u32) -> Option<Executable> {
        let content = PathBuf::from(format!("/proc/{process}/exe"));
        let path = match link.to_str()?.strip_suffix(DELETED) {
            // A replaced file that was mounted on itself, as in a unit's sandbox, has the path `/`.
            Some(path) => Some(Path::new(path)).filter(|it| it.is_file())?,
            None if link.starts_with(&self.directory) || stamp(link).ok()? != stamp(&content).ok()? => {
                return None;
            }
            None => link,
        };
        Some(self.executable(path, &content)).filter(|it| it.digest.is_some())
    }

    /// A file in the directory is the same on all hosts, so it has no digest.
    fn executable(&self, path: &Path, content: &Path) -> Executable {
        let is_compared = path.to_str().is_some() && !path.starts_with(&self.directory);
        Executable {
            path: path.to_string_lossy().into_owned(),
            digest: is_compared.then(|| self.digest(content).ok()).flatten(),
        }
    }

    fn digest(&self, path: &Path) -> io::Result<String> {
        let stamp = stamp(path)?;
        if let Some(known) = lock(&self.digests).get(&stamp) {
            return Ok(known.clone());
        }
        let (mut file, mut hasher, mut buffer) = (File::open(path)?, Xxh3::new(), vec![0; 1 << 18]);
        while let length @ 1.. = file.read(&mut buffer)? {
            hasher.update(&buffer[..length]);
        }
        let (digest, mut digests) = (format!("{:032x}", hasher.digest128()), lock(&self.digests));
        if digests.len() >= MOST_DIGESTS {
            digests.clear();
        }
        digests.insert(stamp, digest.clone());
        Ok(digest)
    }
}

fn stamp(path: &Path) -> io::Result<Stamp> {
    let file = path.metadata()?;
    Ok((
        file.dev(),
        file.ino(),
        file.size(),
        file.ctime(),
        file.ctime_nsec(),
    ))
}

/// The folder above that of a command, such as `/opt/mysql` for `/opt/mysql/bin/mysqld_safe`.
fn prefix_of(command: &Path) -> Option<&Path> {
    command.parent()?.parent()
}

fn user(account: unistd::User) -> User {
    User {
        name: account.name,
        uid: account.uid.as_raw(),
        gid: account.gid.as_raw(),
    }
}
