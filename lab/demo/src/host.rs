//! A host of a site, at an address of its own on this machine's loopback.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::{fs, io};

use outlive_harness::Event;
use rustix::process::Signal;

use crate::child_process::ChildProcess;
use crate::{Failure, Interrupt};

/// A host with one server, which is killed when it is dropped.
pub(crate) struct Host {
    pub(super) place: outlive_harness::Host,
    pub(super) ip: Ipv4Addr,
    /// A free address for a member of the pair.
    pub(super) listen: SocketAddrV4,
    /// The folder with its medium and its trust folder.
    pub(super) disk: PathBuf,
    /// What its server is started with each time.
    pub(super) arguments: Vec<OsString>,
    process: Option<ChildProcess>,
}

impl Host {
    /// Starts a site of three hosts with their files in `folder`, each with `more` arguments.
    pub(super) fn start_three(
        folder: &Path,
        medium_bytes: u64,
        more: &[OsString],
        interrupt: &Interrupt,
    ) -> Result<[Self; 3], Failure> {
        let mut hosts = [1, 2, 3].map(|number| Self::new(number, folder, medium_bytes));
        let places = hosts.each_ref().map(|host| host.place.clone());
        outlive_harness::start_site(places.each_ref(), |index, first| {
            let host = &mut hosts[index];
            let own = [&["--context".into(), host.context().into()], more].concat();
            host.arguments = [&host.place.serve()[..], &own].concat();
            host.launch([first, own].concat(), interrupt)
        })?;
        Ok(hosts)
    }

    pub(super) fn new(number: u8, folder: &Path, medium_bytes: u64) -> Self {
        let (control, disk) = (
            outlive_harness::vacant(number),
            folder.join(format!("host-{number}")),
        );
        Self {
            place: outlive_harness::Host::new(control, disk.join("unit.media"), medium_bytes),
            ip: *control.ip(),
            listen: SocketAddrV4::new(*control.ip(), control.port() + 3),
            disk,
            arguments: Vec::new(),
            process: None,
        }
    }

    /// How the demo calls its unit.
    pub(super) fn name(&self) -> String {
        format!("unit {}", self.ip)
    }

    /// The administrator's context file that it writes.
    pub(super) fn context(&self) -> PathBuf {
        self.disk.with_extension("json")
    }

    /// Starts its server with `more` arguments, and returns when that is ready.
    pub(super) fn start(&mut self, more: &[&str], interrupt: &Interrupt) -> Result<(), Failure> {
        let arguments = self.arguments.iter().cloned().chain(more.iter().map(Into::into));
        self.launch(arguments.collect(), interrupt)
    }

    fn launch(&mut self, arguments: Vec<OsString>, interrupt: &Interrupt) -> Result<(), Failure> {
        self.kill();
        let (name, log) = (format!("host {}", self.ip), self.disk.with_extension("log"));
        let process = ChildProcess::start(&name, arguments, &log)?;
        process.event::<Event>("serve", interrupt)?;
        self.process = Some(process);
        Ok(())
    }

    /// Ends its server with SIGTERM.
    pub(super) fn stop(&mut self) -> Result<(), Failure> {
        self.process.take().map_or(Ok(()), |mut process| process.stop())
    }

    pub(super) fn process_id(&self) -> Option<u32> {
        self.process.as_ref().map(ChildProcess::process_id)
    }

    /// Sends a signal; does not wait for its effect.
    pub(super) fn signal(&self, signal: Signal) -> Result<(), Failure> {
        self.process.iter().try_for_each(|process| process.signal(signal))
    }

    pub(super) fn kill(&mut self) {
        self.process = None;
    }

    /// Copies its disk while its process stands still, as a hypervisor does.
    pub(super) fn take_snapshot(&self) -> Result<(), Failure> {
        self.signal(Signal::STOP)?;
        copy_folder(&self.disk, &self.snapshot())
            .map_err(|error| Failure::file("copy", &self.disk, &error))?;
        self.signal(Signal::CONT)
    }

    /// Kills it, and puts the snapshot in the place of its disk.
    pub(super) fn revert(&mut self) -> Result<(), Failure> {
        self.destroy()?;
        fs::rename(self.snapshot(), &self.disk).map_err(|error| Failure::file("restore", &self.disk, &error))
    }

    /// Kills it, and deletes its disk.
    pub(super) fn destroy(&mut self) -> Result<(), Failure> {
        self.kill();
        fs::remove_dir_all(&self.disk).map_err(|error| Failure::file("delete", &self.disk, &error))
    }

    /// Fails if it has ended by itself.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        self.process.iter_mut().try_for_each(ChildProcess::check)
    }

    fn snapshot(&self) -> PathBuf {
        self.disk.with_extension("snapshot")
    }
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    fs::set_permissions(to, from.metadata()?.permissions())?;
    for entry in from.read_dir()? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy_folder(&entry.path(), &copy)?,
            false => drop(fs::copy(entry.path(), copy)?),
        }
    }
    Ok(())
}
