//! Makes reading the directory's path fail on a backup host, also for root.
//!
//! A job that archives the path would otherwise store an empty folder, and succeed. So a helper
//! process mounts a folder there that cannot be listed, and removes it when its supervisor says so
//! or dies.

use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Child;
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, INodeNo, OpenFlags, ReplyAttr, ReplyEntry,
    ReplyOpen, Request, Session, SessionACL,
};

use crate::program::{Channel, FuseMount};
use crate::stage;

/// The mount is gone when this is dropped.
pub(crate) struct Cover(Channel, Child);

impl Cover {
    pub(crate) fn over(directory: &Path) -> io::Result<Self> {
        let (channel, helper) = stage::start_helper(stage::COVER, directory)?;
        let cover = Self(channel, helper);
        let (mounted, _) = cover
            .0
            .receive::<Result<(), String>>()?
            .ok_or(io::ErrorKind::BrokenPipe)?;
        mounted.map(|()| cover).map_err(io::Error::other)
    }
}

impl Drop for Cover {
    fn drop(&mut self) {
        self.0.close();
        // If the helper was killed, the next mount removes the dead one.
        drop(self.1.wait());
    }
}

/// Runs the helper, with the supervisor's channel as its standard input. Returns the exit code.
pub(crate) fn run(arguments: &[OsString]) -> i32 {
    let ([directory], Ok(supervisor)) = (arguments, Channel::from_input()) else {
        eprintln!("outlive: this option is only for the command itself");
        return 2;
    };
    stage::become_helper(c"outlive-cover");
    let mounted = mount(directory.as_ref());
    // The next message is the end of the channel.
    drop(supervisor.send(&mounted.as_ref().map(drop).map_err(ToString::to_string)));
    drop(supervisor.receive::<()>());
    mounted.iter().for_each(FuseMount::remove);
    0
}

fn mount(directory: &Path) -> io::Result<FuseMount> {
    let folder = Unlisted(directory.metadata()?);
    let (mount, device) = FuseMount::read_only(directory)?;
    let session = Session::from_fd(folder, device, SessionACL::All, Config::default());
    let session = session.inspect_err(|_| mount.remove())?;
    std::thread::Builder::new()
        .spawn(move || session.run())
        .inspect_err(|_| mount.remove())?;
    Ok(mount)
}

/// A folder without names, which has the owner and the mode of the one below it.
struct Unlisted(Metadata);

impl Filesystem for Unlisted {
    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let time = self.0.modified().unwrap_or(UNIX_EPOCH);
        let attributes = FileAttr {
            ino,
            kind: FileType::Directory,
            perm: u16::try_from(self.0.mode() & 0o7777).unwrap_or(0),
            nlink: 2,
            uid: self.0.uid(),
            gid: self.0.gid(),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            ..crate::mount::no_attributes()
        };
        reply.attr(&Duration::from_secs(3600), &attributes);
    }

    fn lookup(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEntry) {
        reply.error(Errno::ENOENT);
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.error(io::Error::from(rustix::io::Errno::REMOTE).into());
    }
}
