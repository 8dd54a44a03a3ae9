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
use crate::step::{Failure, IMPOSSIBLE, captured, cargo, existing, root};

/// Install the Helm chart on a Kubernetes cluster of three nodes, and lose each node (as root)
///
/// Clients of Redis and of a kv pair write through the Services while nodes are lost and pods are
/// replaced. It reports the gaps, and fails if a write is missing. Then it backs the site up,
/// destroys it, and restores it onto a new installation.
///
/// It needs cgroups of version 1, iptables and redis-server. It unpacks Kubernetes and Helm from
/// conda-forge (with micromamba) and containerd from Debian into target/kube, or into
/// OUTLIVE_KUBE_CACHE, which needs 2 GB. The last run's logs stay there. The cluster has namespaces
/// and cgroups of its own, and is removed at any end. It cannot show AppArmor, SELinux, cloud
/// volumes, a service mesh, or loss of power.
///
/// Exit codes: 0 nothing was lost, even if a target was missed, 1 a write was lost or a step
/// failed, 2 wrong usage, 3 this machine cannot run the cluster.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The `outlive` to test; default: a release build of this checkout
    #[arg(long, value_name = "PATH", value_parser = existing)]
    binary: Option<PathBuf>,
    /// How often to lose each node and restart the site; a round takes a few minutes
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// Runs `cargo xtask kube` and returns its exit code.
pub(crate) fn command(options: &Options) -> Result<ExitCode, Failure> {
    let folder = std::env::var_os("OUTLIVE_KUBE_CACHE");
    let folder = folder.map_or_else(|| root().join("target/kube"), PathBuf::from);
    let fetched = cluster::fetch_tools(&folder);
    if fetched.as_ref().is_err_and(Failure::is_impossible_here) {
        return Ok(ExitCode::from(IMPOSSIBLE));
    }
    fetched.and_then(|()| run(options, &folder))?;
    Ok(ExitCode::SUCCESS)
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
