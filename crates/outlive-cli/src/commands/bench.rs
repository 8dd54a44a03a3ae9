//! `outlive bench`: measures a unit against hand-written code.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use outlive_server::daemon::process;
use serde_json::{Value, json};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use outlive_demo::bench::{self, Effort, Group, IdleOptions, Named, Peer, Rig, Row};

/// Measure a unit against what one would write by hand
///
/// Starts units of its own on this machine. With --context, which must be an administrator's, it
/// measures that site instead, in temporary regions. Each case runs in turns with its baseline, so
/// the ratio of the two varies less with the machine's load than the times do.
#[derive(Debug, Args)]
pub(crate) struct Bench {
    /// What to measure; default: everything but idle and rdma
    #[arg(value_enum, value_name = "GROUP")]
    groups: Vec<Group>,
    /// Fewer repetitions and smaller states
    #[arg(long)]
    quick: bool,
    /// Just enough to go through everything once
    #[arg(long, hide = true, conflicts_with = "quick")]
    touch: bool,
    /// Draw a picture of each group, GROUP.svg, in this folder
    #[arg(long, value_name = "DIR")]
    plot: Option<PathBuf>,
    /// Where to make the files that commits are flushed to: a folder on the disk that is to be
    /// measured; default: the system's temporary folder
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Exit with code 16 if a target is missed
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    idle: IdleOptions,
}

/// What `outlive bench` starts as processes of their own
#[derive(Debug, Args)]
pub(crate) struct Part {
    #[command(subcommand)]
    role: Role,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// The other side of raw TCP baselines
    Peer { folder: PathBuf },
    /// A region's primary
    Own {
        region: String,
        resident_bytes: usize,
        #[arg(long)]
        keeper: bool,
    },
    /// A region's backups
    Follow { region: String, backups: usize },
    /// A heap's standby, and then its owner
    Inherit { region: String, bytes: usize },
}

impl Bench {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let interrupt = outlive_demo::Interrupt(Interrupt::catch()?.flag());
        process::prepare();
        let mut groups = self.groups.clone();
        if groups.is_empty() {
            // One starts hundreds of processes, and the other listens beyond the loopback address.
            let is_usual = |group: &&Group| !matches!(group, Group::Idle | Group::Rdma);
            groups.extend(Group::value_variants().iter().filter(is_usual));
        }
        let folder = self.folder.clone().unwrap_or_else(std::env::temp_dir);
        let rig = Rig::new(
            self.effort(),
            self.idle.clone(),
            invocation.rdma,
            named(invocation)?,
            &folder,
            &interrupt,
        )?;
        let (rows, failed) = bench::measure(&groups, &rig);
        drop(rig);
        let values: Vec<Value> = rows.iter().map(Row::json).collect();
        invocation.output.result(&values, || bench::table(&rows))?;
        if let Some(folder) = &self.plot {
            bench::draw(&rows, folder)?;
        }
        if let Some(failure) = failed {
            return Err(failure.into());
        }
        let met: Vec<bool> = rows.iter().filter_map(Row::met).collect();
        let missed = met.iter().filter(|met| !**met).count();
        if self.check && missed > 0 {
            let message = format!("{missed} of {} targets missed", met.len());
            return Err(Failure::new(Exit::Missed, message));
        }
        Ok(())
    }

    fn effort(&self) -> Effort {
        match (self.quick, self.touch) {
            (_, true) => Effort::Touch,
            (true, _) => Effort::Quick,
            _ => Effort::Full,
        }
    }
}

/// The existing unit whose context file was named explicitly. A unit found through the default
/// context file is not measured, so as not to disturb it.
fn named(invocation: &Invocation) -> Result<Option<Named>, Failure> {
    if !invocation.names_context() {
        return Ok(None);
    }
    Ok(Some(Named {
        session: invocation.session()?,
        context: invocation.context_path()?,
    }))
}

impl Part {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        // If this fails, the parent has ended, and this process ends with it.
        let ready = || {
            drop(
                invocation
                    .output
                    .result(&json!({"event": "ready"}), || "ready".to_owned()),
            )
        };
        match &self.role {
            Role::Peer { folder } => {
                let peer = Peer::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), folder)?;
                invocation
                    .output
                    .result(&peer.contact, || format!("{:?}", peer.contact))?;
                Ok(peer.serve()?)
            }
            Role::Own {
                region,
                resident_bytes,
                keeper,
            } => {
                if *keeper {
                    outlive_pair::start_keeper().map_err(|error| {
                        Failure::new(Exit::Failure, format!("cannot start a keeper: {error}"))
                    })?;
                }
                Ok(bench::own(
                    &invocation.session()?,
                    region,
                    *resident_bytes,
                    ready,
                )?)
            }
            Role::Inherit { region, bytes } => {
                Ok(bench::serve_heap(&invocation.session()?, region, *bytes, ready)?)
            }
            Role::Follow { region, backups } => {
                Ok(bench::follow(&invocation.session()?, region, *backups, ready)?)
            }
        }
    }
}
