//! Mounts where only the test sees it.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use outlive_run::{Mounted, Owned, mount_options};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

/// Says that this process is in a mount namespace of its own.
const INSIDE: &str = "OUTLIVE_RUN_TEST_INSIDE";

/// Runs the body of the test `name` in a process with a mount namespace of its own. Without
/// `/dev/fuse` or the right to use it, says so and succeeds.
pub(crate) fn in_own_namespace(name: &str, body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private"]);
        command
    };
    let can_mount = std::fs::File::options()
        .read(true)
        .write(true)
        .open("/dev/fuse")
        .is_ok()
        && unshare()
            .arg("true")
            .status()
            .is_ok_and(|status| status.success());
    if !can_mount {
        println!("SKIPPED: it needs /dev/fuse and the right to mount");
        return;
    }
    let program = std::env::current_exe().expect("a test program");
    let mut command = unshare();
    command
        .arg(program)
        .args([name, "--exact", "--nocapture", "--test-threads=1"])
        .env(INSIDE, "1");
    let output = command.output().expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(output.status.success(), "{text}");
    assert!(text.contains("1 passed"), "no test has the name {name}: {text}");
    // The body may have reported that it was skipped.
    print!("{text}");
}

/// A mounted file system. It is unmounted when this is dropped.
pub(crate) struct Mount<'a> {
    at: &'a Path,
    mounted: Option<Mounted>,
}

impl<'a> Mount<'a> {
    pub(crate) fn new(owned: &Arc<Owned>, at: &'a Path) -> Self {
        let device = std::fs::File::options()
            .read(true)
            .write(true)
            .open("/dev/fuse")
            .expect("a device");
        let device = OwnedFd::from(device);
        let options = std::ffi::CString::new(mount_options(device.as_fd())).expect("text");
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        mount("outlive", at, "fuse", flags, Some(options.as_c_str())).expect("the right to mount");
        Self {
            at,
            mounted: Some(owned.serve(device).expect("a kernel with FUSE")),
        }
    }

    pub(crate) fn reveal_reads(&self) {
        self.mounted.as_ref().inspect(|mounted| mounted.reveal_reads());
    }
}

impl Drop for Mount<'_> {
    fn drop(&mut self) {
        unmount(self.at, UnmountFlags::DETACH).expect("it is mounted");
        if let Some(mounted) = self.mounted.take().filter(|_| !std::thread::panicking()) {
            mounted.wait().expect("an orderly end");
        }
    }
}
