//! Three hosts with `outlive serve`, and key-value pairs whose members are spread over them.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use outlive::status::{MemberState, StatusView};
use outlive::{Context, RegionSpec, Session};
use outlive_harness::Event;
use outlive_server::health::Health;
use rustix::process::Signal;

use crate::Failure;
use crate::bench::rig::{Rig, size_with_catalog};
use crate::child_process::ChildProcess;
use crate::host::Host;
use crate::status::{await_status, members_in};

pub(super) const HOSTS: usize = 3;
/// Members that start at the same time.
const STARTED_TOGETHER: usize = 10;
const REGION_BYTES: u64 = 4 << 20;
/// Longest delay until Ctrl-C is noticed.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Its processes are killed when it is dropped.
pub(super) struct Site<'a> {
    pub(super) rig: &'a Rig<'a>,
    /// The first member of each pair began as its primary.
    pairs: Vec<[Member; 2]>,
    hosts: [Host; HOSTS],
    session: Session,
    folder: PathBuf,
}

struct Member {
    host: usize,
    address: String,
    process: ChildProcess,
}

impl<'a> Site<'a> {
    pub(super) fn start(rig: &'a Rig<'a>, pairs: usize) -> Result<Self, Failure> {
        let folder = rig.new_folder()?;
        let medium_bytes = size_with_catalog(pairs as u64 * REGION_BYTES);
        let hosts = Host::start_three(&folder, medium_bytes, &[], rig.interrupt)?;
        let mut site = Self {
            rig,
            pairs: Vec::new(),
            session: Session::connect(&Context::load(&hosts[2].context())?)?,
            hosts,
            folder,
        };
        let spec = RegionSpec::checkpoint(REGION_BYTES).copies(2);
        for pair in 0..pairs {
            site.session.create(&name(pair), &spec)?;
        }
        let primaries = site.start_members((0..pairs).map(|pair| (pair, pair % HOSTS)), "primary")?;
        let elsewhere = |pair: usize| (pair, (pair + 1 + pair / HOSTS % 2) % HOSTS);
        let standbys = site.start_members((0..pairs).map(elsewhere), "backup")?;
        site.pairs = primaries.into_iter().zip(standbys).map(Into::into).collect();
        site.await_whole()?;
        Ok(site)
    }

    /// The process ids of the servers.
    pub(super) fn servers(&self) -> Vec<u32> {
        self.hosts.iter().filter_map(Host::process_id).collect()
    }

    /// The process ids of the first primaries, and of their standbys.
    pub(super) fn members(&self) -> [Vec<u32>; 2] {
        [0, 1].map(|at| {
            self.pairs
                .iter()
                .map(|pair| pair[at].process.process_id())
                .collect()
        })
    }

    /// The addresses of each pair.
    pub(super) fn addresses(&self) -> impl Iterator<Item = [String; 2]> {
        self.pairs
            .iter()
            .map(|pair| pair.each_ref().map(|member| member.address.clone()))
    }

    /// The sum of all regions' generations, which each takeover raises.
    pub(super) fn generations(&self) -> Result<f64, Failure> {
        Ok(self
            .session
            .status()?
            .regions
            .iter()
            .map(|it| it.generation as f64)
            .sum())
    }

    /// What all clients have read from the units.
    pub(super) fn bytes_read(&self) -> Result<f64, Failure> {
        Ok(self
            .session
            .status()?
            .units
            .iter()
            .map(|it| it.bytes_read as f64)
            .sum())
    }

    /// The host of the active manager.
    pub(super) fn active_host(&self) -> Result<usize, Failure> {
        let managers = self.session.status()?.managers;
        let host = managers.and_then(|it| self.host_at(&it.active.address));
        host.ok_or_else(|| Failure::new("the active manager is on none of the hosts"))
    }

    pub(super) fn primaries_on(&self, host: usize) -> Result<usize, Failure> {
        let status = self.session.status()?;
        let primaries = members_in(&status, MemberState::Primary);
        Ok(primaries
            .filter(|address| self.host_at(address) == Some(host))
            .count())
    }

    /// Leaves the site alone for this time.
    pub(super) fn rest(&self, time: Duration) -> Result<(), Failure> {
        let began = Instant::now();
        while began.elapsed() < time {
            self.rig.interrupt.check()?;
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }

    /// Stops a host's processes with SIGSTOP. As on a dead host, their connections stay open.
    pub(super) fn silence(&self, host: usize) -> Result<(), Failure> {
        self.hosts[host].signal(Signal::STOP)?;
        let mut members = self.pairs.iter().flatten().filter(|member| member.host == host);
        members.try_for_each(|member| member.process.signal(Signal::STOP))
    }

    /// Kills a host's processes and starts them again. Returns when the site is whole.
    pub(super) fn reboot(&mut self, host: usize) -> Result<(), Failure> {
        self.hosts[host].kill();
        self.members_on(host).for_each(|member| member.process.kill());
        self.hosts[host].start(&[], self.rig.interrupt)?;
        let pairs = (0..self.pairs.len()).filter(|pair| self.pairs[*pair].iter().any(|it| it.host == host));
        let started = self.start_members(pairs.map(|pair| (pair, host)), "backup")?;
        self.members_on(host)
            .zip(started)
            .for_each(|(killed, started)| *killed = started);
        self.await_whole()
    }

    fn members_on(&mut self, host: usize) -> impl Iterator<Item = &mut Member> {
        self.pairs
            .iter_mut()
            .flatten()
            .filter(move |member| member.host == host)
    }

    /// Starts a member for each pair and host. Returns when all of them have the `role`.
    fn start_members(
        &self,
        places: impl Iterator<Item = (usize, usize)>,
        role: &str,
    ) -> Result<Vec<Member>, Failure> {
        let mut members = Vec::new();
        for places in places.collect::<Vec<_>>().chunks(STARTED_TOGETHER) {
            let started = places
                .iter()
                .map(|&(pair, host)| Ok((host, self.spawn(pair, host)?)));
            for (host, process) in started.collect::<Result<Vec<_>, Failure>>()? {
                let address = self.await_role(&process, role)?;
                members.push(Member {
                    host,
                    address,
                    process,
                });
            }
        }
        Ok(members)
    }

    fn spawn(&self, pair: usize, host: usize) -> Result<ChildProcess, Failure> {
        let (pair, ip) = (name(pair), self.hosts[host].ip);
        let mut arguments = outlive_harness::member(&pair, &REGION_BYTES.to_string(), &format!("{ip}:0"));
        arguments.extend(["--context".into(), self.hosts[2].context().into()]);
        let heartbeat = self.rig.idle.heartbeat.as_ref();
        arguments.extend(heartbeat.map(|time| format!("--heartbeat={time}").into()));
        let log = self.folder.join(format!("{pair}-{ip}.log"));
        ChildProcess::start(&format!("{pair} on {ip}"), &arguments, &log)
    }

    /// Returns the member's address.
    fn await_role(&self, process: &ChildProcess, wanted: &str) -> Result<String, Failure> {
        let (mut address, mut has_role) = (String::new(), false);
        while address.is_empty() || !has_role {
            match process.event(&format!("become {wanted}"), self.rig.interrupt)?.1 {
                Event::Listening { address: listening } => address = listening,
                Event::Role { role, .. } => has_role |= role == wanted,
                Event::Ready | Event::StandingBy => {}
            }
        }
        Ok(address)
    }

    fn host_at(&self, address: &str) -> Option<usize> {
        self.hosts
            .iter()
            .position(|host| address.starts_with(&format!("{}:", host.ip)))
    }

    /// Waits until any host may be lost.
    fn await_whole(&mut self) -> Result<(), Failure> {
        let check = || {
            self.rig.interrupt.check()?;
            self.hosts.iter_mut().try_for_each(Host::check)
        };
        let is_whole = |status: &StatusView| {
            Health::of(status).is_ok() && members_in(status, MemberState::Backup).count() == self.pairs.len()
        };
        await_status(&self.session, check, is_whole).map(drop)
    }
}

fn name(pair: usize) -> String {
    format!("pair-{pair}")
}
