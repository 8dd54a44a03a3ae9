//! The links and disks of a rig, in the process that serves them.

use std::fs;
use std::io;
use std::os::unix::net::UnixListener;
use std::process::Command;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};

use super::control::{self, Counters, Order, SOCKET};
use super::{Conditions, DESCRIPTION, FOLDER, Rig, Speed, path};
use crate::disk::volume::Volume;
use crate::error::ChaosError;
use crate::lab::{Lab, Link};
use crate::tool::succeed;

pub(super) struct Keeper {
    volumes: Vec<Volume>,
    lab: Lab,
    /// `links[from][to]`, apart from cuts. A link thus has its old conditions after a cut.
    links: Vec<Vec<Link>>,
    is_cut: Vec<bool>,
    listener: UnixListener,
}

impl Keeper {
    /// The process must have a mount namespace of its own.
    pub(super) fn start(conditions: &Conditions) -> Result<Self, ChaosError> {
        for (folder, mode) in [("/run", "mode=755"), ("/dev/shm", "mode=1777")] {
            succeed(Command::new("mount").args(["-t", "tmpfs", "-o", mode, "outlive-rig", folder]))?;
        }
        fs::create_dir(FOLDER)?;
        // `ip netns exec` hides the cgroups, so each command of a host mounts them from here.
        fs::create_dir("/run/cgroup")?;
        succeed(Command::new("mount").args(["--rbind", "/sys/fs/cgroup", "/run/cgroup"]))?;
        let hosts = conditions.servers + 1;
        let lab = Lab::new(hosts, 1)?;
        lab.imitate_routed_network()?;
        // Real links and disks do not wait for the hosts' processors. The switch gets the highest
        // priority, and the threads of the disks inherit the next one.
        let raised = schedule(&["--all-tasks", "--fifo"], "2").and_then(|()| schedule(&["--fifo"], "1"));
        let disks = conditions.disk.map_or(0, |_| conditions.servers);
        let create = |index| Volume::create(&path(&format!("image-{}-{index}", std::process::id())));
        let volumes = (0..disks).map(create).collect::<io::Result<Vec<_>>>()?;
        match raised {
            Ok(()) => schedule(&["--other"], "0")?,
            Err(why) => eprintln!("warning: without real-time priority, load delays links and disks: {why}"),
        }
        let rig = Rig {
            conditions: conditions.clone(),
            hosts: lab.hosts().to_vec(),
            devices: volumes.iter().map(Volume::device).collect(),
        };
        fs::write(
            path(DESCRIPTION),
            serde_json::to_vec(&rig).map_err(io::Error::from)?,
        )?;
        Ok(Self {
            volumes,
            lab,
            links: vec![vec![Link::default(); hosts]; hosts],
            is_cut: vec![false; hosts],
            listener: UnixListener::bind(path(SOCKET))?,
        })
    }

    /// Carries out one order, if one arrives within this time.
    pub(super) fn serve(&mut self, within: Duration) -> io::Result<()> {
        let within = within.try_into().map_err(io::Error::other)?;
        if poll(&mut [PollFd::new(&self.listener, PollFlags::IN)], Some(&within))? == 0 {
            return Ok(());
        }
        let (caller, _) = self.listener.accept()?;
        self.apply(control::read(&caller)?);
        let counters = Counters {
            sent: self.lab.sent_bytes(),
            disks: self.volumes.iter().map(Volume::counters).collect(),
        };
        control::write(&caller, &counters)
    }

    /// Lets the file systems write back without delay, since their end waits for that.
    pub(super) fn lift_disk_limits(&self) {
        for volume in &self.volumes {
            volume.set_speed(Speed::UNLIMITED);
        }
    }

    fn apply(&mut self, order: Order) {
        match order {
            Order::Count => return,
            Order::Disk { host, speed } => return self.volumes[host].set_speed(speed),
            Order::Cut { host, is_cut } => self.is_cut[host] = is_cut,
            Order::Links {
                ends,
                delay,
                loss_permille,
            } => {
                for (from, row) in self.links.iter_mut().enumerate() {
                    for (to, link) in row.iter_mut().enumerate() {
                        if ends.iter().all(|end| [from, to].contains(end)) {
                            link.delay = delay.unwrap_or(link.delay);
                            link.loss_permille = loss_permille.unwrap_or(link.loss_permille);
                        }
                    }
                }
            }
        }
        self.lab.set_links(|from, to| Link {
            cut: self.is_cut[from] || self.is_cut[to],
            ..self.links[from][to]
        });
    }
}

/// Sets the scheduling policy of the main thread, or with `--all-tasks` of every thread.
fn schedule(options: &[&str], priority: &str) -> io::Result<()> {
    let id = std::process::id().to_string();
    succeed(Command::new("chrt").args(options).args(["--pid", priority, &id])).map(drop)
}
