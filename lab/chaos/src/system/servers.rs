//! The units and managers of a run.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use outlive_harness::{DiskSpeed, Host};

use super::{MEDIUM_BYTES, PAIR, PAIR_SIZE, Places, Shape, System};
use crate::error::ChaosError;
use crate::etcd::Addresses;
use crate::process::{Process, Program};

/// Which servers a system has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Servers {
    /// Unit and manager in one process.
    Together,
    /// A unit and a manager.
    Apart,
    /// Three hosts, each with a unit and a manager. Two managers are standbys. Regions have two
    /// copies.
    Mirrored,
}

/// A unit with its medium.
pub(crate) struct Unit {
    pub(crate) process: Process,
    pub(crate) medium: PathBuf,
    /// `None`: its disk is never slow.
    pub(crate) speed: Option<DiskSpeed>,
}

impl Servers {
    pub(crate) fn units(self) -> usize {
        match self {
            Self::Together | Self::Apart => 1,
            Self::Mirrored => 3,
        }
    }

    pub(crate) fn managers(self) -> usize {
        match self {
            Self::Together => 0,
            Self::Apart => 1,
            Self::Mirrored => 3,
        }
    }
}

/// The units and managers, which are not running yet. `program` makes an `outlive` command for a
/// host.
pub(crate) fn of(
    shape: &Shape,
    places: &Places,
    store: &Path,
    etcd: &[String],
    program: &impl Fn(&str, usize, &[&str]) -> Program,
) -> Result<(Vec<Unit>, Vec<Process>), ChaosError> {
    let address = |host, port| {
        let address = places.address(host, port)?.parse();
        address.map_err(|error| ChaosError::Setup(format!("a host has no address of IPv4: {error}")))
    };
    let process = |name: &str, host, arguments: Vec<OsString>| {
        let mut program = program(name, host, &["--json"]);
        program.arguments.extend(arguments);
        Process::new(program, &shape.folder)
    };
    let (mut units, mut hosts) = (Vec::new(), Vec::new());
    for number in 0..shape.servers.units() {
        let name = match shape.servers {
            Servers::Together => "server".to_owned(),
            Servers::Apart => "unit".to_owned(),
            Servers::Mirrored => format!("unit-{}", number + 1),
        };
        let medium = store.join(format!("{name}.media"));
        let mut host = Host::new(address(number, 7780)?, medium.clone(), MEDIUM_BYTES);
        (host.data, host.admin) = (address(number, 7781)?, address(number, 7782)?);
        let mut arguments = match shape.servers {
            Servers::Together => host.alone(&trust(store, 0)),
            Servers::Apart => host.unit(&trust(store, 0)),
            Servers::Mirrored => host.unit(&host.trust_within(&trust(store, 0))),
        };
        // Without loop devices, the disk is a tmpfs.
        arguments.push("--volatile-medium".into());
        let speed = shape.slow_disk.then(|| {
            let folder = shape.folder.join(&name);
            std::fs::create_dir_all(&folder)?;
            DiskSpeed::new(&folder)
        });
        let speed = speed.transpose()?;
        arguments.extend(
            speed
                .iter()
                .flat_map(|it| ["--rehearse-disk".into(), it.file().into()]),
        );
        let process = process(&name, number, arguments);
        units.push(Unit {
            process,
            medium,
            speed,
        });
        hosts.push(host);
    }
    let managers = (0..shape.servers.managers()).map(|number| address(shape.host_of_manager(number), 7780));
    let (managers, mut processes) = (managers.collect::<Result<Vec<_>, _>>()?, Vec::new());
    for (number, &control) in managers.iter().enumerate() {
        let host = Host {
            control,
            ..hosts[0].clone()
        };
        let mut arguments = host.manager(&hosts, &trust(store, number));
        arguments.extend(etcd.iter().map(|member| format!("--etcd={member}").into()));
        arguments.extend(etcd.first().map(|_| "--etcd-insecure".into()));
        let mut name = "manager".to_owned();
        if managers.len() > 1 {
            arguments.extend(
                managers
                    .iter()
                    .map(|manager| format!("--manager={manager}").into()),
            );
            name = format!("manager-{}", number + 1);
        }
        processes.push(process(&name, shape.host_of_manager(number), arguments));
    }
    Ok((units, processes))
}

/// The members of etcd, which are not running yet, and their addresses for clients.
pub(crate) fn etcd(shape: &Shape, places: &Places) -> Result<(Vec<Process>, Vec<String>), ChaosError> {
    let first_host = shape.product_hosts();
    let mut all = Vec::new();
    for host in (first_host..).take(shape.etcd_members()) {
        let (clients, peers) = (places.address(host, 2379)?, places.address(host, 2380)?);
        all.push(Addresses { clients, peers });
    }
    let member = |number: usize| {
        let name = format!("etcd-{}", number + 1);
        let arguments = crate::etcd::arguments(&all, number, &shape.folder.join(&name));
        let program = Program {
            name,
            host: places.hosts[first_host + number].clone(),
            path: shape.etcd.clone().unwrap_or_default(),
            arguments: arguments.into_iter().map(Into::into).collect(),
            environment: Vec::new(),
        };
        Process::new(program, &shape.folder)
    };
    let members = (0..all.len()).map(member).collect();
    Ok((members, all.into_iter().map(|member| member.clients).collect()))
}

/// The trust folder of a manager.
fn trust(store: &Path, manager: usize) -> PathBuf {
    match manager {
        0 => store.join("trust"),
        others => store.join(format!("trust-{}", others + 1)),
    }
}

impl System {
    /// Starts the units and managers that are not running, and waits until they serve.
    pub(super) fn start_servers(&mut self) -> Result<(), ChaosError> {
        let store = crate::disk::Disk::place(&self.shape.folder);
        self.etcd.iter_mut().try_for_each(Process::start)?;
        // It gives the others what they need to be trusted.
        let is_first = self.shape.servers == Servers::Mirrored && !trust(&store, 1).exists();
        if is_first {
            self.managers[0].start()?;
            self.await_that("the first manager", |system| system.managers[0].told().is_standby)?;
            for manager in 1..self.managers.len() {
                copy_folder(&trust(&store, 0), &trust(&store, manager))?;
            }
        }
        for unit in &mut self.units {
            unit.process.start()?;
        }
        self.await_that("the units", |system| {
            system.units.iter().all(|unit| unit.process.told().ready)
        })?;
        for manager in &mut self.managers {
            manager.start()?;
        }
        self.await_that("a manager", |system| {
            system.managers.is_empty() || system.managers.iter().any(|manager| manager.told().ready)
        })?;
        match is_first {
            // A member would make it with one copy.
            true => self.create_region(PAIR, PAIR_SIZE),
            false => Ok(()),
        }
    }
}

fn copy_folder(from: &Path, to: &Path) -> Result<(), ChaosError> {
    let status = Command::new("cp").arg("-r").args([from, to]).status()?;
    if status.success() {
        return Ok(());
    }
    Err(ChaosError::Setup(format!("cp {} failed", from.display())))
}
