//! A host of a small site: a unit, a manager and a member of the pair, at an address of their own
//! on this machine's loopback.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use outlive_harness::Event;
use outlive_media::MediaSpec;
use rustix::process::Signal;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::lab::child_process::ChildProcess;
use crate::lab::demo::Audience;
use crate::lab::demo::member::{Member, MemberOptions};

/// Room for the pair's region, the catalog, and a small region.
const MEDIUM_BYTES: u64 = 96 << 20;

/// A host. Its processes are killed when it is dropped.
pub(super) struct Host {
    number: u8,
    admin: SocketAddr,
    data: SocketAddr,
    control: SocketAddr,
    /// The member's address for clients.
    pub(super) listen: SocketAddr,
    folder: PathBuf,
    /// The arguments that all managers of the site share.
    shared: Vec<OsString>,
    /// In the order in which a service manager stops them: member, manager, unit.
    processes: [Option<ChildProcess>; 3],
}

impl Host {
    /// Three hosts that know of each other, with their files in `folder`. Nothing runs yet.
    pub(super) fn three(folder: &Path, context: &Path, audience: Audience) -> Result<Vec<Self>, Failure> {
        let hosts = (1..=3).map(|number| Self::new(number, folder));
        let mut hosts = hosts.collect::<Result<Vec<_>, _>>()?;
        let mut shared: Vec<OsString> = vec!["--context".into(), context.into()];
        shared.extend(["--trust".into(), folder.join("trust").into()]);
        shared.extend(["--audit-log".into(), "off".into()]);
        shared.extend(audience.arguments());
        for host in &hosts {
            for (option, address) in [("--unit", host.admin), ("--manager", host.control)] {
                shared.extend([option.into(), address.to_string().into()]);
            }
        }
        hosts.iter_mut().for_each(|host| host.shared.clone_from(&shared));
        Ok(hosts)
    }

    fn new(number: u8, folder: &Path) -> Result<Self, Failure> {
        // The ports must be known before any process starts, and stay the same through reboots.
        // Connections on loopback come from 127.0.0.1, so none takes one of them meanwhile.
        let ip = Ipv4Addr::new(127, 0, 1, number);
        let no_port = |error| Failure::new(Exit::Failure, format!("no free port at {ip}: {error}"));
        let listeners = [(); 4].map(|()| TcpListener::bind((ip, 0)));
        let [admin, data, control, listen] = listeners.map(|listener| listener?.local_addr());
        Ok(Self {
            number,
            admin: admin.map_err(no_port)?,
            data: data.map_err(no_port)?,
            control: control.map_err(no_port)?,
            listen: listen.map_err(no_port)?,
            folder: folder.to_owned(),
            shared: Vec::new(),
            processes: Default::default(),
        })
    }

    /// The host's name, as the manager knows it.
    pub(super) fn name(&self) -> String {
        self.admin.ip().to_string()
    }

    /// The file of the unit's medium.
    pub(super) fn medium(&self) -> PathBuf {
        self.folder.join(format!("unit-{}.media", self.number))
    }

    /// Starts all three processes.
    pub(super) fn boot(&mut self, members: &MemberOptions<'_>, interrupt: &Interrupt) -> Result<(), Failure> {
        self.start_unit(interrupt)?;
        self.start_manager(interrupt)?;
        self.start_member(members, interrupt)
    }

    /// Needs the trust folder that the site's first manager makes for it.
    pub(super) fn start_unit(&mut self, interrupt: &Interrupt) -> Result<(), Failure> {
        let media = MediaSpec::File {
            path: self.medium(),
            size: Some(MEDIUM_BYTES),
        };
        let trust = self.folder.join("trust").join("units").join(self.name());
        let arguments = outlive_harness::unit(media.to_string(), self.admin, self.data, &trust);
        self.processes[2] = Some(self.start("unit", &arguments, interrupt)?);
        Ok(())
    }

    /// Returns when the manager is a standby.
    pub(super) fn start_manager(&mut self, interrupt: &Interrupt) -> Result<(), Failure> {
        let mut arguments = vec![
            "manager".into(),
            "--control".into(),
            self.control.to_string().into(),
        ];
        arguments.extend_from_slice(&self.shared);
        self.processes[1] = Some(self.start("manager", &arguments, interrupt)?);
        Ok(())
    }

    pub(super) fn start_member(
        &mut self,
        options: &MemberOptions<'_>,
        interrupt: &Interrupt,
    ) -> Result<(), Failure> {
        let member = Member::start(self.number.into(), &self.listen.to_string(), options, interrupt)?;
        self.processes[0] = Some(member.into_process());
        Ok(())
    }

    fn start(
        &self,
        kind: &str,
        arguments: &[OsString],
        interrupt: &Interrupt,
    ) -> Result<ChildProcess, Failure> {
        let log = self.folder.join(format!("{kind}-{}.log", self.number));
        let process = ChildProcess::start(&format!("the {kind} on {}", self.name()), arguments, &log)?;
        process.event::<Event>("start", interrupt)?;
        Ok(process)
    }

    /// Stops all processes with SIGSTOP. As on a dead host, their connections stay open.
    pub(super) fn fall_silent(&self) -> Result<(), Failure> {
        let mut processes = self.processes.iter().flatten();
        processes.try_for_each(|process| process.signal(Signal::STOP))
    }

    /// Kills all processes.
    pub(super) fn kill(&mut self) {
        self.processes = Default::default();
    }

    /// Ends one process after the other with SIGTERM.
    pub(super) fn shut_down(&mut self) -> Result<(), Failure> {
        let mut processes = self.processes.iter_mut().filter_map(Option::take);
        processes.try_for_each(|mut process| process.stop())
    }

    /// Fails if one of its processes has ended by itself.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        for process in self.processes.iter_mut().flatten() {
            if process.has_ended() {
                return Err(process.failed("ended by itself"));
            }
        }
        Ok(())
    }
}
