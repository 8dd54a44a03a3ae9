//! The project's own commands: `cargo verify`, the long campaigns, and packaging.

mod arm;
mod book;
mod chart;
mod claims;
mod compiler;
mod console;
mod crash_states;
mod dependencies;
mod dist;
mod driver;
mod flips;
mod fuzz;
mod kube;
mod links;
mod manual;
mod models;
mod packages;
mod policy;
mod python;
mod queues;
mod release;
mod simulate;
mod sources;
mod step;
mod systemd;
mod test_runner;
mod tiers;
mod upgrade;
mod verify;
mod vm;
mod walks;
mod weight;

use std::process::ExitCode;

const HELP: &str = "\
The project's own commands.

Usage: cargo xtask <COMMAND>

Commands:
  verify [--changed [REVISION] | --all [PART]...]
                the quick tier of checks, which CI runs, or with --all the long tier too (the same as `cargo verify`);
                with --changed only the edited crates; `cargo verify --help` lists the parts
  dependencies  only the dependency and licence check
  crash-states [--seed N] [--states N]
                cut the power of simulated media at every event of seeded scenarios, until so many distinct
                crash states (1,000,000) were survived; `--seed N --states 1` replays a seed that failed
  flips [--region | --medium]
                flip every bit of a small region and of a small medium in turn: each is found and named, or harms nobody
  simulate [--mirrored | --copies | --hosts | --drills | --joins] [ARGUMENTS]
                run seeds of the simulated whole system: campaign, run, shrink, plan, teeth (`simulate --help`);
                with --mirrored regions have two copies, with --copies power fails while these change,
                with --hosts whole hosts fail and the service must return in time, with --drills a host
                fails under a pair, a heap and a backup as soon as the status is ok,
                with --joins hosts fail while they join and leave the site
  models [--small] [NAME]
                check the rules of mirrored regions in every order of events, within bounds (`models --help`)
  chaos [--minutes N] [--seed N] [--faults LIST] [--clients N] [--workload LIST] [--json] [--keep]
                real processes under chaos: kill, stop, partition, delay and lose, fill the disk, and check what
                clients were told; `cargo xtask chaos --help` shows every option and its exit codes
  hosts [--zones] [--delay US] [--loss PERCENT] [--rate MBIT] COMMAND...
                run a command on a host of its own, in a network with three units (as root); --zones
                adds the distance and the disks of a cloud; `cargo xtask hosts --help` shows every option
  peers [--zones] [--quick] [--json] [GROUP]...
                the same work on Outlive and on Redis, etcd and PostgreSQL, in turns; fetches them where they are not
                installed; `cargo xtask peers --help` shows every option and its exit codes
  fuzz [--seconds N] [--jobs N] [--keep] [--list] [--json] [TARGET]...
                every decoder of bytes from outside under libFuzzer; `cargo xtask fuzz --help` shows every option
                and its exit codes
  vm [--all | --list | NAME... | run [OPTIONS] -- COMMAND...]
                tests, or a command, in a virtual machine with software RDMA and persistent memory; `cargo xtask vm --help`
                shows every option and its exit codes
  kube [--binary PATH] [--rounds N]
                install the Helm chart on a Kubernetes cluster in namespaces (as root), and lose each node under
                writing clients; `cargo xtask kube --help` shows every option and its exit codes
  chart         only the check of the Helm chart (skipped without Helm)
  dist [--try]  make what people install, in target/dist: an archive, a Debian package, an OCI image and
                a Python wheel; with --try (as root) start each where nothing else is
  python        build the Python package, and run its checks and tests (skipped without Python 3.11)
  torch         the same types and tests with torch, transformers, accelerate and Lightning, which it installs (several
                gigabytes); then kill examples that train a small model from Hugging Face's hub, and compare the weights
  console [--picture]
                lint the console's page, check its types, and test it in Chromium (skipped without Node.js 26); with
                --picture also renew docs/operating/console.png
  sources       only the checks on our own sources and documents
  book          build the manual as a searchable site, in target/book (skipped without mdBook)

Exit codes: 0 all holds, 1 something does not, 2 wrong usage
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match arguments.as_slice() {
        ["verify", arguments @ ..] => return verify::command(arguments),
        ["dependencies"] => verify::dependencies(),
        ["chart"] => verify::chart(),
        ["sources"] => verify::sources(),
        ["python"] => verify::python_lints().and_then(|()| verify::python()),
        ["torch"] => return verify::command(&["--all", "torch"]),
        ["console"] => console::check(false),
        ["console", "--picture"] => console::check(true),
        ["book"] => step::run_if_possible("site of the manual", book::build),
        ["dist"] => dist::run(false),
        ["dist", "--try"] => dist::run(true),
        [name @ ("chaos" | "hosts" | "peers"), options @ ..] => {
            let driver = match *name {
                "chaos" => &driver::CHAOS,
                "hosts" => &driver::HOSTS,
                _ => &driver::PEERS,
            };
            match driver::run(driver, options) {
                Ok(code) => return code,
                Err(failure) => Err(failure),
            }
        }
        ["flips", options @ ..] => match flips::Flips::parse(options) {
            Ok(asked) => asked.run(),
            Err(wrong) => {
                eprintln!("error: {wrong}\n\n{HELP}");
                return ExitCode::from(2);
            }
        },
        ["crash-states", options @ ..] => match crash_states::CrashStates::parse(options) {
            Ok(asked) => asked.run(),
            Err(wrong) => {
                eprintln!("error: {wrong}\n\n{HELP}");
                return ExitCode::from(2);
            }
        },
        ["simulate", arguments @ ..] => simulate::Simulate::parse(arguments).run(),
        ["models", arguments @ ..] => models::run(arguments),
        ["kube", arguments @ ..] => return kube::command(arguments),
        ["vm", arguments @ ..] => return vm::command(arguments),
        ["fuzz", "--help" | "-h"] => {
            print!("{}", fuzz::HELP);
            return ExitCode::SUCCESS;
        }
        ["fuzz", options @ ..] => match fuzz::Options::parse(options) {
            Ok(asked) => match fuzz::run(&asked) {
                Ok(code) => return code,
                Err(failure) => Err(failure),
            },
            Err(wrong) => {
                eprintln!("error: {wrong}\n\n{}", fuzz::HELP);
                return ExitCode::from(2);
            }
        },
        ["help" | "--help" | "-h"] => {
            print!("{HELP}");
            return ExitCode::SUCCESS;
        }
        [] => {
            eprint!("{HELP}");
            return ExitCode::from(2);
        }
        [unknown, ..] => {
            eprintln!("error: unknown command or too many arguments: {unknown}\n\n{HELP}");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\nfailed: {failure}");
            ExitCode::FAILURE
        }
    }
}
