//! Makes the program's `sync` and `syncfs` wait for the commit.
//!
//! The kernel does not pass these on to a FUSE file system. So a seccomp filter holds each call
//! until a copy of the init has synced the directory. A command that enters the program's
//! namespaces gets a filter of its own. `unsafe` is needed because no library that the project uses
//! wraps these system calls.
#![allow(unsafe_code)]

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::libc::{self, BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, sock_filter};
use outlive_directory::processes;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{WaitOptions, wait};

use super::channel::Channel;
use crate::fork::{Fork, fork};

/// The name of the processes that serve these calls. They are no part of the program.
pub(super) const HELPER: &std::ffi::CStr = c"outlive-syncs";

/// A second argument, which `syncfs` ignores. The filter lets a call with it pass.
const OWN_CALL: u32 = 0x6f75_746c;
/// Offset of the call's number in the filter's input (`struct seccomp_data`).
const NUMBER_AT: u32 = 0;
/// Offset of the lower half of the second argument.
const SECOND_ARGUMENT_AT: u32 = if cfg!(target_endian = "little") { 24 } else { 28 };

/// Readable when a call waits.
pub(super) struct Syncs(OwnedFd);

impl Syncs {
    /// Holds the calls of this process and of all that it starts. Warns where that is not allowed.
    pub(super) fn hold() -> Option<Self> {
        let listens = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        // Before Linux 5.19 a signal can end the wait.
        install(listens | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV)
            .or_else(|_| install(listens))
            .inspect_err(|error| {
                eprintln!(
                    "outlive: `sync` and `syncfs` will not wait for the unit, though `fsync` does: no seccomp filter is allowed here ({error})"
                );
            })
            .ok()
            .map(Self)
    }

    /// Serves calls until the last process with the filter has ended.
    fn serve_all(&self, directory: &Path) -> io::Result<()> {
        loop {
            let mut events = [PollFd::new(&self.0, PollFlags::IN)];
            rustix::io::retry_on_intr(|| poll(&mut events, None))?;
            if !events[0].revents().contains(PollFlags::IN) {
                return Ok(());
            }
            while let Ok(Some(_served)) = wait(WaitOptions::NOHANG) {}
            self.serve(directory);
        }
    }

    /// Starts a process that lets the waiting call go on after the commit. There is one for each
    /// thread of the program that waits.
    pub(super) fn serve(&self, directory: &Path) {
        // SAFETY: the structure has only integers, for which zero is valid. The kernel demands it.
        let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
        // SAFETY: this request writes one `seccomp_notif` (seccomp_unotify(2)).
        if unsafe { libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) } != 0 {
            // The caller was killed.
            return;
        }
        match fork() {
            Ok(Fork::Parent(_)) => {}
            Ok(Fork::Child) => {
                let _ = rustix::thread::set_name(HELPER);
                self.answer(call.id, &sync_directory(directory));
                std::process::exit(0);
            }
            Err(error) => self.answer(call.id, &Err(error)),
        }
    }

    fn answer(&self, id: u64, synced: &io::Result<()>) {
        // An answer fails with another error than EINVAL only if the caller was killed.
        if synced.is_err() {
            let _ = self.send(id, -libc::EIO, 0);
        } else if self.send(id, 0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE) == Err(Errno::EINVAL) {
            // Without an answer, the caller would wait for ever.
            eprintln!(
                "outlive: the directory is committed, but `sync` and `syncfs` flush nothing else: upgrade the kernel to Linux 5.5 or newer"
            );
            let _ = self.send(id, -libc::ENOSYS, 0);
        }
    }

    fn send(&self, id: u64, error: i32, flags: libc::c_ulong) -> Result<(), Errno> {
        let flags = u32::try_from(flags).unwrap_or(0);
        let mut answer = libc::seccomp_notif_resp {
            id,
            val: 0,
            error,
            flags,
        };
        // SAFETY: this request reads one `seccomp_notif_resp`. It fails if the caller was killed.
        let sent = unsafe {
            libc::ioctl(
                self.0.as_raw_fd(),
                libc::SECCOMP_IOCTL_NOTIF_SEND,
                &raw mut answer,
            )
        };
        Errno::result(sent).map(drop)
    }
}

impl AsFd for Syncs {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Holds the calls of a command that has entered the program's namespaces. The process that serves
/// them becomes a child of the init, because what the command starts may outlast it.
pub(crate) fn hold_entered_syncs(directory: &Path) -> io::Result<()> {
    let (ours, theirs) = Channel::pair()?;
    let Fork::Child = fork()? else {
        drop(theirs);
        rustix::io::retry_on_intr(|| wait(WaitOptions::empty()))?;
        return Syncs::hold().map_or(Ok(()), |syncs| ours.send_with(&true, &[syncs.as_fd()]));
    };
    drop(ours);
    let serve = || {
        // Neither Ctrl-C nor a reader of the command's output concerns this process.
        rustix::process::setsid()?;
        rustix::thread::set_name(HELPER)?;
        let null = File::options().read(true).write(true).open("/dev/null")?;
        rustix::stdio::dup2_stdin(&null)?;
        rustix::stdio::dup2_stdout(&null)?;
        rustix::stdio::dup2_stderr(&null)?;
        if let Fork::Child = fork()?
            && let Some((_, Some(listener))) = theirs.receive::<bool>()?
        {
            Syncs(listener).serve_all(directory)?;
        }
        io::Result::Ok(())
    };
    std::process::exit(serve().is_err().into())
}

/// Has the kernel write what it has gathered for a mounted directory, and waits for the commit.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    let root = File::open(directory)?;
    // SAFETY: `syncfs` takes an open file, and no memory.
    Errno::result(unsafe { libc::syscall(libc::SYS_syncfs, root.as_raw_fd(), OWN_CALL) })?;
    // On FUSE that only starts the writes. An `fsync` waits for those of its file.
    for path in changeable_files(root.metadata()?.dev()) {
        // A deleted file needs no commit.
        if let Ok(file) = File::open(path) {
            file.sync_all()?;
        }
    }
    root.sync_all()
}

/// The stage that runs before a mount ends, and commits what other processes have left in
/// the kernel's cache. The supervisor must not wait for its own mount: it could not be killed then.
pub(crate) fn flush_others(arguments: &[OsString]) -> i32 {
    let flush = |directory: &Path| {
        let files = changeable_files(directory.metadata()?.dev());
        if let Some(file) = files.first() {
            sync_directory(directory)?;
            eprintln!(
                "outlive: a process still has {} open for writing: its changes so far are committed, and later ones are lost",
                file.display()
            );
        }
        io::Result::Ok(())
    };
    let flushed = arguments
        .iter()
        .try_for_each(|directory| flush(directory.as_ref()));
    flushed
        .inspect_err(|error| eprintln!("outlive: {error}"))
        .is_err()
        .into()
}

/// The files for which the kernel may hold changed pages. It writes those of others at their close.
fn changeable_files(device: u64) -> BTreeSet<PathBuf> {
    let of_process = |id| {
        let open = processes::written_files(id).filter(move |file| file.device == device);
        let mapped = processes::mapped_files(id, device).into_iter();
        open.map(|file| file.path).chain(mapped.map(|(_, path)| path))
    };
    processes::all().flat_map(of_process).collect()
}

/// The filter does not ask for the architecture: it only delays calls, and any call may be delayed.
fn install(flags: libc::c_ulong) -> io::Result<OwnedFd> {
    let step = |code: u32, k, jt, jf| sock_filter {
        code: u16::try_from(code).unwrap_or(0),
        jt,
        jf,
        k,
    };
    let load = |offset| step(BPF_LD | BPF_W | BPF_ABS, offset, 0, 0);
    let skip_if = |value, equal, other| step(BPF_JMP | BPF_JEQ | BPF_K, value, equal, other);
    let decide = |action| step(BPF_RET | BPF_K, action, 0, 0);
    let number = |call| u32::try_from(call).unwrap_or(u32::MAX);
    let mut steps = [
        load(NUMBER_AT),
        skip_if(number(libc::SYS_sync), 3, 0),
        skip_if(number(libc::SYS_syncfs), 0, 3),
        load(SECOND_ARGUMENT_AT),
        skip_if(OWN_CALL, 1, 0),
        decide(libc::SECCOMP_RET_USER_NOTIF),
        decide(libc::SECCOMP_RET_ALLOW),
    ];
    let filter = libc::sock_fprog {
        len: u16::try_from(steps.len()).unwrap_or(0),
        filter: steps.as_mut_ptr(),
    };
    // SAFETY: the kernel copies the filter, whose steps live until this function returns.
    let listener = unsafe {
        libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            flags,
            &raw const filter,
        )
    };
    let listener = i32::try_from(Errno::result(listener)?).map_err(io::Error::other)?;
    // SAFETY: the call has opened this descriptor, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(listener) })
}
