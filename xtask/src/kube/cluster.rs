//! The test cluster, as `lab/kube/cluster.sh` runs it.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::step::{Failure, describe, root, shown};

pub(super) const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// Ends a command whose peer has fallen silent. It exceeds the commands' own timeouts.
const COMMAND_LIMIT: &str = "400";

/// Fetches the cluster's programs into `folder`, unless they are there.
pub(super) fn fetch_tools(folder: &Path) -> Result<(), Failure> {
    shown(Command::new(script("tools.sh")).arg(folder.join("tools")))
}

/// A running cluster. It is removed when this process ends, in whatever way.
pub(super) struct Cluster {
    folder: PathBuf,
    /// Removes the cluster when its standard input is closed.
    janitor: Child,
}

impl Cluster {
    /// Starts a cluster whose images have `binary`, and waits until its nodes are ready.
    pub(super) fn up(folder: &Path, binary: &Path) -> Result<Self, Failure> {
        let unusable = |why: String| Failure::check(format!("cannot use {}", folder.display()), why);
        let lock = File::create(folder.join("lock")).map_err(|error| unusable(error.to_string()))?;
        lock.try_lock()
            .map_err(|error| unusable(format!("another run has a cluster there ({error})")))?;
        // In a process group of its own, Ctrl-C does not reach it. It holds the lock to its end.
        let janitor = Command::new("sh")
            .args(["-c", r#"read _; exec "$0" "$1" down"#])
            .args([&script("cluster.sh"), folder])
            .stdin(Stdio::piped())
            .stdout(lock)
            .process_group(0)
            .spawn()
            .map_err(|error| Failure::check("cannot run sh", error))?;
        let cluster = Self {
            folder: folder.to_owned(),
            janitor,
        };
        // A crash of the machine leaves files behind.
        let started = cluster.script(&["down"]);
        match started.and_then(|_| shown(cluster.command(&["up"]).arg(binary))) {
            Ok(()) => Ok(cluster),
            Err(failure) => cluster.down().and(Err(failure)),
        }
    }

    /// Ends all of the cluster's processes, and removes its cgroups and files, except for the logs.
    pub(super) fn down(mut self) -> Result<(), Failure> {
        // The wait closes its standard input.
        match self.janitor.wait() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(Failure::check("cannot remove the cluster", status)),
            Err(error) => Err(Failure::check("cannot remove the cluster", error)),
        }
    }

    /// Cuts the node's link, and then kills its processes.
    pub(super) fn lose(&self, node: &str) -> Result<(), Failure> {
        self.script(&["lose", node]).map(drop)
    }

    /// Boots a lost node, and does not wait for its kubelet.
    pub(super) fn start(&self, node: &str) -> Result<(), Failure> {
        self.script(&["start", node]).map(drop)
    }

    /// Backs the installed chart up, destroys it, and checks its restore.
    pub(super) fn rehearse_restore(&self) -> Result<(), Failure> {
        shown(Command::new(script("restore.sh")).arg(&self.folder))
    }

    /// Opens the node's network namespace.
    pub(super) fn network(&self, node: &str) -> Result<File, Failure> {
        let path = format!("/proc/{}/ns/net", self.script(&["init", node])?.trim());
        File::open(&path).map_err(|error| Failure::check(format!("cannot open {path}"), error))
    }

    /// Runs `kubectl` or `helm` as the cluster's administrator, and returns the output. The words
    /// of `line` are separated by spaces.
    pub(super) fn run(&self, line: &str) -> Result<String, Failure> {
        let words = ["on", "hub", "timeout", COMMAND_LIMIT].into_iter();
        self.script(&words.chain(line.split(' ')).collect::<Vec<_>>())
    }

    fn script(&self, arguments: &[&str]) -> Result<String, Failure> {
        let mut command = self.command(arguments);
        let name = format!("`{}`", describe(&command));
        let output = command.output().map_err(|error| Failure::check(&name, error))?;
        let said = String::from_utf8_lossy(&output.stdout);
        if output.status.success() {
            return Ok(said.into_owned());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(Failure::check(name, format!("{}\n{said}{errors}", output.status)))
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(script("cluster.sh"));
        command.arg(&self.folder).args(arguments).stdin(Stdio::null());
        command
    }
}

fn script(name: &str) -> PathBuf {
    root().join("lab/kube").join(name)
}
