//! Has the kernel write the dirty pages of mapped files into the mount.
//!
//! A helper process syncs those files. A thread of the supervisor could not be killed in that wait,
//! and would keep the connection open on which it waits. `syncfs` would not do either, because
//! before Linux 6.16 it does not wait for the pages of FUSE.
//!
//! The helper opens files by their handles, since their names may change. That needs `unsafe`.
#![allow(unsafe_code)]

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd};
use std::path::PathBuf;
use std::process::Child;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};

use nix::errno::Errno;
use nix::libc::{O_CLOEXEC, open_by_handle_at};
use outlive_directory::lock;

use super::known::Known;
use super::{Mounted, aside, device_of};
use crate::program::Channel;
use crate::stage;

/// Inodes in one message to the helper.
const BATCH: usize = 24;

/// The id of the helper, or zero. Its syncs wait for no commit.
pub(super) type HelperId = Arc<AtomicU32>;

pub(crate) struct WriteBack {
    /// The mount's top folder, as a process of the host can open it.
    root: PathBuf,
    known: Weak<Known>,
    id: HelperId,
    /// It starts when a page first becomes dirty.
    helper: Mutex<Option<Helper>>,
}

/// The process ends when this is dropped.
struct Helper(Channel, Option<Child>);

impl Drop for Helper {
    fn drop(&mut self) {
        self.0.close();
        let process = self.1.take();
        aside(|| drop(process.map(|mut it| it.wait())));
    }
}

impl WriteBack {
    pub(crate) fn new(mounted: &Mounted, root: PathBuf) -> Self {
        Self {
            root,
            known: Weak::clone(&mounted.known),
            id: Arc::clone(&mounted.helper),
            helper: Mutex::default(),
        }
    }

    /// The number of the mount, unless it has ended.
    pub(crate) fn device(&self) -> Option<u64> {
        device_of(&self.root)
    }

    /// Returns when the journal has the dirty pages of these inodes, or else of all files.
    pub(crate) fn write(&self, inodes: Option<&[u64]>) -> io::Result<()> {
        let mut slot = lock(&self.helper);
        let helper = slot.take().map_or_else(|| self.start_helper(), Ok)?;
        for batch in self.or_all(inodes).chunks(BATCH) {
            helper.0.send(&batch)?;
            match helper.0.receive()? {
                Some((0, _)) => {}
                Some((errno, _)) => return Err(io::Error::from_raw_os_error(errno)),
                None => return Err(io::ErrorKind::BrokenPipe.into()),
            }
        }
        *slot = Some(helper);
        Ok(())
    }

    /// The paths of those files, for messages.
    pub(crate) fn paths(&self, inodes: Option<&[u64]>) -> Vec<String> {
        self.known
            .upgrade()
            .map(|it| it.paths(&self.or_all(inodes)))
            .unwrap_or_default()
    }

    fn or_all(&self, inodes: Option<&[u64]>) -> Vec<u64> {
        let all = || self.known.upgrade().map(|it| it.inodes()).unwrap_or_default();
        inodes.map_or_else(all, <[u64]>::to_vec)
    }

    fn start_helper(&self) -> io::Result<Helper> {
        let (ours, process) = stage::start_helper(stage::WRITE_BACK, &self.root)?;
        self.id.store(process.id(), Ordering::Relaxed);
        Ok(Helper(ours, Some(process)))
    }
}

/// Runs the helper, with the supervisor's channel as its standard input. Returns the exit code.
pub(crate) fn run(arguments: &[OsString]) -> i32 {
    let ([root], Ok(supervisor)) = (arguments, Channel::from_input()) else {
        eprintln!("outlive: this option is only for the command itself");
        return 2;
    };
    stage::become_helper(c"outlive-pages");
    while let Ok(Some((inodes, _))) = supervisor.receive::<Vec<u64>>() {
        // An open folder would keep the mount busy.
        let synced = File::open(root).and_then(|root| inodes.iter().try_for_each(|it| sync(&root, *it)));
        let errno = synced.map_or_else(|error| error.raw_os_error().unwrap_or(Errno::EIO as i32), |()| 0);
        // The next message is the end of the channel.
        drop(supervisor.send(&errno));
    }
    0
}

fn sync(root: &File, inode: u64) -> io::Result<()> {
    const FILEID_INO64_GEN: u32 = 0x81;
    // `struct file_handle` with its length and type, the halves of the number, and the generation.
    #[allow(clippy::cast_possible_truncation, reason = "it takes the lower half")]
    let mut handle = [12, FILEID_INO64_GEN, (inode >> 32) as u32, inode as u32, 0];
    // SAFETY: the handle has the layout and the length that it states (open_by_handle_at(2)).
    match Errno::result(unsafe { open_by_handle_at(root.as_raw_fd(), handle.as_mut_ptr().cast(), O_CLOEXEC) })
    {
        // SAFETY: the call has returned a new descriptor.
        Ok(file) => unsafe { File::from_raw_fd(file) }.sync_data(),
        // The kernel has forgotten the file, and so has no page of it.
        Err(Errno::ESTALE) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
