//! The options of `cargo xtask vm`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::bed::{KERNELS, Kernel};
use super::cuts::PowerCuts;
use super::list::Test;
use super::machine::{Dax, Machine, Net};
use super::runner;
use crate::step::{existing, root};

/// Run tests, or a command, in a virtual machine with software RDMA and persistent memory
///
/// Without arguments it runs the short list of tests, as `cargo verify --all` does. The test `demo`
/// commits by RDMA to a file on a disk, through kills and a power cut.
///
/// QEMU, a kernel and the guest's files come from a mirror of Debian once. Then they lie in
/// target/vm, or in the folder that OUTLIVE_VM_CACHE names.
///
/// Exit codes: 0 all holds or was skipped, which is said, 1 a test failed, 2 wrong usage.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
#[group(multiple = false)]
pub(crate) struct Options {
    /// Run all tests
    #[arg(long)]
    pub(super) all: bool,
    /// Show the tests, and what each proves
    #[arg(long)]
    pub(super) list: bool,
    /// The tests to run
    #[arg(value_name = "NAME", value_parser = runner::named)]
    pub(super) tests: Vec<&'static Test>,
    #[command(subcommand)]
    pub(super) action: Option<Action>,
}

#[derive(Subcommand)]
pub(super) enum Action {
    PowerCuts(PowerCuts),
    Run(Run),
}

/// Run a command of this computer in the guest, which sees the project and the current folder
///
/// The exit code is that of the command, 124 if the time was over, or 125 if there was no machine.
#[derive(Args)]
pub(super) struct Run {
    /// An RDMA adapter in software, with the addresses 10.1.1.1 and 10.1.1.2
    #[arg(long, value_enum, default_value_t = Net::None)]
    net: Net,
    /// Persistent memory
    #[arg(long, value_enum, default_value_t = Dax::None)]
    dax: Dax,
    /// Keep what is in persistent memory in this file, from machine to machine
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Cut the power when the command has ended, so that only flushed data stays in the image
    #[arg(long)]
    lossy: bool,
    /// The guest's Linux: 6.12 or 6.1
    #[arg(long, default_value = KERNELS[0].name, value_parser = kernel)]
    kernel: Kernel,
    /// The guest's memory
    #[arg(long, value_name = "MIB", default_value_t = Machine::default().memory)]
    memory: u32,
    /// Kill the machine after that long
    #[arg(long, value_name = "SECONDS", default_value_t = Machine::default().limit.as_secs())]
    timeout: u64,
    /// Let the guest see this folder, too
    #[arg(long, value_name = "FOLDER", value_parser = existing)]
    share: Vec<PathBuf>,
    #[arg(last = true, required = true)]
    pub(super) command: Vec<String>,
}

impl Run {
    pub(super) fn machine(&self) -> Machine {
        let mut shared = [&self.share[..], &[root().to_owned()]].concat();
        shared.extend(std::env::current_dir());
        let mut machine = Machine {
            kernel: self.kernel,
            net: self.net,
            dax: self.dax,
            memory: self.memory,
            limit: Duration::from_secs(self.timeout),
            shared: outermost(shared),
            ..Machine::default()
        };
        (machine.persistent.image, machine.persistent.lossy) = (self.image.clone(), self.lossy);
        machine
    }
}

fn kernel(name: &str) -> Result<Kernel, &'static str> {
    let found = KERNELS.iter().find(|kernel| kernel.name == name);
    found.copied().ok_or("there is no such kernel")
}

/// Removes folders that are inside others.
fn outermost(folders: Vec<PathBuf>) -> Vec<PathBuf> {
    let inside = |folder: &PathBuf| {
        folders
            .iter()
            .any(|other| folder != other && folder.starts_with(other))
    };
    let mut outer: Vec<PathBuf> = folders.iter().filter(|folder| !inside(folder)).cloned().collect();
    outer.sort();
    outer.dedup();
    outer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_in_others_are_shared_with_them() {
        let folders = ["/a/b", "/a", "/c", "/a"].map(PathBuf::from).to_vec();
        assert_eq!(outermost(folders), ["/a", "/c"].map(PathBuf::from));
    }
}
