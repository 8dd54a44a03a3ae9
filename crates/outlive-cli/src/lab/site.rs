//! Three units and their manager as child processes: a region can be mirrored here, and continues
//! when any one unit is gone.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use outlive::{Context, Session, UnitSpec};
use outlive_media::MediaSpec;
use rustix::process::Signal;
use serde::Deserialize;

use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::lab::child_process::ChildProcess;

/// Names of the hosts that the units stand for. The last unit only votes.
const HOSTS: [&str; 3] = ["a", "b", "c"];
/// Medium of the unit that only votes.
const WITNESS_MEDIA: &str = "memory:size=16MiB";

/// Three units and their manager. Killed when dropped.
pub(crate) struct Site {
    units: Vec<SiteUnit>,
    /// Units that were added later.
    successors: Vec<SiteUnit>,
    /// Ends with the site.
    _manager: ChildProcess,
    folder: PathBuf,
    /// The administrator's context file.
    pub(crate) context: PathBuf,
}

/// A unit in a process of its own, which can be started again at the same addresses.
pub(crate) struct SiteUnit {
    host: String,
    name: String,
    process: ChildProcess,
    admin: SocketAddr,
    data: SocketAddr,
    media: OsString,
    folder: PathBuf,
}

/// What `outlive unit` prints when it is ready.
#[derive(Deserialize)]
struct Ready {
    admin: SocketAddr,
    data: SocketAddr,
}

impl Site {
    /// Starts all of them, with files in `folder`. `media` is called for each unit that holds
    /// copies, with the name of its host.
    pub(crate) fn start(
        media: impl Fn(&str) -> OsString,
        folder: &Path,
        interrupt: &Interrupt,
    ) -> Result<Self, Failure> {
        Self::start_with(media, [], folder, interrupt)
    }

    /// Like [`start`](Self::start), with more arguments for the manager.
    pub(crate) fn start_with(
        media: impl Fn(&str) -> OsString,
        more: impl IntoIterator<Item = OsString>,
        folder: &Path,
        interrupt: &Interrupt,
    ) -> Result<Self, Failure> {
        let [first, second, witness] = HOSTS;
        let units = vec![
            SiteUnit::start(first, media(first), folder, interrupt)?,
            SiteUnit::start(second, media(second), folder, interrupt)?,
            SiteUnit::start(witness, WITNESS_MEDIA.into(), folder, interrupt)?,
        ];
        let context = folder.join("context.json");
        let mut arguments = outlive_harness::manager(units[0].admin, &trust(folder));
        arguments.extend(["--context".into(), context.clone().into()]);
        arguments.extend(more);
        let manager = ChildProcess::start("the manager", &arguments, &folder.join("manager.log"))?;
        manager.event::<outlive_harness::Event>("serve", interrupt)?;
        let site = Self {
            units,
            successors: Vec::new(),
            _manager: manager,
            folder: folder.to_owned(),
            context,
        };
        let session = site.session()?;
        for (unit, host) in site.units.iter().zip(HOSTS).skip(1) {
            let mut spec = UnitSpec::new(unit.admin.to_string()).host(host);
            spec.witness = host == witness;
            session.add_unit(&spec)?;
        }
        Ok(site)
    }

    /// A session of the administrator.
    pub(crate) fn session(&self) -> Result<Session, Failure> {
        Ok(Session::connect(&Context::load(&self.context)?)?)
    }

    /// The units that hold mirrors.
    pub(crate) fn mirrors(&mut self) -> &mut [SiteUnit] {
        let mirrors = self.units.len() - 1;
        &mut self.units[..mirrors]
    }

    /// Starts another unit, which can hold mirrors. Returns its name.
    pub(crate) fn add_unit(
        &mut self,
        host: &str,
        media: OsString,
        interrupt: &Interrupt,
    ) -> Result<String, Failure> {
        let unit = SiteUnit::start(host, media, &self.folder, interrupt)?;
        self.session()?
            .add_unit(&UnitSpec::new(unit.admin.to_string()).host(host))?;
        let name = unit.name.clone();
        self.successors.push(unit);
        Ok(name)
    }
}

impl SiteUnit {
    fn start(host: &str, media: OsString, folder: &Path, interrupt: &Interrupt) -> Result<Self, Failure> {
        let name = format!("unit {host}");
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let (process, ready) = start(&name, &media, any, any, folder, interrupt)?;
        Ok(Self {
            host: host.to_owned(),
            name,
            process,
            admin: ready.admin,
            data: ready.data,
            media,
            folder: folder.to_owned(),
        })
    }

    /// The host that it stands for.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// Such as `unit a`.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Sends a signal; does not wait for its effect.
    pub(crate) fn signal(&self, signal: Signal) -> Result<(), Failure> {
        self.process.signal(signal)
    }

    /// Sends SIGKILL and returns when the process is gone.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// After [`kill`](Self::kill): nothing of it is left.
    pub(crate) fn delete_medium(&self) -> Result<(), Failure> {
        let Some(MediaSpec::File { path, .. }) = self.media.to_str().and_then(|media| media.parse().ok())
        else {
            return Ok(());
        };
        std::fs::remove_file(&path).map_err(|error| Failure::file("delete", &path, &error))
    }

    pub(crate) fn is_gone(&mut self) -> bool {
        self.process.has_ended()
    }

    /// Starts it again, with the same medium and addresses.
    pub(crate) fn restart(&mut self, interrupt: &Interrupt) -> Result<(), Failure> {
        self.kill();
        let (process, _) = start(
            &self.name,
            &self.media,
            self.admin,
            self.data,
            &self.folder,
            interrupt,
        )?;
        self.process = process;
        Ok(())
    }
}

fn start(
    name: &str,
    media: &OsString,
    admin: SocketAddr,
    data: SocketAddr,
    folder: &Path,
    interrupt: &Interrupt,
) -> Result<(ChildProcess, Ready), Failure> {
    let arguments = outlive_harness::unit(media, admin, data, &trust(folder));
    let log = folder.join(format!("{}.log", name.replace(' ', "-")));
    let process = ChildProcess::start(name, &arguments, &log)?;
    let (_, ready) = process.event("serve", interrupt)?;
    Ok((process, ready))
}

/// All processes share one trust folder: they run on one machine.
fn trust(folder: &Path) -> PathBuf {
    folder.join("trust")
}
