//! The options of `cargo xtask vm`.

use std::path::PathBuf;
use std::time::Duration;

use super::bed::KERNELS;
use super::cuts::PowerCuts;
use super::list::{TESTS, Test};
use super::machine::{Dax, Machine, Net};
use super::runner;
use crate::step::root;

pub(crate) const HELP: &str = "\
A virtual machine with software RDMA and persistent memory.

Usage:
  cargo xtask vm                                 the short list of tests, which `cargo verify --all` runs, too
  cargo xtask vm demo                            commit by RDMA to a file on a disk, through kills and a power cut
  cargo xtask vm --all                           all tests
  cargo xtask vm NAME...                         these tests
  cargo xtask vm --list                          the tests, and what each proves
  cargo xtask vm power-cuts [--points N] [--seed N] [--program FILE]
                                                 cut power while a unit works on persistent memory, and look at what
                                                 so many cuts left (300); the seed decides what caches keep by chance;
                                                 FILE is the `outlive` to use instead of a new build
  cargo xtask vm run [OPTIONS] -- COMMAND...     a command of this computer in the guest, which sees the project and the
                                                 current folder under their own paths

Options of `run`:
  --net rxe|siw         an RDMA adapter in software, RoCE or iWARP, with the addresses 10.1.1.1 and 10.1.1.2
  --dax device|files    persistent memory: /dev/dax0.0, or an ext4 file system on /mnt/pmem
  --image FILE          keep what is in persistent memory in this file, from machine to machine
  --lossy               power goes when the command has ended: only what was flushed from the caches stays in the image
  --kernel 6.12|6.1     the guest's Linux (6.12)
  --memory MIB          the guest's memory (1536)
  --timeout SECONDS     kill the machine after that long (300)
  --share FOLDER        let the guest see this folder, too

QEMU, a kernel and the guest's files come from a mirror of Debian once; then they lie in target/vm, or in the folder
that OUTLIVE_VM_CACHE names.

Exit codes: 0 all holds or was skipped, which is said, 1 a test failed, 2 wrong usage
            `run`: that of COMMAND, 124 killed because the time was over, 125 there was no machine, or it broke
";

/// The parsed command.
#[derive(Debug)]
pub(super) enum Asked<'a> {
    Help,
    List,
    Tests(Vec<&'static Test>),
    PowerCuts(PowerCuts),
    Run {
        machine: Box<Machine>,
        command: Vec<&'a str>,
    },
}

pub(super) fn parse<'a>(arguments: &[&'a str]) -> Result<Asked<'a>, String> {
    match arguments {
        ["--help" | "-h", ..] | ["run", "--help" | "-h", ..] => Ok(Asked::Help),
        ["run", rest @ ..] => run(rest),
        [] => Ok(Asked::Tests(runner::short())),
        ["--all"] => Ok(Asked::Tests(TESTS.iter().collect())),
        ["power-cuts", rest @ ..] => power_cuts(rest).map(Asked::PowerCuts),
        ["--list"] => Ok(Asked::List),
        [option, ..] if option.starts_with('-') => Err(format!("unknown option, or too many: {option}")),
        names => runner::named(names).map(Asked::Tests),
    }
}

fn power_cuts(arguments: &[&str]) -> Result<PowerCuts, String> {
    let mut asked = PowerCuts::default();
    for pair in arguments.chunks(2) {
        let [option, value] = pair else {
            return Err(format!("{} needs a value", pair[0]));
        };
        let number = || {
            let number = value.parse();
            number.map_err(|_| format!("{option} needs a number, not {value}"))
        };
        match *option {
            "--points" => asked.points = number()?,
            "--seed" => asked.seed = number()?,
            "--program" => asked.program = Some(existing(option, value)?),
            unknown => return Err(format!("unknown option: {unknown}")),
        }
    }
    Ok(asked)
}

fn run<'a>(arguments: &[&'a str]) -> Result<Asked<'a>, String> {
    let mut machine = Machine::default();
    let mut shared = vec![root().to_owned()];
    shared.extend(std::env::current_dir());
    let mut rest = arguments.iter();
    while let Some(option) = rest.next() {
        if *option == "--" {
            let command = rest.copied().collect();
            machine.shared = outermost(shared);
            return Ok(Asked::Run {
                machine: Box::new(machine),
                command,
            });
        }
        if *option == "--lossy" {
            machine.persistent.lossy = true;
            continue;
        }
        let value = *rest
            .next()
            .ok_or(format!("{option} needs a value, and COMMAND stands behind --"))?;
        let number = || {
            let number = value.parse::<u32>();
            number.map_err(|_| format!("{option} needs a number, not {value}"))
        };
        match (*option, value) {
            ("--net", "rxe") => machine.net = Net::Rxe,
            ("--net", "siw") => machine.net = Net::Siw,
            ("--dax", "device") => machine.dax = Dax::Device,
            ("--dax", "files") => machine.dax = Dax::Files,
            ("--kernel", name) if KERNELS.iter().any(|kernel| kernel.name == name) => {
                machine.kernel = *KERNELS
                    .iter()
                    .find(|kernel| kernel.name == name)
                    .unwrap_or(&KERNELS[0]);
            }
            ("--memory", _) => machine.memory = number()?,
            ("--timeout", _) => machine.limit = Duration::from_secs(number()?.into()),
            ("--image", file) => machine.persistent.image = Some(PathBuf::from(file)),
            ("--share", folder) => shared.push(existing(option, folder)?),
            ("--net" | "--dax" | "--kernel", _) => return Err(format!("{option} does not know {value}")),
            _ => return Err(format!("unknown option: {option}")),
        }
    }
    Err("COMMAND stands behind --".to_owned())
}

/// The absolute path of a file that an option names. The guest has a different current folder.
fn existing(option: &str, path: &str) -> Result<PathBuf, String> {
    let found = PathBuf::from(path).canonicalize();
    found.map_err(|error| format!("{option} {path}: {error}"))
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
    fn a_machine_is_described_before_its_command() {
        let line = [
            "run",
            "--net",
            "rxe",
            "--dax",
            "files",
            "--lossy",
            "--kernel",
            "6.1",
            "--timeout",
            "7",
            "--",
            "a",
            "--b",
        ];
        let Ok(Asked::Run { machine, command }) = parse(&line) else {
            panic!("it is well-formed");
        };
        assert_eq!((machine.net, machine.dax), (Net::Rxe, Dax::Files));
        assert_eq!(
            (machine.kernel, machine.limit),
            (KERNELS[1], Duration::from_secs(7))
        );
        assert!(machine.persistent.lossy);
        assert_eq!(command, ["a", "--b"]);
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (line, named) in [
            (&["run", "--net", "tcp", "--", "a"][..], "tcp"),
            (&["run", "--memory", "much", "--", "a"], "much"),
            (&["run", "a", "b"], "a"),
            (&["run", "--lossy"], "--"),
            (&["power-cuts", "--points"], "--points"),
            (&["power-cuts", "--points", "x"], "x"),
            (&["no-such-test"], "no-such-test"),
            (&["--every"], "--every"),
        ] {
            let wrong = parse(line).map(drop).expect_err(&line.join(" "));
            assert!(wrong.contains(named), "{line:?}: {wrong}");
        }
    }

    #[test]
    fn folders_in_others_are_shared_with_them() {
        let folders = ["/a/b", "/a", "/c", "/a"].map(PathBuf::from).to_vec();
        assert_eq!(outermost(folders), ["/a", "/c"].map(PathBuf::from));
    }
}
