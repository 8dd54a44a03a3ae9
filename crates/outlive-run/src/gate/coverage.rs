//! Keeps the gate around a service whose cgroups and network namespaces come and go, and knows
//! which writers it covers.
//!
//! A thread looks at the service while there are changes. An idle service costs nothing.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, PipeWriter};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive::membership::GateWaits;
use outlive_directory::{Owned, lock, processes};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use super::Senders;
use super::commits::Commits;
use super::exits::Exits;
use super::hooks::Hooks;
use super::lack_of_netfilter;
use super::network::{Namespace, Network};
use super::release::{Meter, Shared};
use super::rules::Cgroups;
use super::sweep::{Sweeper, reset_connections, sweep};
use crate::address::own_addresses;
use crate::cgroup::Cgroup;
use crate::mount::WriteBack;

/// Least pause between two looks, and the time for which the answer about a thread is kept.
const REST: Duration = Duration::from_millis(100);
/// With many cgroups or processes, the pause is so many times as long as the look.
const REST_FACTOR: u32 = 30;
/// How long a look waits for the commit that lets the last packets of an ended part leave.
const COMMITS_WITHIN: Duration = Duration::from_millis(500);
/// Tries of one look, while the service keeps changing.
const MOST_TRIES: usize = 8;
/// Network namespaces of one service. Each has two threads. Writes in further ones wait.
const MOST_NETWORKS: usize = 128;
/// An obstacle is reported for so long after the last write that it has delayed.
pub(super) const REPORTED_FOR: Duration = Duration::from_secs(10);

pub(super) struct Coverage {
    own: Cgroup,
    service: Arc<dyn Senders>,
    hooks: Arc<Hooks>,
    exits: Arc<Exits>,
    shared: Arc<Shared>,
    /// `None` once the gate is closed.
    installed: Mutex<Option<Installed>>,
    /// Why a write of the service last had to wait, with a remedy, and when.
    obstacle: Mutex<Option<(String, Instant)>>,
    seen_changes: AtomicU64,
    wake: SyncSender<()>,
}

struct Installed {
    /// By the ids of their namespaces. They are dropped before the sweeper begins.
    networks: BTreeMap<u64, Network>,
    /// A process of each container to which packets go unheld, if that is known.
    containers: Option<Vec<OwnedFd>>,
    sweeper: Sweeper,
    /// The hooks run while this process or the sweeper has these.
    _links: Vec<OwnedFd>,
    /// Dropped to end the thread that serves the hooks' requests.
    _serves: PipeWriter,
    /// Whether each thread is in a covered cgroup and namespace, and since when that is known.
    threads: (HashMap<u32, bool>, Instant),
}

/// Network namespaces by their ids.
type Namespaces = BTreeMap<u64, (Namespace, Container)>;

/// Empty for a namespace that is not a container's.
#[derive(Default)]
struct Container {
    addresses: BTreeSet<IpAddr>,
    /// The descriptor of one of its processes.
    process: Option<OwnedFd>,
}

impl Coverage {
    pub(super) fn open(
        own: Cgroup,
        service: Arc<dyn Senders>,
        hooks: Hooks,
        directory: &Owned,
    ) -> io::Result<Arc<Self>> {
        let (hooks, (recorder, _, lease), (end, serves)) = (Arc::new(hooks), directory.parts(), io::pipe()?);
        let (sweeper, links) = (Sweeper::start(&own)?, hooks.attach().map_err(io::Error::other)?);
        links.iter().try_for_each(|link| sweeper.hold(link))?;
        let installed = Installed {
            networks: BTreeMap::new(),
            containers: None,
            sweeper,
            _links: links,
            _serves: serves,
            threads: (HashMap::new(), Instant::now()),
        };
        let (wake, wakes) = sync_channel(1);
        let coverage = Arc::new(Self {
            own,
            service,
            shared: Arc::new(Shared {
                commits: Commits::new(&recorder, &hooks),
                meter: Meter::default(),
            }),
            exits: Arc::new(Exits::new(&hooks)),
            hooks,
            installed: Mutex::new(Some(installed)),
            obstacle: Mutex::default(),
            seen_changes: AtomicU64::default(),
            wake,
        });
        let (exits, shared) = (Arc::clone(&coverage.exits), Arc::clone(&coverage.shared));
        thread::Builder::new()
            .name("run-gate-hooks".to_owned())
            .spawn(move || exits.serve_requests(&shared.commits, &lease, &end))?;
        coverage.look()?;
        let weak = Arc::downgrade(&coverage);
        thread::Builder::new()
            .name("run-gate-look".to_owned())
            .spawn(move || {
                for coverage in wakes.iter().map_while(|()| weak.upgrade()) {
                    let (looked, took) = processes::timed(|| coverage.look());
                    if let Err(error) = looked {
                        coverage.note_obstacle(lack_of_netfilter(&error));
                    }
                    coverage.catch_up();
                    drop(coverage);
                    thread::sleep(REST.max(took * REST_FACTOR));
                }
            })?;
        Ok(coverage)
    }

    pub(super) fn enclose(&self, process: u32) {
        if !self.service.is_started_elsewhere()
            && let Err(error) = self.own.add(process)
        {
            self.note_obstacle(format!(
                "the program cannot be moved to the cgroup {} ({error}): start `run` in a cgroup that may have children",
                self.own.path().display()
            ));
        }
    }

    pub(super) fn watch_mount(&self, device: u64, mount: &Arc<WriteBack>) {
        self.shared.commits.watch_mount(device, mount);
    }

    /// Holds all further packets until the next commit. Call it between making a change and
    /// answering it.
    pub(super) fn note_change(&self) {
        self.hooks.words().changes.count();
        self.look_soon();
    }

    /// Whether the gate holds every reply that could confirm the change that this thread has noted.
    pub(super) fn covers(&self, thread: u32) -> bool {
        let has_thread = |it: &mut Installed| it.has_thread(thread) && it.has_same_containers();
        let has_thread = lock(&self.installed).as_mut().is_some_and(has_thread);
        has_thread && self.has_no_exit()
    }

    /// Call it several times a second. Stores into mapped files cause no look by themselves, and a
    /// process that has just started could pass changes on without writing any.
    pub(super) fn look_if_due(&self) {
        let (commits, changes) = (&self.shared.commits, self.hooks.words().changes.get());
        let has_changed = self.seen_changes.swap(changes, Ordering::Relaxed) != changes;
        if has_changed || commits.are_behind() && !commits.have_dirty_pages() {
            self.look_soon();
        }
    }

    /// Keeps all that the service has sent so far from arriving. It must have been killed.
    pub(super) fn discard(&self) {
        for network in lock(&self.installed).iter().flat_map(|it| it.networks.values()) {
            if let Err(error) = network.discard() {
                tracing::warn!(%error, "the replies of the killed service cannot be dropped");
            }
        }
    }

    fn look_soon(&self) {
        // A look is due already if the channel is full.
        let _ = self.wake.try_send(());
    }

    /// Call it at least once a second.
    pub(super) fn waits(&self) -> GateWaits {
        let mut waits = self.shared.meter.read(Instant::now());
        waits.packets += self.hooks.words().passed.get();
        waits
    }

    /// Why writes of the service have had to wait lately, with a remedy.
    pub(super) fn obstacle(&self) -> Option<String> {
        let obstacle = lock(&self.obstacle).clone();
        obstacle
            .filter(|(_, at)| at.elapsed() < REPORTED_FOR)
            .map(|(text, _)| text)
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.shared.commits.exposure.warning()
    }

    /// Lets all packets pass from now on. All changes must be committed.
    pub(super) fn lift(&self) {
        let Some(Installed {
            networks, sweeper, ..
        }) = lock(&self.installed).take()
        else {
            return;
        };
        // The sweeper removes what fails here.
        networks.into_values().for_each(|network| drop(network.lift()));
        drop(sweeper);
    }

    pub(super) fn close(&self) {
        let installed = lock(&self.installed).take();
        drop(installed);
    }

    fn has_no_exit(&self) -> bool {
        let found = self.exits.rule_out().err();
        let has_none = found.is_none();
        found.flatten().into_iter().for_each(|it| self.note_obstacle(it));
        has_none
    }

    /// Tells the kernel of commits for which no packet has waited, so that it stops no process
    /// needlessly. Dirty pages are left until a packet needs them, unless an exit can confirm them.
    fn catch_up(&self) {
        let commits = &self.shared.commits;
        if !self.has_no_exit() || !commits.have_dirty_pages() {
            commits.settle_within(REST);
        }
    }

    fn note_obstacle(&self, text: String) {
        *lock(&self.obstacle) = Some((text, Instant::now()));
    }

    fn cgroups(&self) -> Vec<Cgroup> {
        let mut cgroups = self.service.cgroups();
        cgroups.push(self.own.clone());
        cgroups
    }

    /// Makes the tables match the service.
    fn look(&self) -> io::Result<()> {
        for _ in 0..MOST_TRIES {
            let cgroups = Cgroups::of(&self.cgroups());
            match self.install(&cgroups, self.namespaces(&cgroups)?) {
                // The kernel refuses a rule for a cgroup that has just ended.
                Err(_) if Cgroups::of(&self.cgroups()) != cgroups => {}
                installed => return installed,
            }
        }
        // The writes of new parts wait, and cause the next look.
        Ok(())
    }

    fn install(&self, cgroups: &Cgroups, namespaces: Namespaces) -> io::Result<()> {
        let is_stale = |(id, network): (&u64, &Network)| {
            !namespaces.contains_key(id) || !network.table.cgroups().without(cgroups).is_empty()
        };
        let has_shrunk = lock(&self.installed)
            .as_ref()
            .is_some_and(|it| it.networks.iter().any(is_stale));
        // The sockets of a part that has ended may still send its replies.
        let may_uncover = has_shrunk && self.shared.commits.settle_within(COMMITS_WITHIN);

        let mut installed = lock(&self.installed);
        let Some(Installed {
            networks,
            containers,
            sweeper,
            threads,
            ..
        }) = installed.as_mut()
        else {
            return Ok(());
        };
        threads.0.clear();
        for (id, network) in networks.extract_if(.., |id, _| may_uncover && !namespaces.contains_key(id)) {
            network.lift()?;
            sweeper.forget(id);
        }
        let mut covered = Vec::new();
        for (id, (namespace, container)) in namespaces {
            if !networks.contains_key(&id) && networks.len() < MOST_NETWORKS {
                let network = Network::open(namespace, &self.shared)?;
                sweeper.add(id, &network);
                networks.insert(id, network);
            }
            if let Some(network) = networks.get(&id) {
                network.table.change(|scope| {
                    (scope.is_containers, scope.filters) =
                        (container.process.is_some(), Some(self.hooks.filters));
                })?;
                cover(network, cgroups, may_uncover)?;
                covered.push((id, container));
            }
        }
        // Packets may go to another container unheld only once that one's own packets are held.
        let all = BTreeSet::from_iter(covered.iter().flat_map(|(_, it)| &it.addresses).copied());
        let covered_ids = covered.iter().map(|(id, _)| *id).collect();
        // After a failure, the tables have some old and some new addresses.
        *containers = None;
        for (id, own) in &covered {
            networks[id]
                .table
                .change(|scope| scope.addresses = &all - &own.addresses)?;
        }
        self.hooks.cover(&cgroups.ids().collect(), &covered_ids)?;
        *containers = Some(covered.into_iter().filter_map(|(_, it)| it.process).collect());
        Ok(())
    }

    /// Returns the network namespaces of these cgroups' processes, and that of the supervisor.
    fn namespaces(&self, cgroups: &Cgroups) -> io::Result<Namespaces> {
        let home = Namespace::of(std::process::id())?;
        let mut namespaces = BTreeMap::from([(home.id()?, (home, Container::default()))]);
        let has_containers = self.service.has_containers();
        for process in cgroups.all().flat_map(Cgroup::own_processes) {
            // A process that has ended has none.
            let Ok(namespace) = Namespace::of(process) else {
                continue;
            };
            if let Entry::Vacant(new) = namespaces.entry(namespace.id()?) {
                let id = Pid::from_raw(process.cast_signed()).filter(|_| has_containers);
                let process = id.and_then(|id| pidfd_open(id, PidfdFlags::empty()).ok());
                let addresses = match process {
                    Some(_) => namespace.enter(|| Ok(own_addresses().filter(is_routed).collect()))?,
                    None => BTreeSet::new(),
                };
                new.insert((namespace, Container { addresses, process }));
            }
        }
        Ok(namespaces)
    }
}

impl Installed {
    /// A new container can have the address of one that has ended, and would pass replies on.
    fn has_same_containers(&self) -> bool {
        self.containers.as_ref().is_some_and(|processes| {
            let mut ends = Vec::from_iter(processes.iter().map(|it| PollFd::new(it, PollFlags::IN)));
            ends.is_empty() || poll(&mut ends, Some(&Timespec::default())) == Ok(0)
        })
    }

    fn has_thread(&mut self, thread: u32) -> bool {
        // Another thread may get its number.
        if self.threads.1.elapsed() >= REST {
            self.threads = (HashMap::new(), Instant::now());
        }
        let look_up = || {
            let network = self.networks.get(&Namespace::of(thread).ok()?.id().ok()?)?;
            Some(network.table.covers(Cgroup::of_thread(thread)?.id()?))
        };
        *self
            .threads
            .0
            .entry(thread)
            .or_insert_with(|| look_up() == Some(true))
    }
}

/// Unless it `may_uncover` them, it resets the connections of cgroups that have ended.
fn cover(network: &Network, cgroups: &Cgroups, may_uncover: bool) -> io::Result<()> {
    let before = network.table.cgroups();
    if before == *cgroups {
        return Ok(());
    }
    let (ended, new) = (before.without(cgroups), cgroups.without(&before));
    if !ended.is_empty() && !may_uncover {
        reset_connections(&network.sockets, &ended)?;
    }
    // The table of a crashed supervisor would block a cgroup that its manager uses again.
    network.namespace.enter(|| sweep(&new))?;
    network.table.change(|scope| scope.cgroups = cgroups.clone())
}

/// Whether the address means the same in each namespace that can reach it.
fn is_routed(address: &IpAddr) -> bool {
    !address.is_loopback() && !matches!(address, IpAddr::V6(it) if it.is_unicast_link_local())
}
