//! Hosts in availability zones on one machine: a [lab](crate::lab) with distance, limited links and
//! cloud disks. `cargo xtask hosts` and `cargo xtask peers --zones` run in it.
//!
//! A program that calls [`run`] becomes three processes:
//!
//! 1. The one that the user started checks the machine, and waits.
//! 2. The *keeper* serves the links and the disks. It outlasts the other two, and cleans up.
//! 3. The third does the work, in namespaces for processes, mounts and shared memory. When it ends,
//!    the kernel removes all that it has started or mounted.
//!
//! The hosts share the machine's processors, memory and clock. No disk loses a write.

mod conditions;
mod control;
mod keeper;
mod launch;
mod machine;
mod site;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::conditions::{Conditions, DiskFlags, LinkFlags, ZoneFlags};
pub use self::control::Counters;
use self::control::Order;
pub use self::launch::{exit_code, run};
pub use self::machine::Machine;
pub use self::site::Site;
pub use crate::disk::throttle::Speed;
pub use crate::disk::volume::DiskCounters;
use crate::lab::Host;

/// The folder of a rig's files. It is in memory, and only the rig's processes see it.
pub const FOLDER: &str = "/run/outlive-rig";
const DESCRIPTION: &str = "rig.json";

/// The rig that this process runs in. Hosts count from 1, and the last one is the client's.
///
/// Methods that change a condition fail only if the keeper or one of the system's tools does.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rig {
    conditions: Conditions,
    hosts: Vec<Host>,
    devices: Vec<PathBuf>,
}

impl Rig {
    /// Finds the rig around this process.
    ///
    /// # Errors
    /// If there is none.
    pub fn open() -> io::Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(path(DESCRIPTION))?)?)
    }

    /// The conditions with which it was created.
    pub fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    /// The host with this number.
    ///
    /// # Errors
    /// If there is none.
    pub fn machine(&self, number: usize) -> io::Result<Machine<'_>> {
        let last = self.hosts.len();
        if !(1..=last).contains(&number) {
            return Err(io::Error::other(format!(
                "there is no host {number}: choose from 1 to {last}"
            )));
        }
        Ok(Machine::new(self, number - 1))
    }

    /// All hosts except the client's.
    pub fn servers(&self) -> impl Iterator<Item = Machine<'_>> {
        (0..self.conditions.servers).map(|index| Machine::new(self, index))
    }

    /// The client's host, which has no disk.
    pub fn client(&self) -> Machine<'_> {
        Machine::new(self, self.conditions.servers)
    }

    /// Changes both directions of the link between two hosts, of all links of one host, or, without
    /// `ends`, of all links.
    pub fn change_links(&self, ends: &[Machine<'_>], flags: LinkFlags) -> io::Result<()> {
        let order = Order::Links {
            ends: ends.iter().map(|end| end.index()).collect(),
            delay: flags.delay.map(Duration::from_micros),
            loss_permille: flags.loss,
        };
        order.send().map(drop)
    }

    /// What the links and the disks have carried so far.
    pub fn counters(&self) -> io::Result<Counters> {
        Order::Count.send()
    }

    /// Applies the rig's conditions to all links and disks.
    pub fn apply_conditions(&self) -> io::Result<()> {
        self.set_limits(self.conditions.loss_permille, self.conditions.disk)
    }

    /// Ends the loss of packets and the limits of disks, so that preparations take less time.
    pub fn lift_limits(&self) -> io::Result<()> {
        self.set_limits(0, self.conditions.disk.and(Some(Speed::UNLIMITED)))
    }

    fn set_limits(&self, loss_permille: u32, disk: Option<Speed>) -> io::Result<()> {
        let order = Order::Links {
            ends: Vec::new(),
            delay: Some(self.conditions.delay),
            loss_permille: Some(loss_permille),
        };
        order.send()?;
        let Some(speed) = disk else { return Ok(()) };
        self.servers().try_for_each(|server| server.set_disk_speed(speed))
    }
}

fn path(name: &str) -> PathBuf {
    Path::new(FOLDER).join(name)
}
