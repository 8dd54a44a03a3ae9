//! Faults of whole hosts, where each of three runs a unit, a manager and members of the pair.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::{PAIR, RECOVERS_WITHIN, System};
use crate::clients::Crew;
use crate::error::ChaosError;
use crate::fault::{Kind, Planned};
use crate::process::Process;

/// A host that the pair needs comes back after this time. Above every time-out of the product.
const HOST_IS_BACK: Duration = Duration::from_secs(20);
/// Duration of each flush during a hiccup.
const HICCUP: Duration = Duration::from_millis(400);
/// How often `outlive status` is run, or the clients are checked.
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl System {
    /// Makes one fault of a host, and ends it. Returns the longest time in which no client got a
    /// reply, less what the fault itself must cost.
    pub(crate) fn fail_host(&mut self, fault: &Planned, crew: &Crew) -> Result<Duration, ChaosError> {
        self.await_ok()?;
        let hosts = self.units.len();
        let primary = self
            .members
            .iter()
            .position(|member| member.told().role == "primary");
        let primary = primary.unwrap_or(0) % hosts;
        let host = if fault.degree > 40 {
            primary
        } else {
            fault.which % hosts
        };
        let time = Duration::from_millis(fault.for_ms);
        crew.begin_gap();
        match fault.kind {
            Kind::HostOneWay => {
                let link = Planned {
                    kind: Kind::HalfDeaf,
                    which: host,
                    ..*fault
                };
                self.with_link(link, |system| system.await_service(time, crew))?;
            }
            Kind::Hiccup => {
                let slow = (primary + 1 + fault.which % (hosts - 1)) % hosts;
                if let Some(speed) = &self.units[slow].speed {
                    speed.set(&format!("flush={}ms", HICCUP.as_millis()))?;
                }
                self.tend_for(HICCUP * 3 / 2)?;
                self.set_disk_speed();
                crew.begin_gap();
                self.host_dies(primary, fault, crew)?;
                // A flush that had begun still took its time.
                return Ok(crew.gap().saturating_sub(HICCUP));
            }
            Kind::RollingReboot => {
                for host in (host..host + hosts).map(|host| host % hosts) {
                    self.await_ok()?;
                    for process in self.processes_on(host) {
                        process.stop();
                    }
                    self.await_service(Duration::ZERO, crew)?;
                    self.processes_on(host).try_for_each(Process::start)?;
                    self.await_that("a host that has booted", |system| {
                        system.members[host % system.members.len()].told().ready
                    })?;
                }
            }
            _ => self.host_dies(host, fault, crew)?,
        }
        self.await_ok()?;
        Ok(crew.gap())
    }

    /// Changes a byte of an acknowledged write on one mirror, has the other mirror resynced, and
    /// scrubs the region. Returns what a second scrub still finds.
    pub(crate) fn rot(&mut self, fault: &Planned, crew: &Crew) -> Result<Option<String>, ChaosError> {
        let mark = format!("a byte of this value rots at {} ms", fault.at_ms);
        crew.store(self.client_host(0).as_ref(), "mark", &mark)
            .map_err(|error| ChaosError::Setup(format!("the value to damage cannot be stored: {error}")))?;
        let mut mirrors = Vec::new();
        for (number, unit) in self.units.iter().enumerate() {
            let bytes = std::fs::read(&unit.medium)?;
            let found = outlive_harness::find_mark(&bytes, mark.as_bytes());
            mirrors.extend(found.map(|at| (number, at)));
        }
        if mirrors.len() < 2 {
            return Ok(Some(format!(
                "an acknowledged write is on {} media",
                mirrors.len()
            )));
        }
        let (rotten, at) = mirrors.remove(fault.which % mirrors.len());
        OpenOptions::new()
            .write(true)
            .open(&self.units[rotten].medium)?
            .write_all_at(b"?", at)?;
        let again_at = Instant::now() + Duration::from_millis(fault.for_ms);
        self.units[mirrors[0].0].process.kill(Some(again_at));
        self.await_pair()?;
        let scrub = self.client_program(&["scrub", PAIR]);
        scrub.command().output()?;
        self.await_ok()?;
        let second = scrub.command().output()?;
        let said = String::from_utf8_lossy(&[second.stdout, second.stderr].concat()).into_owned();
        Ok((!second.status.success()).then_some(said))
    }

    /// Without a network of its own, stopped processes are as silent as a dead host.
    fn host_dies(&mut self, host: usize, fault: &Planned, crew: &Crew) -> Result<(), ChaosError> {
        let cut = Planned {
            kind: Kind::Partition,
            other: 1 << host,
            ..*fault
        };
        self.with_link(cut, |system| {
            system.processes_on(host).for_each(Process::pause);
            let served = system.await_service(Duration::from_millis(fault.for_ms), crew);
            system.processes_on(host).for_each(|process| process.kill(None));
            served
        })?;
        Ok(self.processes_on(host).try_for_each(Process::start)?)
    }

    fn with_link<T>(&mut self, link: Planned, during: impl FnOnce(&mut Self) -> T) -> T {
        self.links.push(link);
        self.set_links();
        let result = during(self);
        self.links.pop();
        self.set_links();
        result
    }

    /// Waits for `time`, and then until a client gets a reply, so that the end of a fault does not
    /// hide that the pair needed it.
    fn await_service(&mut self, time: Duration, crew: &Crew) -> Result<(), ChaosError> {
        let deadline = Instant::now() + HOST_IS_BACK;
        self.tend_for(time.max(LOOK_EVERY))?;
        let before = crew.outcomes().ok;
        while crew.asks() && crew.outcomes().ok == before && Instant::now() < deadline {
            self.tend_for(LOOK_EVERY)?;
        }
        Ok(())
    }

    /// Waits until `outlive status` allows an operator to take a host down.
    fn await_ok(&mut self) -> Result<(), ChaosError> {
        let deadline = Instant::now() + RECOVERS_WITHIN;
        let status = self.client_program(&["status", PAIR, "--retry-for", "1s"]);
        loop {
            let output = status.command().output()?;
            if output.stdout.starts_with(b"ok") {
                return Ok(());
            }
            if Instant::now() > deadline {
                let state = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
                let what = "a status that says ok";
                return Err(ChaosError::Stuck { what, state });
            }
            self.tend_for(LOOK_EVERY)?;
        }
    }

    /// In the order in which a service manager stops them.
    fn processes_on(&mut self, host: usize) -> impl Iterator<Item = &mut Process> {
        let members = self.members.iter_mut().skip(host).step_by(self.units.len());
        members.chain([&mut self.managers[host], &mut self.units[host].process])
    }
}
