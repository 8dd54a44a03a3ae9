//! One `outlive serve` of a site, at an address of its own on this machine's loopback.

use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::{fs, io};

use outlive_harness::Event;
use outlive_media::MediaSpec;
use rustix::process::Signal;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::lab::child_process::ChildProcess;

/// A host. Its process is killed when it is dropped.
pub(super) struct Host {
    pub(super) ip: Ipv4Addr,
    /// A free address for a member of the pair.
    pub(super) listen: SocketAddr,
    /// The folder with its medium and its trust folder.
    disk: PathBuf,
    arguments: Vec<OsString>,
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
        let host = |number| Self::new(number, folder, medium_bytes, more);
        let mut hosts = [host(1)?, host(2)?, host(3)?];
        hosts[0].start(&[], interrupt)?;
        for (token, host) in hosts[0].tokens().iter().zip(&mut hosts[1..]) {
            host.start(&["--join".as_ref(), token.as_ref()], interrupt)?;
        }
        Ok(hosts)
    }

    fn new(number: u8, folder: &Path, medium_bytes: u64, more: &[OsString]) -> Result<Self, Failure> {
        // Connections on loopback come from 127.0.0.1, so none takes one of the ports meanwhile.
        let ip = Ipv4Addr::new(127, 0, 2, number);
        let no_port = |error| Failure::new(Exit::Failure, format!("no free port at {ip}: {error}"));
        let listeners = [(); 4].map(|()| TcpListener::bind((ip, 0)));
        let [site, data, admin, listen] = listeners.map(|listener| listener?.local_addr());
        let disk = folder.join(format!("host-{number}"));
        let media = MediaSpec::File {
            path: disk.join("unit.media"),
            size: Some(medium_bytes),
        };
        let mut arguments = vec!["serve".into(), format!("--media={media}").into()];
        for (option, address) in [("site", site), ("data", data), ("admin", admin)] {
            arguments.push(format!("--{option}={}", address.map_err(no_port)?).into());
        }
        arguments.extend(["--context".into(), disk.with_extension("json").into()]);
        arguments.extend_from_slice(more);
        Ok(Self {
            ip,
            listen: listen.map_err(no_port)?,
            disk,
            arguments,
            process: None,
        })
    }

    /// The administrator's context file that it writes.
    pub(super) fn context(&self) -> PathBuf {
        self.disk.with_extension("json")
    }

    /// The files with the tokens that a site's first host makes.
    fn tokens(&self) -> [PathBuf; 2] {
        ["second-host.token", "third-host.token"].map(|name| self.disk.join("unit.media.trust").join(name))
    }

    /// Starts it with `more` arguments, and returns when it is ready.
    pub(super) fn start(&mut self, more: &[&OsStr], interrupt: &Interrupt) -> Result<(), Failure> {
        let arguments = self
            .arguments
            .iter()
            .map(OsString::as_os_str)
            .chain(more.iter().copied());
        let process = ChildProcess::start(
            &format!("host {}", self.ip),
            arguments,
            &self.disk.with_extension("log"),
        )?;
        process.event::<Event>("serve", interrupt)?;
        self.process = Some(process);
        Ok(())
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
        let ended = self.process.take_if(|process| process.has_ended());
        ended.map_or(Ok(()), |process| Err(process.failed("ended by itself")))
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
