//! What every measurement needs: programs, a folder, and the number and length of rounds.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outlive_harness::{Samples, Summary, Unit, in_turns};

use crate::error::{PeerError, Result};
use outlive_chaos::packages::Programs;

/// The environment of a measurement.
pub(crate) struct Stage<'a> {
    /// The `outlive` program.
    pub(crate) outlive: &'a Path,
    pub(crate) programs: &'a Programs,
    /// Removed after all measurements. Other users may enter it, but not list it.
    pub(crate) folder: &'a Path,
    pub(crate) interrupted: &'a AtomicBool,
    pub(crate) quick: bool,
}

impl Stage<'_> {
    /// How often each system is measured.
    pub(crate) fn rounds(&self) -> usize {
        if self.quick { 1 } else { 5 }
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
        let folder = self.folder.join(server);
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
