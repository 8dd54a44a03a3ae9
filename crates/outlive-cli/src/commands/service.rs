//! `outlive service`: runs a command of Outlive permanently, as a service of systemd.

mod enable;
mod given;
mod plan;
mod settings;
pub(super) mod systemd;

use clap::{Args, Subcommand};
use serde_json::json;

use self::settings::{Instance, Kind};
use crate::failure::Failure;
use crate::invocation::Invocation;

const EXAMPLES: &str = "\
Examples:
  outlive service enable serve --site a.example --grow
  outlive service enable run --name cache --dir /var/lib/redis --unit redis-server.service
  outlive service enable kv --pair orders --listen 127.0.0.1:6379
  outlive service enable proxy orders --listen 127.0.0.1:6380
  outlive service disable run cache";

/// Run `serve`, `run`, `kv` or `proxy` permanently, as a service of systemd
///
/// It needs root, and the services of Outlive's package.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Service {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Write the service's files, start it now and at each boot, and print what was written
    ///
    /// For `run`, `kv` and `proxy`, it also gives this host an identity with the right to the
    /// region, and creates a missing region. It does that as the administrator in --context, by
    /// default that of this host's server. Repeat the command to change the options: the service
    /// restarts only if they differ. --replace, --adopt, --new-medium, --new-site and
    /// --discard-state hold for one start only. The service also gets the environment variables
    /// that its command reads, such as OUTLIVE_ZONE.
    Enable {
        /// The command with its options, as after `outlive`
        #[arg(
            required = true,
            trailing_var_arg = true,
            allow_hyphen_values = true,
            value_name = "COMMAND"
        )]
        line: Vec<String>,
    },
    /// Stop the service, and remove the files that `enable` has written; all data stays
    Disable {
        /// The service's command
        #[arg(value_enum, value_name = "COMMAND")]
        kind: Kind,
        /// The name of the program or pair; none for `serve`
        name: Option<String>,
    },
}

impl Service {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        match &self.action {
            Action::Enable { line } => enable::run(line, invocation),
            Action::Disable { kind, name } => disable(&Instance::new(*kind, name.as_deref())?, invocation),
        }
    }
}

fn disable(instance: &Instance, invocation: &Invocation) -> Result<(), Failure> {
    let unit = instance.unit();
    systemd::require(instance)?;
    systemd::control(&["disable", "--now", &unit])?;
    let mut removed = Vec::new();
    for path in instance.files() {
        if systemd::remove(&path)? {
            removed.push(path.display().to_string());
        }
    }
    systemd::control(&["daemon-reload"])?;
    let shown = json!({"disabled": unit, "removed": removed});
    invocation.output.result(&shown, || {
        let files: String = removed.iter().map(|path| format!("\nremoved {path}")).collect();
        format!("stopped and disabled {unit}{files}\n{}", instance.remainder())
    })
}
