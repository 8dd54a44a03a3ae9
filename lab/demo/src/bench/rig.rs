//! The test bench for all groups: units, regions, processes that use them, and a peer for
//! baselines.

use std::ffi::OsString;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use outlive::admin::{AccessRight, IssueOptions};
use outlive::connecting::Rdma;
use outlive::{Context, Level, OpenOptions, Primary, RegionSpec, Session};
use outlive_harness::Samples;
use serde::de::{DeserializeOwned, IgnoredAny};
use tempfile::TempDir;

use super::accounts::available_bytes;
use super::idle::IdleOptions;
use super::peer::Contact;
use super::raw::AROUND_SET_BYTES;
use crate::Failure;
use crate::Interrupt;
use crate::child_process::{ChildProcess, ServerProcess};
use crate::site::Site;
use outlive_server::text::size;

/// Space on a unit in addition to what a group asks for: the catalog, and each region's own pages.
const BESIDE_REGIONS_BYTES: u64 = 64 << 20;
/// Size of the sets that fill a journal for the first time. The page cache keeps what was first
/// written together in one piece, and the baselines' files are filled in mebibytes, too.
const LAP_SET_BYTES: RangeInclusive<u64> = 64 << 10..=1 << 20;

/// How much is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// Enough for figures that can be published.
    Full,
    /// Enough for a rough idea.
    Quick,
    /// Just enough to run all the code once.
    Touch,
}

/// An existing unit that the user named, instead of one started for the benchmark.
pub struct Named {
    /// An administrator's session.
    pub session: Session,
    /// The file from which it was made.
    pub context: PathBuf,
}

/// Everything that a group needs to measure.
pub struct Rig<'a> {
    pub(super) effort: Effort,
    pub(super) idle: IdleOptions,
    /// Whether the group `rdma` is switched off.
    pub(super) rdma: Rdma,
    pub(super) interrupt: &'a Interrupt,
    /// An existing unit to measure. Without one, each group starts its own.
    named: Option<Named>,
    folder: TempDir,
    peer: Option<(ChildProcess, Contact)>,
    spinner: ProgressBar,
}

/// A unit to measure.
pub(super) struct Unit {
    pub(super) session: Session,
    pub(super) context: PathBuf,
    /// Its process, if the benchmark started it.
    started: Option<ServerProcess>,
}

/// A region for one group. On an existing unit it is deleted when dropped; otherwise it goes with
/// its unit.
pub(super) struct Region<'a> {
    unit: &'a Unit,
    name: String,
}

impl Effort {
    pub(super) fn pick<T>(self, full: T, quick: T, touch: T) -> T {
        match self {
            Self::Full => full,
            Self::Quick => quick,
            Self::Touch => touch,
        }
    }
}

impl<'a> Rig<'a> {
    /// Files go into a temporary folder below `folder`. With an existing unit there is no peer,
    /// because no process answers raw TCP at the other end of that unit's network.
    pub fn new(
        effort: Effort,
        idle: IdleOptions,
        rdma: Rdma,
        named: Option<Named>,
        folder: &Path,
        interrupt: &'a Interrupt,
    ) -> Result<Self, Failure> {
        let made = TempDir::with_prefix_in("outlive-bench-", folder)
            .map_err(|error| Failure::file("make a folder in", folder, &error))?;
        let mut rig = Self {
            effort,
            idle,
            rdma,
            interrupt,
            named,
            folder: made,
            peer: None,
            spinner: outlive_harness::spinner("measuring"),
        };
        if rig.named.is_none() {
            let arguments = ["bench-part".into(), "peer".into(), rig.folder().into()];
            rig.peer = Some(rig.part("the baselines' peer", &arguments)?);
        }
        Ok(rig)
    }

    /// The folder for the benchmark's files.
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The peer for raw TCP baselines, if there is one.
    pub(super) fn peer(&self) -> Option<Contact> {
        self.peer.as_ref().map(|(_, contact)| *contact)
    }

    /// As [`peer`](Self::peer), with the id of its process.
    pub(super) fn peer_process(&self) -> Option<(u32, Contact)> {
        let (process, contact) = self.peer.as_ref()?;
        Some((process.process_id(), *contact))
    }

    /// Shows on the terminal what is being measured.
    pub(super) fn show(&self, what: &str) {
        self.spinner.set_message(format!("measuring {what}"));
    }

    /// Prints a note on standard error. Errors are ignored: if standard error is closed, there is
    /// nowhere else to report them.
    pub(super) fn tell(&self, what: &str) {
        self.spinner.suspend(|| {
            let _ = writeln!(std::io::stderr(), "{what}");
        });
    }

    /// Whether there is enough memory for a case. If not, prints that it is left out.
    pub(super) fn has_memory(&self, bytes: u64, case: &str) -> bool {
        let enough = available_bytes().is_none_or(|available| available > bytes);
        if !enough {
            self.tell(&format!("{case}: left out, it takes {} of memory", size(bytes)));
        }
        enough
    }

    /// Size of a journal that holds more than any single round writes.
    pub(super) fn journal_bytes(&self) -> u64 {
        self.effort.pick(128 << 20, 128 << 20, 1 << 20)
    }

    /// Whether the benchmark starts its own units, and so chooses their media.
    pub(super) fn starts_units(&self) -> bool {
        self.named.is_none()
    }

    /// The existing unit if there is one, else a new unit in memory with `bytes` for regions.
    pub(super) fn unit_on_memory(&self, bytes: u64) -> Result<Unit, Failure> {
        self.unit(in_memory, bytes)
    }

    /// A new unit in memory that its session writes directly. Only if
    /// [`starts_units`](Self::starts_units).
    pub(super) fn unit_on_shared_memory(&self, bytes: u64) -> Result<Unit, Failure> {
        let unit = self.unit(|size, _| format!("memory:size={size},shared").into(), bytes)?;
        let session = Session::connect(&Context::load(&unit.context)?)?;
        Ok(Unit { session, ..unit })
    }

    /// As [`unit_on_memory`](Self::unit_on_memory), but on a file.
    pub(super) fn unit_on_file(&self, bytes: u64) -> Result<Unit, Failure> {
        self.unit(on_file, bytes)
    }

    /// The existing unit or a new one, with a session that requires RDMA. A new unit listens at the
    /// address that `adapter` returns.
    pub(super) fn unit_by_rdma(
        &self,
        media: Media,
        bytes: u64,
        adapter: impl FnOnce() -> Result<IpAddr, Failure>,
    ) -> Result<Unit, Failure> {
        let (context, started) = match &self.named {
            Some(named) => (named.context.clone(), None),
            None => {
                let (size, folder) = (size_with_catalog(bytes), self.new_folder()?);
                let media = media(size, &folder);
                // RDMA does not encrypt, so the TCP that it is compared with must not either.
                let more = [
                    "--rdma",
                    "on",
                    "--data-tls",
                    "off",
                    "--rdma-memory",
                    &size.to_string(),
                ]
                .map(OsString::from);
                let server = ServerProcess::start(media, adapter()?, more, &folder, self.interrupt)?;
                (server.context.clone(), Some(server))
            }
        };
        let session = Session::connect(&Context::load(&context)?.with_rdma(Rdma::Require))?;
        Ok(Unit {
            session,
            context,
            started,
        })
    }

    /// Three units in memory, of which two have `bytes` for regions each.
    pub(super) fn site_on_memory(&self, bytes: u64) -> Result<(Site, Unit), Failure> {
        let media = crate::site::Media::Memory(size_with_catalog(bytes));
        let site = Site::start(media, [], &self.new_folder()?, self.interrupt)?;
        let unit = Unit {
            session: site.session()?,
            context: site.context.clone(),
            started: None,
        };
        Ok((site, unit))
    }

    fn unit(&self, media: impl Fn(u64, &Path) -> OsString, bytes: u64) -> Result<Unit, Failure> {
        if let Some(named) = &self.named {
            return Ok(Unit {
                session: named.session.clone(),
                context: named.context.clone(),
                started: None,
            });
        }
        let folder = self.new_folder()?;
        let media = media(size_with_catalog(bytes), &folder);
        let host = Ipv4Addr::LOCALHOST.into();
        let server = ServerProcess::start(media, host, [], &folder, self.interrupt)?;
        let context = server.context.clone();
        Ok(Unit {
            // The figures are to hold between hosts, too.
            session: Session::connect(&Context::load(&context)?.with_shared_memory(false))?,
            context,
            started: Some(server),
        })
    }

    /// A folder for a unit's files, which is deleted with the rig's folder.
    pub(super) fn new_folder(&self) -> Result<PathBuf, Failure> {
        let folder = TempDir::with_prefix_in("unit-", self.folder());
        let folder = folder.map_err(|error| Failure::file("make a folder in", self.folder(), &error))?;
        Ok(folder.keep())
    }

    /// Starts a part of the benchmark as a process of its own, and returns what that process prints
    /// when it is ready.
    fn part<E: DeserializeOwned>(
        &self,
        name: &str,
        arguments: &[OsString],
    ) -> Result<(ChildProcess, E), Failure> {
        let process = ChildProcess::start(name, arguments, &self.folder().join("part.log"))?;
        let (_, ready) = process.event("begin", self.interrupt)?;
        Ok((process, ready))
    }
}

/// Names a medium of a size, which may lie in a folder.
pub(super) type Media = fn(u64, &Path) -> OsString;

pub(super) fn in_memory(size: u64, _: &Path) -> OsString {
    format!("memory:size={size}").into()
}

pub(super) fn on_file(size: u64, folder: &Path) -> OsString {
    let mut media = OsString::from("file:");
    media.push(folder.join("unit.media"));
    media.push(format!(",size={size}"));
    media
}

/// Size of a medium with so much space for regions.
pub(super) fn size_with_catalog(bytes: u64) -> u64 {
    (bytes + BESIDE_REGIONS_BYTES).next_multiple_of(1 << 20)
}

impl Drop for Rig<'_> {
    fn drop(&mut self) {
        self.spinner.finish_and_clear();
    }
}

impl Unit {
    /// The unit's process, if the benchmark started it.
    pub(super) fn process_id(&self) -> Option<u32> {
        self.started.as_ref().map(ServerProcess::process_id)
    }

    /// Kills the unit and starts it again. Returns the time from the start until it served, or
    /// `None` for an existing unit, which is left alone. The unit's session can no longer be used.
    pub(super) fn restart(&mut self, rig: &Rig<'_>) -> Result<Option<Duration>, Failure> {
        let started = self.started.as_mut();
        started.map(|started| started.restart(rig.interrupt)).transpose()
    }

    pub(super) fn region(&self, spec: &RegionSpec) -> Result<Region<'_>, Failure> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("bench-{}-{number}", std::process::id());
        self.session.create(&name, spec)?;
        Ok(Region { unit: self, name })
    }

    /// A region that is almost entirely journal.
    pub(super) fn journal(&self, bytes: u64) -> Result<Region<'_>, Failure> {
        self.region(&RegionSpec::checkpoint(bytes).max_snapshot(4096))
    }
}

impl Region<'_> {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn primary(&self, level: Level) -> Result<Primary, Failure> {
        self.primary_in(&self.unit.session, level)
    }

    pub(super) fn primary_in(&self, session: &Session, level: Level) -> Result<Primary, Failure> {
        let options = OpenOptions {
            level: Some(level),
            owner: "outlive bench".to_owned(),
            ..OpenOptions::default()
        };
        Ok(session.primary(&self.name, &options)?)
    }

    /// Opens a session for a new identity that may read the region, since the resources of one
    /// identity are limited.
    pub(super) fn session_of_reader(&self, name: &str) -> Result<Session, Failure> {
        let session = &self.unit.session;
        let issued = session.issue_identity(name, &IssueOptions::default())?;
        session.grant(&self.name, name, AccessRight::Reader)?;
        let context = Context::load(&self.unit.context)?.for_identity(issued.credentials)?;
        Ok(Session::connect(&context)?)
    }

    /// Starts a primary in a process of its own that has touched `resident_bytes` of memory.
    pub(super) fn primary_elsewhere(
        &self,
        rig: &Rig<'_>,
        resident_bytes: u64,
        has_keeper: bool,
    ) -> Result<ChildProcess, Failure> {
        self.used_elsewhere(rig, "own", resident_bytes, has_keeper.then_some("--keeper"))
    }

    /// Starts this many following backups, all in one process of their own.
    pub(super) fn backups_elsewhere(&self, rig: &Rig<'_>, backups: u32) -> Result<ChildProcess, Failure> {
        self.used_elsewhere(rig, "follow", backups.into(), None)
    }

    /// Starts a process that stands by for a heap with so many bytes of data, and then owns it.
    pub(super) fn heap_elsewhere(&self, rig: &Rig<'_>, bytes: usize) -> Result<ChildProcess, Failure> {
        self.used_elsewhere(rig, "inherit", bytes as u64, None)
    }

    fn used_elsewhere(
        &self,
        rig: &Rig<'_>,
        role: &str,
        amount: u64,
        flag: Option<&str>,
    ) -> Result<ChildProcess, Failure> {
        let mut arguments = vec![
            "bench-part".into(),
            role.into(),
            self.name().into(),
            amount.to_string().into(),
            "--context".into(),
            self.unit.context.clone().into(),
        ];
        arguments.extend(flag.map(OsString::from));
        let (process, _) = rig.part::<IgnoredAny>(&format!("the process to {role} a region"), &arguments)?;
        Ok(process)
    }
}

impl Drop for Region<'_> {
    fn drop(&mut self) {
        if self.unit.started.is_some() {
            return;
        }
        if let Err(error) = self.unit.session.delete(&self.name) {
            tracing::error!(region = self.name, %error, "a region of the benchmark stays behind");
        }
    }
}

/// Writes a whole journal once, since memory and file blocks cost more when they are touched for
/// the first time.
pub(super) fn write_first_lap(primary: &Primary) -> Result<(), Failure> {
    let capacity = primary.usage().capacity;
    let set_bytes = (capacity / 64).clamp(*LAP_SET_BYTES.start(), *LAP_SET_BYTES.end());
    let set = vec![1; usize::try_from(set_bytes).expect("small")];
    let sets = capacity / (2 * set_bytes);
    for _half in 0..2 {
        let mut last = None;
        for _ in 0..sets {
            last = Some(primary.append(&set)?);
        }
        if let Some(last) = last {
            last.wait()?;
        }
        empty(primary)?;
    }
    Ok(())
}

/// Ensures that `bytes` of sets can be appended.
pub(super) fn make_room(primary: &Primary, bytes: usize) -> Result<(), Failure> {
    let usage = primary.usage();
    if usage.capacity - usage.used < bytes as u64 {
        empty(primary)?;
    }
    Ok(())
}

/// Commits one set after the other and records the time of each.
pub(super) fn commit_each(
    primary: &Primary,
    payload: &[u8],
    commits: usize,
    samples: &mut Samples,
) -> Result<(), Failure> {
    make_room(primary, commits * (AROUND_SET_BYTES + payload.len()))?;
    for _ in 0..commits {
        let began = Instant::now();
        primary.append(payload)?.wait()?;
        samples.took(began.elapsed());
    }
    Ok(())
}

/// Frees the journal: an empty snapshot replaces all sets before it.
fn empty(primary: &Primary) -> Result<(), Failure> {
    primary.save(Vec::new())?.wait()?;
    Ok(())
}
