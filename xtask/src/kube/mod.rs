//! `cargo xtask kube`: tests the Helm chart on three real kubelets, which the scripts in
//! `lab/kube` start in namespaces of this machine.

mod client;
mod cluster;
mod events;
mod release;
mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::Value;

use self::cluster::Cluster;
use crate::step::{Failure, IMPOSSIBLE, captured, cargo, root};

const HELP: &str = "\
Installs the Helm chart on a Kubernetes cluster of three nodes, with Redis and a kv pair. Clients write through
the Services while nodes are lost and pods are replaced. It reports the gaps, and fails if a write is missing.
Then it backs the site up, destroys it, and restores it onto a new installation.

Usage: cargo xtask kube [OPTIONS]

Options:
  --binary PATH   the `outlive` to test; default: a release build of this checkout
  --rounds N      how often to lose each node and restart the site (1); a round takes a few minutes

It needs root, cgroups of version 1, iptables and redis-server. It unpacks Kubernetes and Helm from conda-forge
(with micromamba) and containerd from Debian into target/kube, or into OUTLIVE_KUBE_CACHE, which needs 2 GB. The
last run's logs stay there. The cluster has namespaces and cgroups of its own, and is removed at any end.

It cannot show AppArmor, SELinux, cloud volumes, a service mesh, or loss of power.

Exit codes: 0 nothing was lost, even if a target was missed, 1 a write was lost or a step failed, 2 wrong usage,
3 this machine cannot run the cluster
";

#[derive(Debug, PartialEq, Eq)]
struct Options {
    binary: Option<PathBuf>,
    rounds: u32,
}

/// Runs `cargo xtask kube` and returns its exit code.
pub(crate) fn command(arguments: &[&str]) -> ExitCode {
    if arguments.iter().any(|word| ["--help", "-h"].contains(word)) {
        print!("{HELP}");
        return ExitCode::SUCCESS;
    }
    let options = match Options::parse(arguments) {
        Ok(options) => options,
        Err(wrong) => {
            eprintln!("error: {wrong}\n\n{HELP}");
            return ExitCode::from(2);
        }
    };
    let folder = std::env::var_os("OUTLIVE_KUBE_CACHE");
    let folder = folder.map_or_else(|| root().join("target/kube"), PathBuf::from);
    let fetched = cluster::fetch_tools(&folder);
    if fetched.as_ref().is_err_and(Failure::is_impossible_here) {
        return ExitCode::from(IMPOSSIBLE);
    }
    match fetched.and_then(|()| run(&options, &folder)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\nfailed: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options, folder: &Path) -> Result<(), Failure> {
    let binary = options.binary.clone().map_or_else(build, Ok)?;
    let cluster = Cluster::up(folder, &binary)?;
    let played = events::play(&cluster, options.rounds).and_then(|()| cluster.rehearse_restore());
    if played.is_err() {
        release::show(&cluster);
    }
    let removed = cluster.down();
    println!("\nthe logs are in {}", folder.join("logs").display());
    played.and(removed)
}

/// Builds the release, and returns where Cargo has put it.
fn build() -> Result<PathBuf, Failure> {
    let mut build = cargo(&["build", "--release", "--locked", "--package", "outlive-cli"]);
    let messages = captured(build.args(["--bin", "outlive", "--message-format=json-render-diagnostics"]))?;
    let messages = serde_json::Deserializer::from_slice(&messages).into_iter::<Value>();
    messages
        .map_while(Result::ok)
        .find_map(|message| message["executable"].as_str().map(PathBuf::from))
        .ok_or_else(|| Failure::check("cannot find the release build", "Cargo named no executable"))
}

impl Options {
    fn parse(mut arguments: &[&str]) -> Result<Self, String> {
        let mut options = Self {
            binary: None,
            rounds: 1,
        };
        loop {
            arguments = match arguments {
                [] => return Ok(options),
                ["--binary", path, rest @ ..] => {
                    if !Path::new(path).is_file() {
                        return Err(format!("--binary: {path} is no file"));
                    }
                    options.binary = Some(path.into());
                    rest
                }
                ["--rounds", number, rest @ ..] => {
                    let rounds = number.parse().ok().filter(|rounds| *rounds > 0);
                    options.rounds = rounds.ok_or("--rounds takes a number from 1")?;
                    rest
                }
                [other, ..] => return Err(format!("unknown option, or one without its value: {other}")),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_checked_before_anything_starts() {
        assert_eq!(Options::parse(&["--rounds", "10"]).unwrap().rounds, 10);
        for wrong in [
            &["--rounds", "0"][..],
            &["--rounds"],
            &["--binary", "/"],
            &["--keep"],
        ] {
            assert!(Options::parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
