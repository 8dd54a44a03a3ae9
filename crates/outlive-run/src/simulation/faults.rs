//! The faults of hosts, networks, disks, engines and programs, and the commands of operators.

use std::time::Duration;

use outlive::membership::Restart;

use super::service::Run;
use super::supervisor::Supervisor;
use super::volume::Files;
use super::world::{Disk, TICK, Violation, World};
use crate::machine::doubt::Newcomer;
use crate::machine::{PeerState, Stop, Topic};

const SECOND: Duration = Duration::from_secs(1);

/// Most have the number of a host. `true` begins a lasting fault, and `false` ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// `run` is killed, and systemd starts it again.
    Crash(usize),
    PowerCut(usize),
    Boot(usize),
    Partition(usize, bool),
    Suspension(usize, bool),
    FullDisk(usize, bool),
    HangingDisk(usize, bool),
    SlowEngine(usize, bool),
    BrokenProgram(usize, bool),
    BrokenHook(usize, bool),
    DatabaseAway(bool),
    FailingSidecar(bool),
    Pause(bool),
    Switchover,
    Restart {
        is_signal: bool,
    },
    /// `systemctl restart` of `run`.
    RestartHost(usize),
    StopEverywhere,
    StartEverywhere,
    /// The owner gets the next version of this image, or of its command.
    Upgrade(usize),
    /// A host that is not the owner gets the newest version of this image.
    Update(usize, usize),
    /// `docker compose run --rm` writes a file.
    OneOffJob,
    /// The running project gets a further volume, whose files the owner has.
    AddVolume,
    /// A host that waits for that volume is started with `--accept-changes`.
    Overrule(usize),
}

impl World {
    pub(super) fn draw_faults(&mut self) -> Result<(), Violation> {
        let end = self.site.now + SECOND * self.site.random.u32(40..120);
        while self.site.now < end {
            self.draw_fault();
            let pause = self.site.within(SECOND * 10);
            self.comes_within(pause, |_| false)?;
        }
        Ok(())
    }

    fn draw_fault(&mut self) {
        let (count, owner) = (self.hosts.len(), self.site.region.holder());
        let random = &mut self.site.random;
        let host = owner
            .filter(|_| random.bool())
            .unwrap_or_else(|| random.usize(..count));
        let lasting = |world: &mut Self, fault: &dyn Fn(bool) -> Fault| {
            world.apply(fault(true));
            world.plan(SECOND * 45, fault(false));
        };
        match random.u8(..20) {
            0 => self.apply(Fault::Crash(host)),
            1 => self.cut_power(host, Duration::ZERO),
            2 | 3 => {
                let fault = if random.bool() {
                    Fault::Crash(host)
                } else {
                    Fault::PowerCut(host)
                };
                self.hosts[host].0.fuse = Some((random.u32(..40), fault));
                self.plan(SECOND * 45, Fault::Boot(host));
                self.draw_fault();
            }
            4 => lasting(self, &|it| Fault::Partition(host, it)),
            5 => lasting(self, &|it| Fault::Suspension(host, it)),
            6 => lasting(self, &|it| Fault::FullDisk(host, it)),
            7 => lasting(self, &|it| Fault::HangingDisk(host, it)),
            8 => lasting(self, &|it| Fault::SlowEngine(host, it)),
            9 => lasting(self, &|it| Fault::BrokenProgram(host, it)),
            10 => lasting(self, &|it| Fault::BrokenHook(host, it)),
            11 => lasting(self, &Fault::DatabaseAway),
            12 => lasting(self, &Fault::FailingSidecar),
            13 => lasting(self, &Fault::Pause),
            14 => self.apply(Fault::Switchover),
            15 => {
                let is_signal = random.bool();
                let commands = [
                    Fault::Restart { is_signal },
                    Fault::RestartHost(host),
                    Fault::OneOffJob,
                ];
                let command = commands[random.usize(..commands.len())];
                self.apply(command);
            }
            16 => {
                self.apply(Fault::StopEverywhere);
                self.plan(SECOND * 10, Fault::StartEverywhere);
            }
            17 => self.deploy(host),
            _ => {
                self.apply(Fault::AddVolume);
                self.cut_power(host, self.site.plan.copy_takes * 2);
                (0..count).for_each(|id| self.plan(SECOND * 120, Fault::Overrule(id)));
            }
        }
    }

    /// The images are replaced in turn, the other hosts get them at any time, and a host fails.
    fn deploy(&mut self, failing: usize) {
        self.apply(Fault::Upgrade(0));
        self.plan(SECOND * 2, Fault::Upgrade(1));
        for id in 0..self.hosts.len() {
            self.plan(SECOND, Fault::Update(id, 0));
            self.plan(SECOND * 30, Fault::Update(id, 1));
        }
        self.cut_power(failing, SECOND * 3);
    }

    fn cut_power(&mut self, host: usize, within: Duration) {
        let at = self.site.now + self.site.within(within);
        let back_at = at + self.site.within(SECOND * 30);
        self.due
            .extend([(at, Fault::PowerCut(host)), (back_at, Fault::Boot(host))]);
    }

    fn plan(&mut self, within: Duration, fault: Fault) {
        let at = self.site.now + self.site.within(within);
        self.due.push((at, fault));
    }

    /// Ends all faults, except that the program can run only on some hosts, and without its
    /// sidecar.
    pub(super) fn end_faults(&mut self) {
        self.site.trace(format_args!("the faults end"));
        // The order to start comes after all hosts have obeyed that to stop.
        self.due.retain(|(_, it)| *it == Fault::StartEverywhere);
        let sound = self.site.random.usize(..self.hosts.len());
        for id in 0..self.hosts.len() {
            let stays_broken = id != sound && self.site.random.bool();
            let host = &mut self.hosts[id].0;
            (
                host.is_cut_off,
                host.is_suspended,
                host.is_engine_slow,
                host.is_hook_broken,
            ) = Default::default();
            (host.disk, host.fuse, host.is_broken) = (Disk::Fine, None, stays_broken);
            self.apply(Fault::Boot(id));
        }
        self.update_all();
        (self.site.is_paused, self.site.is_database_away) = (false, false);
    }

    /// An operator repairs what is still broken, and restarts the hosts that ask for that.
    pub(super) fn follow_advice(&mut self) {
        self.site.trace(format_args!("an operator follows the status"));
        self.site.is_sidecar_failing = false;
        for id in 0..self.hosts.len() {
            let (host, supervisor) = &mut self.hosts[id];
            host.is_broken = false;
            let asks = |it: &Supervisor| {
                [Topic::FailedHere, Topic::TakeoverHook]
                    .iter()
                    .any(|topic| it.warnings.contains(topic))
            };
            if supervisor.as_ref().is_some_and(asks) {
                self.apply(Fault::RestartHost(id));
            }
        }
    }

    /// Gives each host the newest versions, and restarts an owner that runs older ones.
    fn update_all(&mut self) {
        let newest = [0, 1].map(|image| self.newest(image));
        self.hosts.iter_mut().for_each(|(host, _)| host.versions = newest);
        if let Some(owner) = self.site.region.holder()
            && self.run_of_owner().is_some_and(|run| run.versions != newest)
        {
            self.apply(Fault::RestartHost(owner));
        }
    }

    fn newest(&self, image: usize) -> u32 {
        self.hosts
            .iter()
            .map(|(it, _)| it.versions[image])
            .max()
            .unwrap_or_default()
    }

    fn run_of_owner(&mut self) -> Option<&mut Run> {
        self.hosts[self.site.region.holder()?].1.as_mut()?.run.as_mut()
    }

    pub(super) fn apply(&mut self, fault: Fault) {
        self.site.trace(format_args!("{fault:?}"));
        let now = self.site.now;
        let disk = |begins, disk| if begins { disk } else { Disk::Fine };
        match fault {
            Fault::Crash(id) => self.end_supervisor(id, true),
            Fault::PowerCut(id) => {
                // Its connections do not even break.
                let was_cut_off = std::mem::replace(&mut self.hosts[id].0.is_cut_off, true);
                self.end_supervisor(id, false);
                (self.hosts[id].0.is_off, self.hosts[id].0.is_cut_off) = (true, was_cut_off);
            }
            Fault::Boot(id) if self.hosts[id].0.is_off => {
                (self.hosts[id].0.is_off, self.hosts[id].0.starts_at) = (false, Some(now));
            }
            Fault::Boot(_) => {}
            Fault::Partition(id, begins) => self.hosts[id].0.is_cut_off = begins,
            Fault::Suspension(id, begins) => self.hosts[id].0.is_suspended = begins,
            Fault::FullDisk(id, begins) => self.hosts[id].0.disk = disk(begins, Disk::Full),
            Fault::HangingDisk(id, begins) => {
                self.hosts[id].0.disk = disk(begins, Disk::Hanging { since: now })
            }
            Fault::SlowEngine(id, begins) => self.hosts[id].0.is_engine_slow = begins,
            Fault::BrokenProgram(id, begins) => self.hosts[id].0.is_broken = begins,
            Fault::BrokenHook(id, begins) => self.hosts[id].0.is_hook_broken = begins,
            Fault::DatabaseAway(begins) => self.site.is_database_away = begins,
            Fault::FailingSidecar(begins) => self.site.is_sidecar_failing = begins,
            Fault::Pause(begins) => self.site.is_paused = begins,
            Fault::RestartHost(id) => self.stop(id, Stop::Here, Some(now)),
            Fault::StopEverywhere => {
                (0..self.hosts.len()).for_each(|id| self.stop(id, Stop::Everywhere, None))
            }
            Fault::StartEverywhere => {
                let is_ending = |it: &Supervisor| it.orders.stop.is_some();
                match self
                    .hosts
                    .iter()
                    .any(|(_, it)| it.as_ref().is_some_and(is_ending))
                {
                    true => self.due.push((now + SECOND, fault)),
                    false => self
                        .hosts
                        .iter_mut()
                        .for_each(|(host, _)| host.starts_at = Some(now + SECOND)),
                }
            }
            Fault::Update(id, image) if self.site.region.holder() != Some(id) => {
                self.hosts[id].0.versions[image] = self.newest(image);
            }
            Fault::Update(..) => {}
            Fault::Overrule(id) if self.hosts[id].0.folders.awaits(&self.site.region.volume) => {
                self.hosts[id].0.accepts_changes = true;
                self.site.region.is_overruled = true;
                self.apply(Fault::RestartHost(id));
            }
            Fault::Overrule(_) => {}
            Fault::Switchover
            | Fault::Restart { .. }
            | Fault::Upgrade(_)
            | Fault::OneOffJob
            | Fault::AddVolume => {
                self.command_owner(fault);
            }
        }
    }

    fn stop(&mut self, id: usize, stop: Stop, starts_at: Option<Duration>) {
        if let (host, Some(supervisor)) = &mut self.hosts[id] {
            supervisor.orders.stop.get_or_insert(stop);
            host.starts_at = starts_at;
        }
    }

    fn command_owner(&mut self, fault: Fault) {
        let newest = [0, 1].map(|image| self.newest(image));
        let (Some(id), site) = (self.site.region.holder(), &mut self.site) else {
            return;
        };
        let (host, Some(owner)) = &mut self.hosts[id] else {
            return;
        };
        let (is_project, can_commit) = (site.plan.is_project, owner.can_commit(site, host));
        let run = owner.run.as_mut().filter(|it| it.answers(site.now) && can_commit);
        let restart = |signal| {
            Some(Restart {
                id: site.now.div_duration_f64(TICK).to_bits(),
                signal,
            })
        };
        match (fault, run) {
            (Fault::Switchover, _) => {
                owner.hands_over = site.members.iter().any(|it| it.state == PeerState::Ready)
            }
            (Fault::Restart { is_signal }, _) => owner.restart = restart(is_signal.then(|| "HUP".to_owned())),
            (Fault::Upgrade(0), Some(_)) if !is_project => {
                host.versions[0] = newest[0] + 1;
                owner.restart = restart(None);
            }
            (Fault::Upgrade(image), Some(run)) if is_project => {
                host.versions[image] = newest[image] + 1;
                run.versions[image] = host.versions[image];
                site.region.needed_versions[image] = host.versions[image];
                run.note_writer(site, Newcomer::Part);
            }
            (Fault::OneOffJob, Some(run)) if is_project => run.note_writer(site, Newcomer::Visitor),
            (Fault::AddVolume, Some(run)) if is_project && self.files.is_empty() => {
                run.inspect_soon();
                for (host, _) in &mut self.hosts {
                    let files = if host.id == id {
                        Files::Photos
                    } else {
                        Files::Stale(host.id)
                    };
                    if host.id == id || site.random.bool() {
                        host.folders.fill(files);
                        self.files.insert(files);
                    }
                }
            }
            _ => {}
        }
    }
}
