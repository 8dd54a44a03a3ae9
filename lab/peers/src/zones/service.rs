//! Outlive's side in zones: a site, and a service with a member on the host of each mirror.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::{Duration, Instant};

use outlive::connecting::SessionOptions;
use outlive::status::{CopyState, Protection, RegionView};
use outlive::{Context, Session};
use outlive_chaos::rig::Site;

use super::client::{Request, TABLE};
use super::{PATIENCE, SERVERS, Zones, gate, nats};
use crate::error::{PeerError, Result};
use crate::postgres::Database;
use crate::server::Server;
use crate::stage::output;
use crate::unit::{LEASED_READS, PAIR, TRUST_SYNCS, under_run};

/// Short, so that the pauses between retries add little to a measured time.
const RETRY_FOR: Duration = Duration::from_millis(300);
/// The units would take minutes to zero a region of this size.
const LARGE_REGION_MIB: usize = 2048;
/// The length of the values that fill a pair.
const FILLER_BYTES: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// `outlive kv`.
    Pair,
    /// `outlive kv --leased-reads`.
    LeasedPair,
    /// PostgreSQL under `outlive run`.
    Program,
    /// `outlive run` with a program that does nothing. The driver writes its files.
    Directory,
    Heap,
    /// SQLite with `NORMAL` behind the output gate.
    GatedSqlite,
    /// A program that appends through a mapping, behind the output gate.
    GatedMapping,
    /// SQLite with `FULL` under `--trust-syncs`.
    SyncingSqlite,
    /// NATS JetStream with its default settings behind the output gate.
    GatedNats,
}

/// Hosts are given by their index.
pub(super) struct Service<'a> {
    zones: Zones<'a>,
    kind: Kind,
    /// The name of its region.
    name: &'static str,
    /// The address and the command of a member on each host.
    places: Vec<(SocketAddr, Command)>,
    /// For a program, the database of each host.
    pub(super) databases: Vec<Database>,
    members: BTreeMap<usize, Server>,
    mirrors: Vec<usize>,
    session: Session,
    pub(super) site: Rc<RefCell<Site<'a>>>,
}

impl<'a> Service<'a> {
    /// Starts it on empty hosts, in a region of `region_mib` with about `used_mb` of data.
    pub(super) fn start(zones: &Zones<'a>, kind: Kind, region_mib: usize, used_mb: usize) -> Result<Self> {
        zones.clear()?;
        let site = Site::start(zones.rig, zones.stage.outlive, zones.stage.folder)?;
        Self::start_on(zones, Rc::new(site.into()), PAIR, kind, region_mib, used_mb)
    }

    /// Starts a second, empty service on the same site, so that the two can be measured in turns.
    pub(super) fn beside(&self, kind: Kind, region_mib: usize) -> Result<Self> {
        Self::start_on(&self.zones, Rc::clone(&self.site), "second", kind, region_mib, 0)
    }

    fn start_on(
        zones: &Zones<'a>,
        site: Rc<RefCell<Site<'a>>>,
        name: &'static str,
        kind: Kind,
        region_mib: usize,
        used_mb: usize,
    ) -> Result<Self> {
        let began = Instant::now();
        let context = Context::load(&zones.rig.client().context())?;
        let mut service = Self {
            zones: *zones,
            kind,
            name,
            places: Vec::new(),
            databases: Vec::new(),
            members: BTreeMap::new(),
            mirrors: vec![0],
            session: Session::connect_with(&context, SessionOptions { retry_for: RETRY_FOR })?,
            site,
        };
        for host in 0..SERVERS {
            service.add_place(host, region_mib, used_mb)?;
        }
        service.start_members()?;
        service.await_first_member()?;
        service.find_mirrors()?;
        let is_large = region_mib >= LARGE_REGION_MIB;
        if is_large || !service.mirrors.contains(&0) {
            service.members.remove(&0).into_iter().for_each(Server::stop);
        }
        if is_large {
            service.finish_zeroing()?;
        }
        service.fill(used_mb)?;
        service.await_health()?;
        zones.begin()?;
        eprintln!("Outlive is set up after {:.0?}", began.elapsed());
        Ok(service)
    }

    pub(super) fn address(&self, host: usize) -> SocketAddr {
        self.places[host].0
    }

    pub(super) fn write(&self) -> Request {
        match self.kind {
            Kind::Pair
            | Kind::LeasedPair
            | Kind::Heap
            | Kind::GatedSqlite
            | Kind::GatedMapping
            | Kind::SyncingSqlite => Request::Set,
            Kind::GatedNats => Request::Publish,
            Kind::Program => Request::Insert,
            Kind::Directory => unreachable!("a directory has no clients"),
        }
    }

    pub(super) fn member(&self, host: usize) -> &Server {
        &self.members[&host]
    }

    pub(super) fn directory(&self, host: usize) -> PathBuf {
        self.zones
            .host(host)
            .folder()
            .join(format!("{}-directory", self.name))
    }

    /// It rises by one with each new owner.
    pub(super) fn generation(&self) -> Result<u64> {
        let region = self.zones.wait_for("an answer of the manager", || {
            Ok(self.session.describe(self.name).ok())
        })?;
        Ok(region.generation)
    }

    pub(super) fn switch_over(&self) -> Result<()> {
        Ok(self.session.switchover(self.name, PATIENCE).map(drop)?)
    }

    /// Fails unless all members report this protection. `outlive run` lets each write wait where it
    /// cannot install its gate, and that must not be measured as the gate.
    pub(super) fn require(&self, protection: Protection) -> Result<()> {
        let status = self
            .zones
            .wait_for("an answer of the manager", || Ok(self.session.status().ok()))?;
        let members = status
            .pairs
            .iter()
            .filter(|pair| pair.name == self.name)
            .flat_map(|pair| &pair.members);
        let reported = Vec::from_iter(members.map(|member| member.protection));
        if reported.is_empty() || reported.iter().any(|it| *it != Some(protection)) {
            return Err(PeerError::Answer {
                peer: "the manager",
                answer: format!("with the protections {reported:?} instead of {protection:?}"),
            });
        }
        Ok(())
    }

    /// Ends their members with SIGTERM, the standby first. A killed member would leave the rules of
    /// its gate to the next system.
    pub(super) fn stop(services: &mut [Self]) -> Result<()> {
        // The site is not healthy once one of them is stopped.
        let hosts: Result<Vec<_>> = services.iter_mut().map(Self::await_health).collect();
        for (service, hosts) in services.iter_mut().zip(hosts?) {
            let members = hosts.iter().rev().filter_map(|host| service.members.remove(host));
            members.for_each(Server::stop);
        }
        Ok(())
    }

    /// Sends SIGKILL to a member.
    pub(super) fn kill(&self, host: usize) {
        self.members[&host].kill();
    }

    /// Starts each member that does not run, as a service manager would.
    pub(super) fn start_members(&mut self) -> Result<()> {
        self.members.retain(|_, member| member.is_running());
        for &host in &self.mirrors {
            if !self.members.contains_key(&host) {
                let stage = self.zones.on(host);
                let member = stage.start("member", stage.folder, &self.places[host].1, "")?;
                self.members.insert(host, member);
            }
        }
        Ok(())
    }

    /// Waits for its end, so that it cannot be mistaken for a running member.
    pub(super) fn remove_member(&mut self, host: usize) {
        self.members.remove(&host);
    }

    /// The region, if the manager says that it has an owner, and that all members are in sync.
    pub(super) fn in_sync(&self) -> Option<RegionView> {
        let region = self.session.describe(self.name).ok()?;
        let members = region.members.iter();
        let good = members.filter(|member| member.reachable && member.state == Some(CopyState::InSync));
        (region.owner_alive && good.count() == SERVERS).then_some(region)
    }

    /// Waits until any host may be lost. Returns the hosts of the owner and of the standby.
    pub(super) fn await_health(&mut self) -> Result<[usize; 2]> {
        let zones = self.zones;
        zones.wait_for("the return of all members", || {
            self.start_members()?;
            Ok(self.in_sync().filter(|region| region.readers > 0))
        })?;
        self.site.borrow().await_ok()?;
        zones.wait_for("an owner on a mirror's host", || {
            let owner = self.in_sync().map(|region| region.owner).unwrap_or_default();
            let mut orders = [[0, 1], [1, 0]]
                .map(|order| order.map(|at| self.mirrors[at]))
                .into_iter();
            Ok(orders.find(|[first, _]| owner.contains(&self.address(*first).to_string())))
        })
    }

    fn add_place(&mut self, host: usize, region_mib: usize, used_mb: usize) -> Result<()> {
        let (stage, size) = (self.zones.on(host), format!("{region_mib}MiB"));
        let (mut address, mut command) = (stage.address()?, Command::new(stage.outlive));
        let directory = self.directory(host);
        let keep = |address: SocketAddr, flags: &[&str], data: &Path, program: &Command| {
            let own = [
                "--name",
                self.name,
                "--size",
                &size,
                "--advertise",
                &address.to_string(),
            ];
            under_run(stage.outlive, &[&own, flags].concat(), data, program)
        };
        match self.kind {
            Kind::Pair | Kind::LeasedPair => {
                command
                    .args(outlive_harness::member(self.name, &size, &address.to_string()))
                    .args((self.kind == Kind::LeasedPair).then_some(LEASED_READS))
                    .arg("--insecure");
            }
            Kind::Heap => command = super::heap::command(address, region_mib, used_mb)?,
            Kind::Directory => {
                let mut idle = Command::new("sleep");
                command = keep(address, &[TRUST_SYNCS], &directory, idle.arg("infinity"));
            }
            Kind::GatedSqlite | Kind::GatedMapping | Kind::SyncingSqlite => {
                let (store, port, mode, flags): (_, _, _, &[_]) = match self.kind {
                    Kind::GatedSqlite => (gate::SQLITE, gate::PORT, "NORMAL", &[]),
                    Kind::GatedMapping => (gate::MAPPED, gate::PORT, "NONE", &[]),
                    _ => (gate::SQLITE, gate::PORT + 1, "FULL", &[TRUST_SYNCS]),
                };
                address.set_port(port);
                command = keep(
                    address,
                    flags,
                    &directory,
                    &gate::server(&stage, store, port, mode),
                );
            }
            Kind::GatedNats => {
                address.set_port(nats::PORT);
                command = keep(address, &[], &directory, &nats::command(&stage));
            }
            Kind::Program => {
                let make = if host == 0 {
                    Database::create
                } else {
                    Database::vacant
                };
                let database = make(&stage, "database", super::database::CONNECTIONS)?;
                let flags = [TRUST_SYNCS, "--stop-signal", "INT"];
                address = database.address;
                command = keep(address, &flags, &database.data, &database.command(&stage));
                command.current_dir(&database.data);
                self.databases.push(database);
            }
        }
        self.places.push((address, command));
        Ok(())
    }

    fn await_first_member(&mut self) -> Result<()> {
        let ready = match self.kind {
            Kind::Pair | Kind::LeasedPair => "primary",
            Kind::Program => "ready to accept connections",
            Kind::Directory
            | Kind::GatedSqlite
            | Kind::GatedMapping
            | Kind::SyncingSqlite
            | Kind::GatedNats => "runs the program",
            Kind::Heap => super::heap::SERVES,
        };
        self.members
            .values_mut()
            .try_for_each(|member| member.await_said(ready))
    }

    /// The manager chooses the mirrors, so the first member's host may have become the witness.
    fn find_mirrors(&mut self) -> Result<()> {
        let region = self
            .zones
            .wait_for("the creation of mirrors", || Ok(self.in_sync()))?;
        let has_mirror = |host: &usize| {
            let address = self.address(*host).ip().to_string();
            region
                .members
                .iter()
                .any(|member| !member.witness && member.host == address)
        };
        self.mirrors = (0..SERVERS).filter(has_mirror).collect();
        if self.mirrors.len() != 2 {
            let answer = format!("with other than two mirrors: {:?}", region.members);
            return Err(PeerError::Answer {
                peer: "the manager",
                answer,
            });
        }
        Ok(())
    }

    /// The region has no owner meanwhile, so no mirror misses a write.
    fn finish_zeroing(&mut self) -> Result<()> {
        for machine in self.mirrors.iter().map(|host| self.zones.host(*host)) {
            self.site.borrow_mut().stop(machine)?;
            // Cached pages would count as data.
            machine.evict(&Site::medium(machine))?;
            super::zeroing::finish(&Site::medium(machine))?;
            self.site.borrow_mut().serve(machine, &[])?;
        }
        Ok(())
    }

    fn fill(&mut self, used_mb: usize) -> Result<()> {
        let ([owner, _], stage) = (self.await_health()?, self.zones.stage);
        let address = self.address(owner);
        if self.kind == Kind::Program {
            self.databases[owner].await_success(&stage, TABLE)?;
            super::database::fill(&stage, &self.databases[owner], used_mb)?;
        } else if self.kind == Kind::Pair && used_mb > 0 {
            let (ip, port, keys) = (address.ip(), address.port(), used_mb * 1_000_000 / FILLER_BYTES);
            let load =
                format!("-q -h {ip} -p {port} -t set -n {keys} -d {FILLER_BYTES} -r 1000000000 -c 4 -P 16");
            output(stage.peer("redis-benchmark").args(load.split(' ')))?;
        }
        Ok(())
    }
}
