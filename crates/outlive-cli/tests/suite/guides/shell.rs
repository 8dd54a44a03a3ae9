//! Runs a page's shell blocks, as a reader would paste them into Bash.
//!
//! The script has its own network namespace, so that the ports of the text are free. It is also
//! process 1 of its own PID namespace, so that every process that it starts ends with it.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use super::page::Block;
use crate::support::World;

const UNSHARE: [&str; 6] = [
    "--uts",
    "--net",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
];
/// `outlive run` registers programs in `/run` by process id, and these ids differ from the host's.
/// The host gets the name that the pages show.
const ISOLATE: &str = "ip link set lo up\nmount -t tmpfs tmpfs /run\nhostname demo\n";
/// Merges the commands' two streams, as a terminal does. Standard error gets only Bash's trace.
const TRACE: &str = "exec 9>&2 2>&1\nBASH_XTRACEFD=9\nset -x\n";
/// The script prints this line after each block.
const END_OF_BLOCK: &str = "-- end of block --\n";
/// A script that takes this long hangs. It is below the test runner's limit, to show the output.
const HANGS: &str = "240s";

pub(super) struct Shell(World);

impl Shell {
    /// `None` where this machine lacks namespaces or one of these programs, and then says so.
    pub(super) fn with(programs: &[&str]) -> Option<Self> {
        let mut probe = Command::new("unshare");
        probe.args(UNSHARE).args(["bash", "-ec"]);
        let lookups = programs.iter().map(|program| format!("hash {program}\n"));
        probe.arg(lookups.fold(ISOLATE.to_owned(), |script, line| script + &line));
        if !probe.status().is_ok_and(|status| status.success()) {
            eprintln!("SKIPPED: it takes root, namespaces, `ip` and {programs:?}");
            return None;
        }
        let world = World::new();
        fs::create_dir(world.path("bin")).unwrap();
        symlink(env!("CARGO_BIN_EXE_outlive"), world.path("bin/outlive")).unwrap();
        Some(Self(world))
    }

    /// Writes an executable below the folder in which the blocks start. `bin` is in their `PATH`.
    pub(super) fn add_script(&self, name: &str, commands: &str) {
        let path = self.0.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, format!("#!/bin/sh\n{commands}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Runs the `sh` blocks that are not marked, and returns their output. Every command must
    /// succeed, each block must print the output that the page shows below it, and the lines of
    /// `# prints:` must appear in order.
    pub(super) fn run(&self, blocks: &[Block]) -> String {
        let blocks = blocks
            .iter()
            .filter(|block| block.language == "sh" && !block.is_marked);
        let script: String = blocks
            .clone()
            .flat_map(|block| [block.code.as_str(), "echo ", END_OF_BLOCK])
            .collect();
        assert!(!script.is_empty(), "the page has no commands");

        let mut command = self
            .0
            .on(Command::new("timeout"), &["--signal=KILL", HANGS, "unshare"]);
        let path = std::env::var("PATH").unwrap();
        let output = command
            .args(UNSHARE)
            .args(["bash", "-ec", &format!("{ISOLATE}{TRACE}{script}")])
            .env_remove("OUTLIVE_CONTEXT")
            .env_remove("OUTLIVE_TRUST_PIPE")
            .env("PATH", format!("{}:{path}", self.0.path("bin").display()))
            .env("TMPDIR", self.0.path(""))
            .current_dir(self.0.path(""))
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let trace = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}\n{said}\n{trace}", output.status);

        let mut printed = said.split(END_OF_BLOCK);
        for block in blocks {
            let printed = printed.next().expect("the script runs every block");
            if let Some(line) = block.output.as_ref().and_then(|shown| shown.missing_in(printed)) {
                panic!(
                    "the page shows {line:?} below\n{}but that printed\n{printed}",
                    block.code
                );
            }
        }
        let mut lines = said.lines();
        for (_, expected) in script.lines().filter_map(|line| line.split_once("# prints: ")) {
            assert!(
                lines.any(|line| line == expected),
                "{expected:?} is missing in:\n{said}\n{trace}"
            );
        }
        said
    }
}
