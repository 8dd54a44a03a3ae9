//! The mirrors of a region.

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::{LEDGER, RECOVERS_WITHIN, System};
use crate::error::ChaosError;

/// How often the manager is asked for the mirrors.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Owns a region until it is dropped. Only an owner resyncs a mirror that is behind.
struct Owner(Child);

impl Drop for Owner {
    fn drop(&mut self) {
        // It has appended nothing, and may end in any way.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl System {
    /// Waits until the region of the checkpoint workload has all its mirrors. No other client may
    /// use it meanwhile.
    pub(crate) fn make_ledger_whole(&mut self) -> Result<(), ChaosError> {
        if self.units.len() == 1 {
            return Ok(());
        }
        let append = ["append", LEDGER, "--lines", "--take-over", "--retry-for", "60s"];
        let mut command = self.client_program(&append).command();
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let _owner = Owner(command.spawn()?);
        self.await_copies(LEDGER)
    }

    /// Waits until each mirror of a region is in sync. A region on one unit has one copy.
    pub(super) fn await_copies(&mut self, region: &str) -> Result<(), ChaosError> {
        if self.units.len() == 1 {
            return Ok(());
        }
        let deadline = Instant::now() + RECOVERS_WITHIN;
        loop {
            self.tend()?;
            let (whole, state) = self.copies(region)?;
            if whole == 2 {
                return Ok(());
            }
            if Instant::now() > deadline {
                let what = "two copies that have everything";
                let state = format!("{}; {region}: {state}", self.state());
                return Err(ChaosError::Stuck { what, state });
            }
            std::thread::sleep(ASK_EVERY);
        }
    }

    /// How many copies have everything, as the region's owner says, and what is known of all
    /// members.
    fn copies(&self, region: &str) -> Result<(usize, String), ChaosError> {
        let show = ["region", "show", region, "--json", "--retry-for", "1s"];
        let output = self.client_program(&show).command().output()?;
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let members = answer["members"].as_array().cloned().unwrap_or_default();
        let is_whole = |member: &&Value| member["state"] == "in_sync" && member["witness"] == false;
        let whole = match answer["owner_alive"].as_bool() {
            Some(true) => members.iter().filter(is_whole).count(),
            _ => 0,
        };
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Ok((whole, format!("{}{said}", answer["members"])))
    }
}
