//! The output gate: no packet leaves the service until the writes before it are committed.
//!
//! ```text
//! service ── write ──► mount ──► journal ──► region
//!    │                              │ commit
//!    └── packet ──► table ──► queue ┴──► client
//! ```
//!
//! The [`rules`] of a [`table`] send the service's packets to a [`queue`], in each of its
//! [network namespaces](network). There they wait for their [`release`]. [`hooks`] in the kernel
//! let those pass that can confirm nothing, and notice stores into mapped files, whose pages the
//! gate [`commits`] too.
//!
//! - **A change is either covered or waits.** The mount asks about each change whether the gate
//!   holds the replies of its writer; see [`coverage`]. If not, the change waits for its commit. So
//!   a new container, any of the service's [`exits`], and a host without a gate only make writes
//!   slow.
//! - **It fails closed.** Only a commit releases a packet. The gate is lifted only when the
//!   directory was closed with everything committed. After any other end, a [`sweep`] resets the
//!   service's connections before it removes the table.

mod commits;
mod coverage;
mod exits;
mod exposure;
mod hooks;
mod network;
mod queue;
mod release;
mod rules;
pub(crate) mod sweep;
mod table;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use outlive::membership::GateWaits;
use outlive_directory::{Owned, processes};
use rustix::thread::{CapabilitySet, capabilities};

use self::coverage::Coverage;
pub(crate) use self::hooks::Hooks;
use self::rules::{Cgroups, Scope};
use self::table::Nftables;
use crate::cgroup::Cgroup;
use crate::mount::{Replies, WriteBack};
use crate::program::may_mount;

/// Begins the name of a gate's own cgroup, which has the program unless another manager starts it.
const CGROUP_PREFIX: &str = "outlive-gate-";

/// How the owner keeps what its program acknowledges.
pub(crate) enum Safeguard {
    Gate(Gate),
    WaitingWrites,
    TrustedSyncs,
}

/// Dropping it drops the packets that wait, and resets the service's connections.
pub(crate) struct Gate {
    coverage: Arc<Coverage>,
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.coverage.close();
    }
}

/// What the gate must know about a service. The defaults suit a command that `run` starts itself.
pub(crate) trait Senders: Send + Sync {
    /// Whether another manager starts it, so that the gate's own cgroup stays empty.
    fn is_started_elsewhere(&self) -> bool {
        false
    }

    /// The cgroups that such a manager has given it.
    fn cgroups(&self) -> Vec<Cgroup> {
        Vec::new()
    }

    /// Whether an engine runs it, so that its network namespaces are those of containers.
    fn has_containers(&self) -> bool {
        false
    }
}

/// What a gate does at one moment.
pub(crate) struct GateStatus {
    /// Why writes have had to wait lately, with a remedy.
    pub(crate) obstacle: Option<String>,
    /// Names a mapped file whose stores the service can confirm too early.
    pub(crate) warning: Option<String>,
    pub(crate) waits: GateWaits,
}

impl Safeguard {
    /// Installs a gate. The error is a cause with its remedy.
    pub(crate) fn gate(senders: Arc<dyn Senders>, hooks: Hooks, directory: &Owned) -> Result<Self, String> {
        let own = new_cgroup()?;
        let coverage = Coverage::open(own.clone(), senders, hooks, directory);
        let coverage = coverage.inspect_err(|_| drop(own.remove()));
        Ok(Self::Gate(Gate {
            coverage: coverage.map_err(|error| lack_of_netfilter(&error))?,
        }))
    }

    /// `None` without a gate. Call it several times a second while the program runs.
    pub(crate) fn status(&self) -> Option<GateStatus> {
        let Self::Gate(Gate { coverage }) = self else {
            return None;
        };
        coverage.look_if_due();
        Some(GateStatus {
            obstacle: coverage.obstacle(),
            warning: coverage.warning(),
            waits: coverage.waits(),
        })
    }

    /// Has the gate hold the packets of the init of a command, and of all that it starts.
    pub(crate) fn enclose(&self, init: u32) {
        if let Self::Gate(gate) = self {
            gate.coverage.enclose(init);
        }
    }

    /// Has the gate commit what the service stores into mapped files of this mount.
    pub(crate) fn watch_mount(&self, mount: &Arc<WriteBack>) -> io::Result<()> {
        if let Self::Gate(gate) = self {
            gate.coverage
                .watch_mount(mount.device().ok_or(io::ErrorKind::NotFound)?, mount);
        }
        Ok(())
    }

    /// The function that the mount calls with the thread of each change, before it answers that.
    pub(crate) fn on_change(&self) -> Box<dyn Fn(u32) -> Replies + Send + Sync> {
        match self {
            Self::Gate(gate) => {
                let coverage = Arc::clone(&gate.coverage);
                Box::new(move |thread| {
                    coverage.note_change();
                    if coverage.covers(thread) {
                        Replies::Held
                    } else {
                        Replies::Unheld
                    }
                })
            }
            Self::WaitingWrites => Box::new(|_| Replies::Unheld),
            Self::TrustedSyncs => Box::new(|_| Replies::Trusted),
        }
    }

    /// A function that keeps the held replies of a killed service from arriving.
    pub(crate) fn discarder(&self) -> impl Fn() + Send + Sync + use<> {
        let coverage = match self {
            Self::Gate(gate) => Some(Arc::clone(&gate.coverage)),
            Self::WaitingWrites | Self::TrustedSyncs => None,
        };
        move || coverage.iter().for_each(|it| it.discard())
    }

    /// Lets the service's last packets leave. The directory must be closed, with all changes
    /// committed.
    pub(crate) fn lift(&self) {
        if let Self::Gate(gate) = self {
            gate.coverage.lift();
        }
    }
}

/// Whether this is the own cgroup of a gate.
pub(crate) fn is_gate_cgroup(cgroup: &Cgroup) -> bool {
    let name = cgroup.path().file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.starts_with(CGROUP_PREFIX))
}

/// Finds out whether this host could install a gate, and returns the hooks for one. The error is a
/// cause with its remedy.
pub(crate) fn prepare() -> Result<Hooks, String> {
    let own = new_cgroup()?;
    let tried = load_hooks().and_then(|hooks| {
        let scope = Scope {
            cgroups: Cgroups::of(std::slice::from_ref(&own)),
            filters: Some(hooks.filters),
            ..Scope::default()
        };
        let tried = network::free_queue().and_then(|queue| Nftables::open()?.try_out(queue.number(), &scope));
        tried.map(|()| hooks).map_err(|error| lack_of_netfilter(&error))
    });
    // An empty cgroup does no harm.
    drop(own.remove());
    tried
}

fn load_hooks() -> Result<Hooks, String> {
    // The second one opens mapped files by their handles.
    let needed = CapabilitySet::NET_ADMIN | CapabilitySet::DAC_READ_SEARCH;
    if !capabilities(None).is_ok_and(|sets| sets.effective.contains(needed)) {
        return Err("the program's packets cannot be held instead: give `run` the capabilities NET_ADMIN and DAC_READ_SEARCH".to_owned());
    }
    Hooks::load().map_err(|error| {
        // The rest is the log of the kernel's verifier.
        let text = error.to_string();
        tracing::debug!(?error, "the gate's hooks cannot be loaded");
        format!(
            "the kernel refuses the eBPF programs that watch the program's sockets instead ({}): use Linux 5.15 or newer with BTF, and start `run` outside any user namespace",
            text.split(['\n', '.']).next().unwrap_or_default()
        )
    })
}

/// Creates a cgroup below the supervisor's, so that the limits of that one still apply. The error
/// is a cause with its remedy.
fn new_cgroup() -> Result<Cgroup, String> {
    if !may_mount() {
        return Err(
            "only root can hold the program's packets instead: start `run` as root, with --user".to_owned(),
        );
    }
    let process = std::process::id();
    // `/proc` and the cgroups may be those of other namespaces, or missing.
    let parent = Cgroup::of_thread(process)
        .filter(|it| processes::shows_own_numbers() && it.own_processes().contains(&process));
    let lack = |cause: &str| {
        format!(
            "no cgroup can be created to hold the program's packets instead ({cause}): give `run` a writable cgroup v2 at /sys/fs/cgroup"
        )
    };
    let parent =
        parent.ok_or_else(|| lack("its own is hidden, as under `ip netns exec` or in some containers"))?;
    let own = parent.below(format!("{CGROUP_PREFIX}{}", uuid::Uuid::new_v4().simple()));
    own.create().map_err(|error| lack(&error.to_string()))?;
    Ok(own)
}

fn lack_of_netfilter(error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => "give `run` the capability NET_ADMIN",
        _ => {
            "use Linux 5.15 or newer with the modules nft_compat, nft_socket, nfnetlink_queue, xt_bpf, xt_cgroup and xt_NFQUEUE"
        }
    };
    format!("the kernel refuses to hold the program's packets instead ({error}): {remedy}")
}
