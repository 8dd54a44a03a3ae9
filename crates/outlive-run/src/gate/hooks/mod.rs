//! The gate's eBPF programs, and the memory that it shares with them.
//!
//! | source | runs at | does |
//! |---|---|---|
//! | `packets.c` | the gate's rules | lets packets skip the queue if they can confirm nothing new |
//! | `exits.c` | the end of system calls | notices and lists [exits](super::exits) |
//! | `pages.c` | the first store into a mapped page | lists that file, and counts a change |
//!
//! `hooks.o` is committed, so that a build needs no compiler for eBPF. `build.sh` renews it.

mod known;
mod sys;

use std::collections::BTreeSet;
use std::error::Error;
use std::ffi::CStr;
use std::io::{self, PipeReader, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use aya::maps::lpm_trie::Key;
use aya::maps::{Array, HashMap, LpmTrie, Map, MapData, MapError, RingBuf};
use aya::programs::{Iter, Program, ProgramError};
use aya::util::KernelVersion;
use aya::{Btf, Ebpf, EbpfLoader, include_bytes_aligned};
use outlive_directory::lock;
use rustix::event::{PollFd, PollFlags, poll};
use zerocopy::{FromBytes, Immutable, KnownLayout, TryFromBytes};

use self::sys::SharedWords;

/// Exits that are read from the kernel's list.
const MOST_EXITS: usize = 16;
/// Length of the path of a Unix socket.
const NAME_BYTES: usize = 108;

/// `struct words`. Each access is sequentially consistent, because either side writes one word
/// and then reads another.
#[repr(C)]
pub(super) struct Words {
    /// Counts each change before it is answered, and each page before it is stored into.
    pub(super) changes: Word,
    /// So many of those are committed.
    pub(super) committed: Word,
    /// No packet skips the queue after this time, in nanoseconds since the boot.
    pub(super) open_until: Word,
    /// Counts the packets that have skipped it.
    pub(super) passed: Word,
    /// Counts all others.
    pub(super) queued: Word,
    /// Counts those of them that may need a commit. The others only keep their order.
    pub(super) unsafe_packets: Word,
    /// So many of the queued packets have left.
    pub(super) released: Word,
    /// Counts the moments at which the service may have got an exit.
    pub(super) alerts: Word,
    /// Counts the searches that have named an exit, and the connections of named Unix sockets,
    /// which may be too brief for any search.
    pub(super) named_exits: Word,
    /// Not zero if changes may have been answered before their commit.
    pub(super) is_armed: Word,
    /// The mount, in the kernel's own encoding.
    device: Word,
    /// Counts the pages that have become dirty.
    pub(super) dirtied: Word,
    has_lost_files: Word,
    /// What the programs have found out about this process.
    _own: [Word; 4],
    watches_rings: Word,
}

#[repr(transparent)]
pub(super) struct Word(AtomicU64);

impl Word {
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    pub(super) fn set(&self, value: u64) -> u64 {
        self.0.swap(value, Ordering::SeqCst)
    }

    pub(super) fn raise_to(&self, value: u64) {
        self.0.fetch_max(value, Ordering::SeqCst);
    }

    pub(super) fn count(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// `struct exit`: a descriptor by which the service could send past the gate.
#[derive(Clone, TryFromBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(super) struct Exit {
    pub(super) inode: u64,
    pub(super) process: u32,
    pub(super) descriptor: u32,
    pub(super) kind: Kind,
    /// The family and the protocol of a socket in 16 bits each, or the number of a device.
    pub(super) detail: u32,
    name_bytes: u32,
    name: [u8; NAME_BYTES],
}

/// `enum kind`.
#[derive(Clone, Copy, PartialEq, Eq, TryFromBytes, Immutable, KnownLayout)]
#[repr(u32)]
#[allow(dead_code, reason = "only the kernel creates the values")]
pub(super) enum Kind {
    /// It was created outside the service's cgroups.
    ForeignSocket = 1,
    /// Its network namespace has no table.
    UncoveredNetwork,
    UnixPeer,
    UnixDatagram,
    OtherSocket,
    Device,
    /// Its process gets descriptors through io_uring.
    Ring,
    /// Its process has 32 bits.
    Narrow,
}

impl Exit {
    /// The address of a Unix socket's peer, or else its own.
    pub(super) fn name(&self) -> &[u8] {
        self.name.get(..self.name_bytes as usize).unwrap_or_default()
    }
}

/// The programs that the gate's rules ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Filters {
    pub(super) may_pass: RawFd,
    pub(super) is_of_closed: RawFd,
}

/// They serve one gate, because the table of an earlier gate still asks its own.
pub(crate) struct Hooks {
    pub(super) filters: Filters,
    words: SharedWords,
    programs: Mutex<Ebpf>,
    dirty_files: Mutex<HashMap<MapData, u64, u8>>,
    requests: Mutex<RingBuf<MapData>>,
}

type Failure = Box<dyn Error + Send + Sync>;

impl Hooks {
    /// Has the kernel check them, which takes a tenth of a second. None of them runs yet.
    pub(super) fn load() -> Result<Self, Failure> {
        let types = Btf::from_sys_fs()?;
        let mut loaded = EbpfLoader::new()
            .btf(&types)
            .load(include_bytes_aligned!("hooks.o"))?;
        for (_, program) in loaded.programs_mut() {
            match program {
                Program::Iter(it) => it.load("task_file", &types),
                Program::RawTracePoint(it) => it.load(),
                Program::SocketFilter(it) => it.load(),
                _ => Err(ProgramError::UnexpectedProgramType),
            }?;
        }
        fill_in_known_cases(&mut loaded)?;
        let filter = |name| Ok::<_, Failure>(program(&loaded, name)?.fd()?.as_fd().as_raw_fd());
        let filters = Filters {
            may_pass: filter("may_pass")?,
            is_of_closed: filter("is_of_closed")?,
        };
        let Map::Array(shared) = take(&mut loaded, "shared")? else {
            return Err("the shared map is no array".into());
        };
        Ok(Self {
            filters,
            words: SharedWords::of(shared.fd().as_fd())?,
            dirty_files: Mutex::new(take(&mut loaded, "dirty_files")?.try_into()?),
            requests: Mutex::new(take(&mut loaded, "requests")?.try_into()?),
            programs: Mutex::new(loaded),
        })
    }

    /// Starts the programs at their tracepoints. They run while any process has these links.
    pub(super) fn attach(&self) -> Result<Vec<OwnedFd>, Failure> {
        let programs = lock(&self.programs);
        let attach =
            |name, at: &CStr| Ok::<_, Failure>(sys::attach(program(&programs, name)?.fd()?.as_fd(), at)?);
        let mut links = vec![
            attach("note_call", c"sys_exit")?,
            attach("note_move", c"cgroup_attach_task")?,
            attach("note_fork", c"sched_process_fork")?,
            attach("note_signal", c"signal_generate")?,
            attach("note_dirty_page", c"writeback_mark_inode_dirty")?,
        ];
        // Before Linux 6.0, the tracepoint with the older name had other arguments.
        let has_requests = KernelVersion::current().is_ok_and(|it| it >= KernelVersion::new(6, 0, 0));
        let names = [c"io_uring_submit_req", c"io_uring_submit_sqe"].into_iter();
        let rings = names
            .filter(|_| has_requests)
            .find_map(|at| attach("note_submission", at).ok());
        self.words.watches_rings.set(rings.is_some().into());
        links.extend(rings);
        Ok(links)
    }

    pub(super) fn words(&self) -> &Words {
        &self.words
    }

    /// Says which cgroups and network namespaces the tables cover. A change is an alert.
    pub(super) fn cover(&self, cgroups: &BTreeSet<u64>, networks: &BTreeSet<u64>) -> io::Result<()> {
        let mut programs = lock(&self.programs);
        for (name, ids) in [("networks", networks), ("cgroups", cgroups)] {
            let mut replace = || {
                let mut map = HashMap::<_, u64, u8>::try_from(map(&mut programs, name)?)?;
                let before: BTreeSet<u64> = map.keys().collect::<Result<_, _>>()?;
                before.difference(ids).try_for_each(|id| map.remove(id))?;
                ids.difference(&before).try_for_each(|id| map.insert(id, &1, 0))?;
                Ok::<_, Failure>(before != *ids)
            };
            let has_changed = replace();
            if !matches!(has_changed, Ok(false)) {
                self.words.alerts.count();
            }
            has_changed.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Lists the first exits. The kernel visits each descriptor of the host for that.
    pub(super) fn exits(&self) -> io::Result<Vec<Exit>> {
        let open = || {
            let mut programs = lock(&self.programs);
            let lister = programs
                .program_mut("list_exits")
                .ok_or("no program lists exits")?;
            let lister: &mut Iter = lister.try_into()?;
            let link = lister.attach()?;
            Ok::<_, Failure>(lister.take_link(link)?.into_file()?)
        };
        let mut list = open()
            .map_err(io::Error::other)?
            .take((MOST_EXITS * size_of::<Exit>()) as u64);
        let mut bytes = Vec::new();
        // The kernel interrupts a long search, and then goes on where it was.
        while let Err(error) = list.read_to_end(&mut bytes) {
            if error.kind() != io::ErrorKind::WouldBlock {
                return Err(error);
            }
        }
        let exits = bytes.chunks(size_of::<Exit>()).map(Exit::try_read_from_bytes);
        exits
            .map(|it| it.map_err(|_| io::ErrorKind::InvalidData.into()))
            .collect()
    }

    /// Notices dirty pages of the file system with this number.
    pub(super) fn watch_mount(&self, device: u64) {
        const MINOR_BITS: u32 = 20;
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        self.words.device.set((major << MINOR_BITS | minor).into());
    }

    /// The inodes with pages that have become dirty since the last call. `None` if any file may
    /// have some.
    pub(super) fn take_dirty_files(&self) -> Option<Vec<u64>> {
        let mut listed = lock(&self.dirty_files);
        let inodes: Vec<u64> = listed.keys().collect::<Result<_, _>>().ok()?;
        inodes.iter().try_for_each(|it| listed.remove(it)).ok()?;
        (self.words.has_lost_files.set(0) == 0).then_some(inodes)
    }

    /// Waits until the programs ask for a commit, and returns the processes that are stopped for
    /// it. Returns `None` once the other end of the pipe is closed.
    pub(super) fn await_requests(&self, end: &PipeReader) -> Option<Vec<u32>> {
        let mut requests = lock(&self.requests);
        let mut events =
            [requests.as_fd(), end.as_fd()].map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN));
        rustix::io::retry_on_intr(|| poll(&mut events, None)).ok()?;
        if events[0].revents().is_empty() {
            return None;
        }
        let processes = std::iter::from_fn(|| u32::read_from_bytes(&requests.next()?).ok());
        Some(processes.filter(|process| *process != 0).collect())
    }
}

fn fill_in_known_cases(loaded: &mut Ebpf) -> Result<(), Failure> {
    // `enum call`
    const IS_QUIET: u32 = 1;
    const CONNECTS: u32 = 2;
    let mut calls = Array::try_from(map(loaded, "calls")?)?;
    for (number, kind) in known::QUIET_CALLS
        .map(|it| (it, IS_QUIET))
        .into_iter()
        .chain([(nix::libc::SYS_connect, CONNECTS)])
    {
        calls.set(number.try_into()?, &kind, 0)?;
    }
    let mut majors = HashMap::try_from(map(loaded, "harmless_majors")?)?;
    for major in known::harmless_majors() {
        majors.insert(&major, &1_u8, 0)?;
    }
    let mut peers = LpmTrie::try_from(map(loaded, "harmless_peers")?)?;
    for path in known::HARMLESS_PEERS {
        let mut name = [0; NAME_BYTES];
        name[..path.len()].copy_from_slice(path.as_bytes());
        peers.insert(&Key::new((path.len() * 8).try_into()?, name), &1_u8, 0)?;
    }
    Ok(())
}

fn program<'a>(loaded: &'a Ebpf, name: &str) -> Result<&'a Program, ProgramError> {
    loaded.program(name).ok_or_else(|| ProgramError::InvalidName {
        name: name.to_owned(),
    })
}

fn map<'a>(loaded: &'a mut Ebpf, name: &str) -> Result<&'a mut Map, MapError> {
    loaded.map_mut(name).ok_or_else(|| MapError::InvalidName {
        name: name.to_owned(),
    })
}

fn take(loaded: &mut Ebpf, name: &str) -> Result<Map, MapError> {
    loaded.take_map(name).ok_or_else(|| MapError::InvalidName {
        name: name.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_object_was_built_from_these_sources() {
        let mut check = std::process::Command::new("sha256sum");
        check.args(["--check", "--quiet", "SHA256SUMS"]);
        check.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/gate/hooks"));
        assert!(check.status().unwrap().success(), "run `build.sh` there");
    }
}
