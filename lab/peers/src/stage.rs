//! What every measurement needs: programs, a folder, and the number and length of rounds.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use outlive_chaos::rig::Machine;
use outlive_harness::{Samples, Summary, Unit, in_turns};

use crate::error::{PeerError, Result};
use crate::server::{Server, free_address};
use outlive_chaos::packages::Programs;

/// The environment of a measurement.
#[derive(Clone, Copy)]
pub(crate) struct Stage<'a> {
    /// The `outlive` program.
    pub(crate) outlive: &'a Path,
    pub(crate) programs: &'a Programs,
    /// Removed after all measurements. Other users may enter it, but not list it.
    pub(crate) folder: &'a Path,
    pub(crate) interrupted: &'a AtomicBool,
    pub(crate) quick: bool,
    /// The number of rounds, if the user has chosen it.
    pub(crate) rounds: Option<usize>,
    /// The host that servers run on, with their files on its disk. `None`: they use loopback.
    pub(crate) zone: Option<Machine<'a>>,
}

impl Stage<'_> {
    /// How often each system is measured.
    pub(crate) fn rounds(&self) -> usize {
        self.rounds_or(5)
    }

    /// The same for a group with another default.
    pub(crate) fn rounds_or(&self, usual: usize) -> usize {
        self.rounds.unwrap_or(if self.quick { 1 } else { usual })
    }

    /// A free address for a server.
    pub(crate) fn address(&self) -> Result<SocketAddr> {
        static NEXT_PORT: AtomicU16 = AtomicU16::new(10_000);
        match self.zone {
            Some(host) => Ok((host.address(), NEXT_PORT.fetch_add(1, Ordering::Relaxed)).into()),
            None => free_address(),
        }
    }

    /// [Starts a server](Server::start). In a zone, its log stays off the measured disk.
    pub(crate) fn start(&self, name: &str, folder: &Path, command: &Command, ready: &str) -> Result<Server> {
        static NEXT_LOG: AtomicU16 = AtomicU16::new(1);
        let Some(host) = self.zone else {
            return Server::start(name, folder, command, ready);
        };
        let name = format!(
            "{}-{name}-{}",
            host.name(),
            NEXT_LOG.fetch_add(1, Ordering::Relaxed)
        );
        Server::start(&name, self.folder, &host.command(command), ready).map(Server::without_grace)
    }

    /// Length of each round.
    pub(crate) fn round_time(&self) -> Duration {
        Duration::from_millis(if self.quick { 100 } else { 300 })
    }

    /// Measures all systems in turns, this many times each. `figure` returns one figure.
    ///
    /// # Errors
    /// The first error of a measurement, or that Ctrl-C was pressed.
    pub(crate) fn compare<S, const N: usize>(
        &self,
        mut systems: [S; N],
        rounds: usize,
        unit: Unit,
        mut figure: impl FnMut(&mut S) -> Result<f64>,
    ) -> Result<[Summary; N]> {
        let samples = in_turns(&mut systems, 1..=rounds, |system, samples| {
            self.check()?;
            samples.push(figure(system)?);
            Ok::<_, PeerError>(())
        })?;
        let mut summaries = samples.into_iter().map(|samples| summary(samples, unit));
        Ok(std::array::from_fn(|_| {
            summaries.next().expect("one for each system")
        }))
    }

    /// Creates a folder for the files of one server.
    ///
    /// # Errors
    /// An error of the operating system.
    pub(crate) fn folder_of(&self, server: &str) -> Result<PathBuf> {
        let folder = self
            .zone
            .map_or(self.folder.to_owned(), Machine::folder)
            .join(server);
        std::fs::create_dir(&folder).map_err(|source| PeerError::File {
            path: folder.clone(),
            source,
        })?;
        Ok(folder)
    }

    /// A command for a program of another system, with the unpacked libraries.
    pub(crate) fn peer(&self, program: &str) -> Command {
        // All programs were found before the first measurement. If one has disappeared since,
        // starting it fails with a clear error.
        let path = self.programs.find(program).unwrap_or_else(|| program.into());
        let mut command = Command::new(path);
        command.env("LD_LIBRARY_PATH", self.programs.libraries());
        command
    }

    /// Returns an error if Ctrl-C was pressed.
    pub(crate) fn check(&self) -> Result<()> {
        if self.interrupted.load(Ordering::Relaxed) {
            return Err(PeerError::Interrupted);
        }
        Ok(())
    }
}

/// The summary of at least one figure.
pub(crate) fn summary(samples: Samples, unit: Unit) -> Summary {
    let summary = samples.summary(unit.more_is_better());
    summary.expect("every system is measured at least once")
}

pub(crate) fn in_workspace(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Compiles a C program that uses one library into the file `name` in `folder`.
pub(crate) fn compile(folder: &Path, name: &str, source: &str, library: &str) -> Result<()> {
    let file = format!("{name}.c");
    std::fs::write(folder.join(&file), source)?;
    let arguments = ["-O2", &file, "-l", library, "-o", name];
    let compiled = output(Command::new("cc").args(arguments).current_dir(folder));
    compiled.map(drop).map_err(|error| PeerError::Program {
        program: name.to_owned(),
        why: format!("install the package lib{library}-dev ({error})"),
    })
}

/// Runs a command to its end and returns its output.
///
/// # Errors
/// [`PeerError::Program`] with the command's error output if it fails.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let program = Path::new(command.get_program());
    let program = program
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let failed = |why: String| PeerError::Program {
        program: program.clone(),
        why,
    };
    let output = command
        .stdin(std::process::Stdio::null())
        .output()
        .map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(failed(format!("{}: {said}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
