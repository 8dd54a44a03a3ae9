//! Keeps the gate around a service whose cgroups and network namespaces come and go, and knows
//! which writers it covers.
//!
//! A thread looks at the service while there are changes. An idle service costs nothing.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive::membership::GateWaits;
use outlive_directory::{Recorder, lock, processes};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use super::Senders;
use super::bypass::Bypass;
use super::lack_of_netfilter;
use super::network::{Namespace, Network};
use super::release::{Meter, Shared};
use super::rules::Cgroups;
use super::sweep::{Sweeper, reset_connections, sweep};
use super::unix_clients::{Clients, UnixClients};
use crate::cgroup::Cgroup;
use crate::relay::own_addresses;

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
const REPORTED_FOR: Duration = Duration::from_secs(10);

pub(super) struct Coverage {
    own: Cgroup,
    service: Arc<dyn Senders>,
    shared: Arc<Shared>,
    /// `None` once the gate is closed.
    installed: Mutex<Option<Installed>>,
    /// Why a write of the service last had to wait, with a remedy, and when.
    obstacle: Mutex<Option<(String, Instant)>>,
    wake: SyncSender<()>,
}

struct Installed {
    /// By the ids of their namespaces. They are dropped before the sweeper begins.
    networks: BTreeMap<u64, Network>,
    /// A process of each container to which packets go unheld, if that is known.
    containers: Option<Vec<OwnedFd>>,
    sweeper: Sweeper,
    unix_clients: UnixClients,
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
        recorder: &Arc<Recorder>,
    ) -> io::Result<Arc<Self>> {
        let installed = Installed {
            networks: BTreeMap::new(),
            containers: None,
            sweeper: Sweeper::start(&own)?,
            unix_clients: UnixClients::default(),
            threads: (HashMap::new(), Instant::now()),
        };
        let (wake, wakes) = sync_channel(1);
        let coverage = Arc::new(Self {
            own,
            service,
            shared: Arc::new(Shared {
                recorder: Arc::downgrade(recorder),
                bypass: Bypass::load().ok(),
                meter: Meter::default(),
            }),
            installed: Mutex::new(Some(installed)),
            obstacle: Mutex::default(),
            wake,
        });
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

    /// Call it between making a change and answering it. Returns whether the gate holds every reply
    /// that could confirm it.
    pub(super) fn covers(&self, thread: u32) -> bool {
        self.look_soon();
        if self.shared.bypass.as_ref().is_some_and(|it| it.close().is_err()) {
            return false;
        }
        let mut installed = lock(&self.installed);
        let Some(installed) = installed.as_mut() else {
            return false;
        };
        installed.has_thread(thread) && installed.has_same_containers() && self.covers_sockets(installed)
    }

    pub(super) fn look_soon(&self) {
        // A look is due already if the channel is full.
        let _ = self.wake.try_send(());
    }

    /// Call it at least once a second.
    pub(super) fn waits(&self) -> GateWaits {
        let mut waits = self.shared.meter.read(Instant::now());
        waits.packets += self.shared.bypass.as_ref().map_or(0, Bypass::passed);
        waits
    }

    /// Why writes of the service have had to wait lately, with a remedy.
    pub(super) fn obstacle(&self) -> Option<String> {
        let obstacle = lock(&self.obstacle).clone();
        obstacle
            .filter(|(_, at)| at.elapsed() < REPORTED_FOR)
            .map(|(text, _)| text)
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

    /// Whether the service has no socket through which it could reply past the gate.
    fn covers_sockets(&self, installed: &mut Installed) -> bool {
        let namespaces = Vec::from_iter(installed.networks.values().map(|it| &it.sockets));
        let family = || self.cgroups().iter().flat_map(Cgroup::processes).collect();
        let obstacle = match installed.unix_clients.look(&namespaces, family) {
            _ if self.service.inherits_sockets() => {
                "systemd gives the unit its sockets, whose packets cannot be held: let the service open them itself".to_owned()
            }
            Ok(Clients::Inside) => return true,
            Ok(Clients::Unknown) => return false,
            Ok(Clients::Outside(name)) => format!(
                "a process outside the service is connected to its Unix socket {name}, whose replies cannot be held: connect by TCP"
            ),
            Err(error) => format!("the service's Unix sockets cannot be listed ({error}): load the module unix_diag"),
        };
        self.note_obstacle(obstacle);
        false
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
        let may_uncover = has_shrunk && self.commits();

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
                cover(network, cgroups, may_uncover)?;
                covered.push((id, container));
            }
        }
        // Packets may go to another container unheld only once that one's own packets are held.
        let all = BTreeSet::from_iter(covered.iter().flat_map(|(_, it)| &it.addresses).copied());
        let bypass = self.shared.bypass.as_ref().map(Bypass::program);
        let processes = Vec::from_iter(covered.iter_mut().filter_map(|(_, it)| it.process.take()));
        // After a failure, the tables have some old and some new addresses.
        *containers = None;
        for (id, own) in covered {
            networks[&id]
                .table
                .change(|scope| (scope.addresses, scope.bypass) = (&all - &own.addresses, bypass))?;
        }
        *containers = Some(processes);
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

    /// Commits all changes so far, unless that takes long.
    fn commits(&self) -> bool {
        self.shared.recorder.upgrade().is_some_and(|recorder| {
            let is_committed = matches!(recorder.journal.sync_within(COMMITS_WITHIN), Ok(None));
            recorder.acknowledge();
            is_committed
        })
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
