//! The processes under test, each on its host.

mod copies;
mod faults;
mod hosts;
mod medium;
mod servers;

use std::ffi::OsString;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use crate::disk::Disk;
use crate::error::ChaosError;
use crate::fault::{Planned, Targets};
use crate::lab::{Host, Lab};
use crate::process::{Process, Program, Told};
pub(crate) use servers::Servers;
use servers::Unit;

/// The pair's name, which is also its region's name.
const PAIR: &str = "cache";
/// The region of the checkpoint workload.
pub(crate) const LEDGER: &str = "ledger";
const PAIR_SIZE: &str = "64MiB";
const LEDGER_SIZE: &str = "16MiB";
const MEDIUM_BYTES: u64 = 128 << 20;
/// Space beside the medium for certificates and audit logs.
const BESIDE_BYTES: u64 = 16 << 20;
/// Hosts on which clients run.
pub(crate) const CLIENT_HOSTS: usize = 2;
/// The system must recover within this time after all faults have ended. Otherwise it is stuck.
const RECOVERS_WITHIN: Duration = Duration::from_secs(60);
/// The state that must be reached within [`RECOVERS_WITHIN`].
const PAIR_IS_THERE: &str = "units, a manager, a primary and its backups";
/// How often processes are checked.
const TEND_EVERY: Duration = Duration::from_millis(10);

/// Which processes and resources a system has.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    pub(crate) program: PathBuf,
    pub(crate) folder: PathBuf,
    pub(crate) members: usize,
    pub(crate) servers: Servers,
    /// The program, if the managers use etcd.
    pub(crate) etcd: Option<PathBuf>,
    pub(crate) network: bool,
    pub(crate) disk: bool,
    /// Whether the disk can be slow.
    pub(crate) slow_disk: bool,
    pub(crate) seed: u64,
}

impl Shape {
    /// Hosts of units, managers and members. With three units, each host has one of each kind.
    /// Otherwise each process has a host of its own.
    fn product_hosts(&self) -> usize {
        match self.servers {
            Servers::Mirrored => self.servers.units(),
            servers => servers.units() + servers.managers() + self.members,
        }
    }

    fn host_of_manager(&self, number: usize) -> usize {
        (self.servers.units() + number) % self.product_hosts()
    }

    fn host_of_member(&self, number: usize) -> usize {
        self.host_of_manager(self.servers.managers() + number)
    }

    fn etcd_members(&self) -> usize {
        if self.etcd.is_some() { 3 } else { 0 }
    }
}

/// All processes and resources of a run. Dropping it ends and removes them.
pub(crate) struct System {
    // Fields drop in this order: processes before the disk and the network that they use.
    units: Vec<Unit>,
    /// Empty if the unit's process has its manager, too.
    managers: Vec<Process>,
    etcd: Vec<Process>,
    members: Vec<Process>,
    disk: Option<Disk>,
    lab: Option<Lab>,
    shape: Shape,
    context: PathBuf,
    addresses: Vec<String>,
    /// Current faults of the network.
    links: Vec<Planned>,
    /// Current faults, with the members that they hit.
    hit: Vec<(Planned, usize)>,
    busy: Arc<AtomicBool>,
}

/// The hosts on which the processes listen.
struct Places {
    lab: Option<Lab>,
    hosts: Vec<Option<Host>>,
}

impl Places {
    fn new(shape: &Shape) -> Result<Self, ChaosError> {
        let hosts = shape.product_hosts() + shape.etcd_members() + CLIENT_HOSTS;
        if !shape.network {
            return Ok(Self {
                lab: None,
                hosts: vec![None; hosts],
            });
        }
        let lab = Lab::new(hosts, shape.seed)?;
        let hosts = lab.hosts().iter().cloned().map(Some).collect();
        Ok(Self {
            lab: Some(lab),
            hosts,
        })
    }

    /// An address on this host. Without a network of its own: a free one on loopback, where each
    /// host has another IP address.
    fn address(&self, host: usize, port: u16) -> Result<String, ChaosError> {
        match &self.hosts[host] {
            Some(host) => Ok(format!("{}:{port}", host.address())),
            None => {
                let listener = TcpListener::bind(format!("127.0.0.{}:0", host + 1))?;
                Ok(listener.local_addr()?.to_string())
            }
        }
    }
}

impl System {
    /// Creates hosts, disk and processes, and waits until the pair serves.
    pub(crate) fn start(shape: Shape) -> Result<Self, ChaosError> {
        let places = Places::new(&shape)?;
        let store = Disk::place(&shape.folder);
        let disk = match shape.disk {
            true => {
                let bytes = shape.servers.units() as u64 * (MEDIUM_BYTES + BESIDE_BYTES);
                Some(Disk::mount(&shape.folder, bytes).map_err(ChaosError::Disk)?)
            }
            false => {
                std::fs::create_dir_all(&store)?;
                None
            }
        };
        let context = shape.folder.join("context.json");
        let program = |name: &str, host: usize, arguments: &[&str]| Program {
            name: name.to_owned(),
            host: places.hosts[host].clone(),
            path: shape.program.clone(),
            arguments: arguments.iter().map(OsString::from).collect(),
            environment: vec![("OUTLIVE_CONTEXT".to_owned(), context.display().to_string())],
        };
        let (etcd, endpoints) = servers::etcd(&shape, &places)?;
        let (units, managers) = servers::of(&shape, &places, &store, &endpoints, &program)?;
        let mut members = Vec::new();
        let mut addresses = Vec::new();
        for number in 0..shape.members {
            let host = shape.host_of_member(number);
            // Members may share a host.
            let listen = places.address(host, 6379 + u16::try_from(number).expect("few members"))?;
            let name = format!("member-{}", number + 1);
            let mut member = program(&name, host, &["--json"]);
            member
                .arguments
                .extend(outlive_harness::member(PAIR, PAIR_SIZE, &listen));
            member.arguments.push("--insecure".into());
            members.push(Process::new(member, &shape.folder));
            addresses.push(listen);
        }
        let mut system = Self {
            units,
            managers,
            etcd,
            members,
            disk,
            lab: places.lab,
            shape,
            context,
            addresses,
            links: Vec::new(),
            hit: Vec::new(),
            busy: Arc::default(),
        };
        system.start_all()?;
        Ok(system)
    }

    /// Starts everything that is not running, servers first, and waits until the pair serves.
    pub(crate) fn start_all(&mut self) -> Result<(), ChaosError> {
        self.start_servers()?;
        for member in &mut self.members {
            member.start()?;
        }
        self.await_pair()
    }

    /// Waits until all processes are ready: one member as primary, all others as its backups. With
    /// copies, also until they have everything.
    pub(crate) fn await_pair(&mut self) -> Result<(), ChaosError> {
        self.await_that(PAIR_IS_THERE, |system| system.served_in().is_some())?;
        self.await_copies(PAIR)
    }

    /// Waits until the same primary has served for this time with all its backups.
    pub(crate) fn await_settled(&mut self, time: Duration) -> Result<(), ChaosError> {
        let deadline = Instant::now() + RECOVERS_WITHIN;
        let mut since = (Instant::now(), self.served_in());
        while since.1.is_none() || since.0.elapsed() < time {
            self.tend()?;
            let served_in = self.served_in();
            if served_in != since.1 {
                since = (Instant::now(), served_in);
            }
            if Instant::now() > deadline {
                let (what, state) = (PAIR_IS_THERE, self.state());
                return Err(ChaosError::Stuck { what, state });
            }
            std::thread::sleep(TEND_EVERY);
        }
        Ok(())
    }

    /// The generation in which the pair serves; `None` unless all processes are ready.
    fn served_in(&self) -> Option<u64> {
        let is_ready = |process: &Process| process.told().ready;
        let active = self.managers.iter().filter(|manager| is_ready(manager)).count();
        let standbys = self
            .managers
            .iter()
            .filter(|manager| manager.told().is_standby)
            .count();
        let is_managed = self.managers.is_empty() || (active, standbys) == (1, self.managers.len() - 1);
        if !is_managed || !self.units.iter().all(|unit| is_ready(&unit.process)) {
            return None;
        }
        let members: Vec<Told> = self.members.iter().map(Process::told).collect();
        let (primaries, others): (Vec<&Told>, Vec<&Told>) =
            members.iter().partition(|member| member.role == "primary");
        match primaries[..] {
            [primary] if others.iter().all(|member| member.role == "backup") => Some(primary.generation),
            _ => None,
        }
    }

    fn await_that(&mut self, what: &'static str, there: impl Fn(&Self) -> bool) -> Result<(), ChaosError> {
        let deadline = Instant::now() + RECOVERS_WITHIN;
        while !there(self) {
            self.tend()?;
            if Instant::now() > deadline {
                let state = self.state();
                return Err(ChaosError::Stuck { what, state });
            }
            std::thread::sleep(TEND_EVERY);
        }
        Ok(())
    }

    /// The last reported state of each process.
    fn state(&self) -> String {
        let said = self.processes().map(|process| {
            let told = process.told();
            let what = match (process.is_running(), told.ready, told.role.is_empty()) {
                (false, ..) => "not running".to_owned(),
                _ if told.is_standby => "standby".to_owned(),
                (true, false, _) => "starting".to_owned(),
                (true, true, true) => "ready".to_owned(),
                (true, true, false) => told.role,
            };
            format!("{} {what}", process.name())
        });
        said.collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn targets(&self) -> Targets {
        Targets {
            members: self.members.len(),
            hosts: self.lab.as_ref().map_or(0, |lab| lab.hosts().len()),
            units: self.units.len(),
            separate_manager: !self.managers.is_empty(),
            disk: self.disk.is_some(),
            etcd: !self.etcd.is_empty(),
        }
    }

    /// The addresses on which the members listen.
    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The host of this client.
    pub(crate) fn client_host(&self, client: usize) -> Option<Host> {
        let hosts = self.lab.as_ref()?.hosts();
        hosts.get(hosts.len() - 1 - client % CLIENT_HOSTS).cloned()
    }

    /// An `outlive` command on a client's host.
    pub(crate) fn client_program(&self, arguments: &[&str]) -> Program {
        Program {
            name: "client".to_owned(),
            host: self.client_host(0),
            path: self.shape.program.clone(),
            arguments: arguments.iter().map(OsString::from).collect(),
            environment: vec![("OUTLIVE_CONTEXT".to_owned(), self.context.display().to_string())],
        }
    }

    /// Creates the region of the checkpoint workload.
    pub(crate) fn create_ledger(&self) -> Result<(), ChaosError> {
        self.create_region(LEDGER, LEDGER_SIZE)
    }

    fn create_region(&self, name: &str, size: &str) -> Result<(), ChaosError> {
        let copies = if self.units.len() > 1 { "2" } else { "1" };
        let create = [
            "region", "create", name, "--size", size, "--slots", "2", "--copies", copies,
        ];
        let output = self.client_program(&create).command().output()?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(ChaosError::Setup(format!("outlive {}: {said}", create.join(" "))))
    }

    /// Restarts processes that have ended.
    pub(crate) fn tend(&mut self) -> Result<(), ChaosError> {
        for process in self.processes_mut() {
            process.tend()?;
        }
        Ok(())
    }

    /// Kills all processes with SIGKILL and restarts them from what the medium holds.
    pub(crate) fn restart_everything(&mut self) -> Result<(), ChaosError> {
        for process in self.processes_mut() {
            process.kill(None);
        }
        self.start_all()
    }

    /// Stops all processes with SIGTERM and checks the media offline. Returns what is wrong.
    pub(crate) fn stop_and_check(&mut self) -> Result<Vec<String>, ChaosError> {
        let mut wrong = Vec::new();
        for process in self.members.iter_mut().rev().chain(&mut self.managers) {
            let status = process.stop();
            if !status.is_some_and(|status| status.success()) {
                wrong.push(format!("{} did not end cleanly: {status:?}", process.name()));
            }
        }
        for unit in &mut self.units {
            let status = unit.process.stop();
            if !status.is_some_and(|status| status.success()) {
                wrong.push(format!("{} did not end cleanly: {status:?}", unit.process.name()));
            }
            let output = Command::new(&self.shape.program)
                .args(["fsck", "--json"])
                .arg(&unit.medium)
                .stdin(Stdio::null())
                .output()?;
            if !output.status.success() {
                let found = [output.stdout, output.stderr].concat();
                wrong.push(format!("fsck: {}", String::from_utf8_lossy(&found).trim()));
            }
        }
        Ok(wrong)
    }

    pub(crate) fn takeovers(&self) -> u64 {
        self.members.iter().map(|member| member.told().takeovers).sum()
    }

    /// How processes ended without a request, each with its name.
    pub(crate) fn ended_by_themselves(&self) -> Vec<String> {
        self.processes()
            .flat_map(|process| {
                let name = process.name();
                process
                    .ended_by_itself
                    .iter()
                    .map(move |how| format!("{name}: {how}"))
            })
            .collect()
    }

    /// Panics in the processes' logs.
    pub(crate) fn panics(&self) -> Vec<String> {
        self.processes()
            .flat_map(|process| {
                let name = process.name().to_owned();
                process
                    .panics()
                    .into_iter()
                    .map(move |line| format!("{name}: {line}"))
            })
            .collect()
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        let units = self.units.iter().map(|unit| &unit.process);
        units.chain(&self.managers).chain(&self.etcd).chain(&self.members)
    }

    fn processes_mut(&mut self) -> impl Iterator<Item = &mut Process> {
        let units = self.units.iter_mut().map(|unit| &mut unit.process);
        units
            .chain(&mut self.managers)
            .chain(&mut self.etcd)
            .chain(&mut self.members)
    }
}

/// Creates a run's folder, and unmounts disks that earlier runs left behind.
pub(crate) fn prepare(disk: bool) -> Result<tempfile::TempDir, ChaosError> {
    if disk {
        crate::disk::unmount_stale();
    }
    let prefix = format!("{}{}-", crate::disk::FOLDER_PREFIX, std::process::id());
    Ok(tempfile::TempDir::with_prefix(prefix)?)
}
