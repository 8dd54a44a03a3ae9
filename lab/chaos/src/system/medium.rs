//! A unit that restarts without its medium or with an older copy of it, and the steps that an
//! operator takes then.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::statfs;
use serde_json::Value;

use super::{PAIR, RECOVERS_WITHIN, System, TEND_EVERY};
use crate::clients::Crew;
use crate::error::ChaosError;
use crate::fault::Planned;
use crate::ledger::{Kept, Ledger};

/// Timeout of one `outlive rehome`.
const REHOME_WITHIN: &str = "15s";
/// The file system type of a tmpfs, from linux/magic.h.
const TMPFS_MAGIC: u64 = 0x0102_1994;
/// The error of a server whose medium is missing.
const NO_MEDIUM: &str = "there is no medium at";

impl System {
    /// Stops a unit and removes its medium for a while. Then either the medium returns, or an
    /// operator starts the unit with an empty medium. A single unit gets the pair's state back from
    /// its members; one of several gets everything from the other mirrors. `ledger` belongs to the
    /// region that no member has in memory.
    ///
    /// Returns mistakes that clients cannot see.
    pub(crate) fn lose_medium(
        &mut self,
        fault: &Planned,
        crew: &Crew,
        ledger: Option<&mut Ledger>,
    ) -> Result<Vec<String>, ChaosError> {
        if ledger.is_some() {
            // Otherwise the only mirror in sync could be lost.
            self.make_ledger_whole()?;
        }
        let unit = self.end_unit(fault);
        let medium = self.units[unit].medium.clone();
        let away = medium.with_extension("away");
        fs::rename(&medium, &away)?;
        let without = Duration::from_millis(fault.for_ms);
        let wrong = if begins_empty(&medium)? {
            self.tend_for(without)?;
            Vec::new()
        } else {
            self.miss_medium(unit, without)?
        };
        if fault.comes_back() {
            fs::rename(&away, &medium)?;
            self.units[unit].process.start()?;
            self.await_answers(crew)?;
            return Ok(wrong);
        }
        fs::remove_file(&away)?;
        self.units[unit].process.start_with(&["--new-medium"])?;
        self.await_answers(crew)?;
        if let Some(ledger) = ledger.filter(|_| self.units.len() == 1) {
            self.create_ledger()?;
            ledger.replace(Kept::default());
        }
        Ok(wrong)
    }

    /// Stops the unit, copies its medium, and starts it again.
    pub(crate) fn copy_medium(&mut self, fault: &Planned, crew: &Crew) -> Result<(), ChaosError> {
        let unit = self.end_unit(fault);
        copy(&self.units[unit].medium, &self.copy_of_medium(), "always")?;
        self.units[unit].process.start()?;
        self.await_answers(crew)
    }

    /// Stops the unit, and starts it with the copy.
    pub(crate) fn return_copy(&mut self, fault: &Planned, crew: &Crew) -> Result<(), ChaosError> {
        let unit = self.end_unit(fault);
        // Not sparse, so that the copy has all its space allocated, as the medium had.
        copy(&self.copy_of_medium(), &self.units[unit].medium, "never")?;
        fs::remove_file(self.copy_of_medium())?;
        self.units[unit].process.start()?;
        self.await_answers(crew)
    }

    /// Restarts processes that have ended, for this time.
    pub(crate) fn tend_for(&mut self, time: Duration) -> Result<(), ChaosError> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.tend()?;
            std::thread::sleep(TEND_EVERY);
        }
        Ok(())
    }

    fn copy_of_medium(&self) -> std::path::PathBuf {
        self.shape.folder.join("older.media")
    }

    /// Ends the unit that a fault hits, and returns its number.
    fn end_unit(&mut self, fault: &Planned) -> usize {
        let unit = fault.which % self.units.len();
        let process = &mut self.units[unit].process;
        if fault.degree.is_multiple_of(2) {
            process.kill(None);
        } else {
            process.stop();
        }
        unit
    }

    /// Restarts the unit again and again, as a service manager does. It must not create an empty
    /// medium.
    fn miss_medium(&mut self, unit: usize, time: Duration) -> Result<Vec<String>, ChaosError> {
        let before = self.units[unit].process.ended_by_itself.len();
        self.units[unit].process.start()?;
        self.await_that("a unit that notices that its medium is gone", |system| {
            let process = &system.units[unit].process;
            process.ended_by_itself.len() > before || process.told().ready
        })?;
        let has_begun = self.units[unit].process.told().ready;
        self.tend_for(time)?;
        let process = &mut self.units[unit].process;
        process.kill(None);
        let mut wrong = process.ended_by_itself.split_off(before);
        wrong.retain(|how| !how.contains(NO_MEDIUM));
        if has_begun {
            wrong.push("the unit made an empty medium in the place of the one that it had served".to_owned());
        }
        Ok(wrong)
    }

    /// Waits until all processes are ready and a client got a reply. If members hold the pair's
    /// state and wait for an operator, runs `outlive rehome` to have them write it to the unit's
    /// current medium.
    fn await_answers(&mut self, crew: &Crew) -> Result<(), ChaosError> {
        let (before, deadline) = (crew.outcomes().ok, Instant::now() + RECOVERS_WITHIN);
        let mut said = String::new();
        loop {
            self.tend()?;
            let is_answered = crew.outcomes().ok > before || !crew.asks();
            if is_answered && self.served_in().is_some() {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(ChaosError::Stuck {
                    what: "a pair that has its state after its medium was lost or replaced",
                    state: format!("{}{said}", self.state()),
                });
            }
            if self.members.iter().any(|member| member.told().role == "holding") {
                said = format!("; outlive rehome: {}", self.rehome()?);
            }
            std::thread::sleep(TEND_EVERY);
        }
    }

    /// Runs `outlive rehome`. Returns its result, as text for people.
    fn rehome(&self) -> Result<String, ChaosError> {
        let rehome = ["rehome", PAIR, "--yes", "--timeout", REHOME_WITHIN, "--json"];
        let output = self.client_program(&rehome).command().output()?;
        if !output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stderr).trim().to_owned());
        }
        let done: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        Ok(format!("written by {}", done["primary"]))
    }
}

/// Whether the medium is on a tmpfs. There a medium is expected to be empty after a restart, so a
/// server creates a new one without being asked.
fn begins_empty(medium: &Path) -> Result<bool, ChaosError> {
    let folder = medium.parent().unwrap_or(medium);
    let found = statfs(folder).map_err(std::io::Error::from)?;
    Ok(u64::try_from(found.f_type).is_ok_and(|kind| kind == TMPFS_MAGIC))
}

/// Uses `cp`, which can keep or fill holes.
fn copy(from: &Path, to: &Path, sparse: &str) -> Result<(), ChaosError> {
    let output = Command::new("cp")
        .arg(format!("--sparse={sparse}"))
        .args([from, to])
        .stdin(Stdio::null())
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(ChaosError::Setup(format!(
        "the medium could not be copied: {why}"
    )))
}
