//! The units and managers of a run.

use std::path::{Path, PathBuf};
use std::process::Command;

use outlive_harness::DiskSpeed;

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
    let units_count = shape.servers.units();
    let admins: Vec<String> = (0..units_count)
        .map(|host| places.address(host, 7782))
        .collect::<Result<_, _>>()?;
    let managers: Vec<String> = (0..shape.servers.managers())
        .map(|manager| places.address(shape.host_of_manager(manager), 7780))
        .collect::<Result<_, _>>()?;
    let mut units = Vec::new();
    for (number, admin) in admins.iter().enumerate() {
        let name = match shape.servers {
            Servers::Together => "server".to_owned(),
            Servers::Apart => "unit".to_owned(),
            Servers::Mirrored => format!("unit-{}", number + 1),
        };
        let medium = store.join(format!("{name}.media"));
        let media = format!("file:{},size={MEDIUM_BYTES}", medium.display());
        let trust = match shape.servers {
            Servers::Together | Servers::Apart => trust(store, 0),
            Servers::Mirrored => trust_of_unit(store, admin),
        };
        let (trust, data) = (trust.display().to_string(), places.address(number, 7781)?);
        let speed = shape.slow_disk.then(|| {
            let folder = shape.folder.join(&name);
            std::fs::create_dir_all(&folder)?;
            DiskSpeed::new(&folder)
        });
        let speed = speed.transpose()?;
        let speed_file = speed.as_ref().map(|speed| speed.file().display().to_string());
        let mut arguments = vec!["--json", "--media", &media, "--data", &data, "--trust", &trust];
        // Without loop devices, the disk is a tmpfs.
        arguments.push("--volatile-medium");
        if let Some(file) = &speed_file {
            arguments.extend(["--rehearse-disk", file]);
        }
        let program = match shape.servers {
            Servers::Together => {
                let control = places.address(number, 7780)?;
                program(
                    &name,
                    number,
                    &[&["serve", "--control", &control][..], &arguments].concat(),
                )
            }
            Servers::Apart | Servers::Mirrored => program(
                &name,
                number,
                &[&["unit", "--admin", admin][..], &arguments].concat(),
            ),
        };
        units.push(Unit {
            process: Process::new(program, &shape.folder),
            medium,
            speed,
        });
    }
    let mut processes = Vec::new();
    for (number, control) in managers.iter().enumerate() {
        let trust = trust(store, number).display().to_string();
        let mut arguments = vec!["manager", "--json", "--control", control, "--trust", &trust];
        arguments.extend(admins.iter().flat_map(|admin| ["--unit", admin]));
        arguments.extend(etcd.iter().flat_map(|member| ["--etcd", member]));
        arguments.extend(etcd.first().map(|_| "--etcd-insecure"));
        let mut name = "manager".to_owned();
        if managers.len() > 1 {
            arguments.extend(managers.iter().flat_map(|manager| ["--manager", manager]));
            name = format!("manager-{}", number + 1);
        }
        let program = program(&name, shape.host_of_manager(number), &arguments);
        processes.push(Process::new(program, &shape.folder));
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

/// The trust folder that the first manager makes for one of several units.
fn trust_of_unit(store: &Path, admin: &str) -> PathBuf {
    let host = admin.split(':').next().unwrap_or(admin);
    trust(store, 0).join("units").join(host)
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
