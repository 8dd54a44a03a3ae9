//! The faults that the processes, their hosts and their disk are given.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::System;
use crate::disk::Disk;
use crate::fault::{Kind, Planned};
use crate::lab::Link;
use crate::process::Process;

impl System {
    /// Which of several processes of a kind a fault hits: usually the active one, if it is known,
    /// since that reveals the most.
    fn victim(&self, planned: &Planned) -> usize {
        let (active, count) = match planned.kind {
            Kind::KillManager | Kind::StopManager | Kind::PauseManager => {
                let active = self.managers.iter().position(|manager| manager.told().ready);
                (active, self.managers.len())
            }
            Kind::KillUnit | Kind::StopUnit | Kind::PauseUnit | Kind::SlowDisk => (None, self.units.len()),
            Kind::KillEtcd | Kind::PauseEtcd => (None, self.etcd.len()),
            _ => {
                let primary = |member: &Process| member.told().role == "primary";
                (self.members.iter().position(primary), self.members.len())
            }
        };
        let named = planned.which % count;
        if planned.degree > 40 {
            active.unwrap_or(named)
        } else {
            named
        }
    }

    /// Begins a fault. Returns a description of its target.
    pub(crate) fn begin(&mut self, planned: &Planned) -> String {
        let again_at = Instant::now() + Duration::from_millis(planned.for_ms);
        let victim = self.victim(planned);
        self.hit.push((*planned, victim));
        match planned.kind {
            Kind::KillMember => self.members[victim].kill(Some(again_at)),
            Kind::StopMember => self.members[victim].ask_to_end(again_at),
            Kind::PauseMember => self.members[victim].pause(),
            Kind::KillUnit => self.units[victim].process.kill(Some(again_at)),
            Kind::StopUnit => self.units[victim].process.ask_to_end(again_at),
            Kind::PauseUnit => self.units[victim].process.pause(),
            Kind::KillManager => self.managers[victim].kill(Some(again_at)),
            Kind::StopManager => self.managers[victim].ask_to_end(again_at),
            Kind::PauseManager => self.managers[victim].pause(),
            Kind::KillEtcd if planned.kills_all() => {
                self.etcd
                    .iter_mut()
                    .for_each(|member| member.kill(Some(again_at)));
            }
            Kind::KillEtcd => self.etcd[victim].kill(Some(again_at)),
            Kind::PauseEtcd => self.etcd[victim].pause(),
            // The checkpoint workload kills its own commands.
            Kind::KillWriter => {}
            Kind::DiskFull => {
                if let Some(Err(error)) = self.disk.as_ref().map(Disk::fill) {
                    eprintln!("the disk could not be filled: {error}");
                }
            }
            Kind::SlowDisk => self.set_disk_speed(),
            // `Alone` makes these faults with `lose_medium`, `copy_medium` and `return_copy`.
            Kind::LostMedium | Kind::OlderMedium => {}
            Kind::Busy => self.keep_busy(Duration::from_millis(planned.for_ms)),
            _ => {
                self.links.push(*planned);
                self.set_links();
            }
        }
        self.target(planned, victim)
    }

    /// The target of a fault, as text for people.
    fn target(&self, planned: &Planned, victim: usize) -> String {
        let host = |number: usize| {
            let hosts: Vec<String> = match self.units.len() {
                1 => self
                    .processes()
                    .map(|process| process.name().to_owned())
                    .collect(),
                units => {
                    let etcd = self.etcd.iter().map(|member| member.name().to_owned());
                    (1..=units)
                        .map(|host| format!("host {host}"))
                        .chain(etcd)
                        .collect()
                }
            };
            match hosts.get(number) {
                Some(name) => name.clone(),
                None => format!("clients {}", number - hosts.len()),
            }
        };
        match planned.kind {
            Kind::KillMember | Kind::StopMember | Kind::PauseMember => self.members[victim].name().to_owned(),
            Kind::KillUnit | Kind::StopUnit | Kind::PauseUnit => self.units[victim].process.name().to_owned(),
            Kind::KillManager | Kind::StopManager | Kind::PauseManager => {
                self.managers[victim].name().to_owned()
            }
            Kind::KillEtcd if planned.kills_all() => "all members".to_owned(),
            Kind::KillEtcd | Kind::PauseEtcd => self.etcd[victim].name().to_owned(),
            Kind::Delay | Kind::Loss | Kind::Twice => {
                format!("{}, degree {}", host(planned.which), planned.degree)
            }
            Kind::HalfDeaf if planned.degree.is_multiple_of(2) => {
                format!("nothing from {}", host(planned.which))
            }
            Kind::HalfDeaf => format!("nothing to {}", host(planned.which)),
            Kind::Break => format!("{} and {}", host(planned.which), host(planned.other)),
            Kind::OneWay => format!("nothing from {} to {}", host(planned.which), host(planned.other)),
            Kind::Partition => {
                let hosts = 0..self.targets().hosts;
                let part: Vec<String> = hosts
                    .filter(|at| (planned.other >> at) & 1 == 1)
                    .map(host)
                    .collect();
                format!("{} apart from the rest", part.join(", "))
            }
            Kind::SlowDisk => format!("{} {}", self.units[victim].process.name(), planned.disk_speed()),
            _ => String::new(),
        }
    }

    /// Ends a fault. A killed process is restarted by [`tend`](Self::tend).
    pub(crate) fn end(&mut self, planned: &Planned) {
        let place = self.hit.iter().position(|(fault, _)| fault == planned);
        let victim = place.map_or(0, |place| self.hit.swap_remove(place).1);
        match planned.kind {
            Kind::PauseMember => self.members[victim].resume(),
            Kind::PauseUnit => self.units[victim].process.resume(),
            Kind::PauseManager => self.managers[victim].resume(),
            Kind::PauseEtcd => self.etcd[victim].resume(),
            Kind::DiskFull => {
                if let Some(disk) = &self.disk {
                    disk.free();
                }
            }
            Kind::SlowDisk => self.set_disk_speed(),
            _ => {
                self.links.retain(|there| there != planned);
                self.set_links();
            }
        }
    }

    /// Ends every fault.
    pub(crate) fn heal(&mut self) {
        self.links.clear();
        self.hit.clear();
        self.set_links();
        self.set_disk_speed();
        self.busy.store(false, Ordering::Release);
        if let Some(disk) = &self.disk {
            disk.free();
        }
        for process in self.processes_mut() {
            process.bring_back();
        }
    }

    pub(super) fn set_links(&self) {
        if let Some(lab) = &self.lab {
            lab.set_links(|from, to| {
                let of_each = self.links.iter().map(|fault| link(fault, from, to));
                of_each.fold(Link::default(), Link::and)
            });
        }
    }

    /// Makes each unit's disk as slow as the slowest current fault demands.
    pub(super) fn set_disk_speed(&self) {
        for (number, unit) in self.units.iter().enumerate() {
            let Some(speed) = &unit.speed else { continue };
            let slow = self
                .hit
                .iter()
                .filter(|(fault, unit)| fault.kind == Kind::SlowDisk && *unit == number);
            let worst = slow.map(|(fault, _)| fault).max_by_key(|fault| fault.degree);
            let set = worst.map_or_else(|| speed.reset(), |fault| speed.set(&fault.disk_speed()));
            if let Err(error) = set {
                eprintln!("the disk's speed could not be changed: {error}");
            }
        }
    }

    /// Starts twice as many busy threads as there are processors.
    fn keep_busy(&self, time: Duration) {
        self.busy.store(true, Ordering::Release);
        let until = Instant::now() + time;
        let threads = 2 * std::thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..threads {
            let busy = self.busy.clone();
            std::thread::spawn(move || {
                while busy.load(Ordering::Acquire) && Instant::now() < until {
                    std::hint::spin_loop();
                }
            });
        }
    }
}

/// The effect of one fault on frames from one host to another.
fn link(fault: &Planned, from: usize, to: usize) -> Link {
    let touches = from == fault.which || to == fault.which;
    let clean = Link::default();
    match fault.kind {
        Kind::Delay if touches => {
            let late = Duration::from_micros(300 * u64::from(fault.degree));
            Link {
                delay: late,
                jitter: late,
                ..clean
            }
        }
        Kind::Loss if touches => Link {
            loss_permille: 2 * fault.degree,
            ..clean
        },
        Kind::Twice if touches => Link {
            twice_permille: 5 * fault.degree,
            ..clean
        },
        kind => Link {
            cut: match kind {
                Kind::Partition => (fault.other >> from) & 1 != (fault.other >> to) & 1,
                Kind::Break => [(from, to), (to, from)].contains(&(fault.which, fault.other)),
                Kind::OneWay => (from, to) == (fault.which, fault.other),
                Kind::HalfDeaf if fault.degree.is_multiple_of(2) => from == fault.which,
                Kind::HalfDeaf => to == fault.which,
                _ => false,
            },
            ..clean
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(kind: Kind, which: usize, other: usize, degree: u32) -> Planned {
        Planned {
            at_ms: 0,
            for_ms: 1,
            kind,
            which,
            other,
            degree,
        }
    }

    #[test]
    fn faults_of_the_network_hit_the_hosts_that_they_name() {
        let cut = |fault: &Planned| -> Vec<(usize, usize)> {
            let pairs = (0..4).flat_map(|from| (0..4).map(move |to| (from, to)));
            pairs.filter(|(from, to)| link(fault, *from, *to).cut).collect()
        };
        assert_eq!(cut(&fault(Kind::OneWay, 1, 3, 5)), [(1, 3)]);
        assert_eq!(cut(&fault(Kind::Break, 1, 3, 5)), [(1, 3), (3, 1)]);
        assert_eq!(
            cut(&fault(Kind::HalfDeaf, 2, 0, 2)),
            [(2, 0), (2, 1), (2, 2), (2, 3)]
        );
        let parts = cut(&fault(Kind::Partition, 0, 0b0011, 5));
        assert!(parts.contains(&(0, 2)) && parts.contains(&(3, 1)));
        assert!(!parts.contains(&(0, 1)) && !parts.contains(&(2, 3)));
        assert_eq!(link(&fault(Kind::Loss, 1, 0, 50), 1, 2).loss_permille, 100);
        assert_eq!(link(&fault(Kind::Loss, 1, 0, 50), 0, 2), Link::default());
    }
}
