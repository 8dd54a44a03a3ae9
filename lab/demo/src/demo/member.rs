//! Members of the pair as real processes.

use std::path::Path;
use std::time::{Duration, Instant};

use outlive_harness::{Event, TakeoverFigures};

use crate::Failure;
use crate::Interrupt;
use crate::child_process::ChildProcess;
use outlive_server::text::micros;

/// Name of the pair and of its region.
pub(crate) const PAIR: &str = "demo";

/// When a member reported its role, and the figures of its takeover if there was one.
pub(crate) type Served = (Instant, Option<TakeoverFigures>);

/// One member; killed when dropped.
pub(crate) struct Member {
    process: ChildProcess,
    address: String,
}

/// Options for starting members.
pub(crate) struct MemberOptions<'a> {
    pub(crate) folder: &'a Path,
    pub(crate) context: &'a Path,
    /// Size of the pair's region.
    pub(crate) region_bytes: u64,
}

/// Sets the detection time as measured from outside. `served` is the time from the kill until the
/// new primary reported that it serves. The part that its own steps do not explain was spent on
/// detection.
pub(crate) fn detected_after_kill(figures: TakeoverFigures, served: Duration) -> TakeoverFigures {
    let after_detection_us = figures.fence_us + figures.read_us + figures.resume_us;
    TakeoverFigures {
        detect_us: micros(served).saturating_sub(after_detection_us),
        ..figures
    }
}

impl Member {
    /// Starts a member on `address` and waits until it listens.
    pub(crate) fn start(
        number: u32,
        address: &str,
        options: &MemberOptions<'_>,
        interrupt: &Interrupt,
    ) -> Result<Self, Failure> {
        let name = format!("member {number}");
        let log = options.folder.join(format!("member-{number}.log"));
        let mut arguments = outlive_harness::member(PAIR, &options.region_bytes.to_string(), address);
        arguments.extend(["--context".into(), options.context.into()]);
        let process = ChildProcess::start(&name, &arguments, &log)?;
        loop {
            if let (_, Event::Listening { address }) = process.event("listen", interrupt)? {
                return Ok(Self { process, address });
            }
        }
    }

    /// The address for the member's clients.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.process_id()
    }

    /// Waits until the member is backup.
    pub(crate) fn await_backup(&self, interrupt: &Interrupt) -> Result<(), Failure> {
        self.await_role("backup", interrupt).map(drop)
    }

    /// Waits until the member is primary.
    pub(crate) fn await_primary(&self, interrupt: &Interrupt) -> Result<Served, Failure> {
        self.await_role("primary", interrupt)
    }

    /// Like [`await_primary`](Self::await_primary). `None` if nothing changes within `patience`.
    pub(crate) fn await_primary_for(
        &self,
        patience: Duration,
        interrupt: &Interrupt,
    ) -> Result<Option<Served>, Failure> {
        while let Some((at, event)) = self.process.event_within(patience, interrupt)? {
            if let Some(served) = self.role("primary", at, event)? {
                return Ok(Some(served));
            }
        }
        Ok(None)
    }

    fn await_role(&self, wanted: &str, interrupt: &Interrupt) -> Result<Served, Failure> {
        loop {
            let (at, event) = self.process.event(&format!("become {wanted}"), interrupt)?;
            if let Some(served) = self.role(wanted, at, event)? {
                return Ok(served);
            }
        }
    }

    /// What an event says, if the member has the wanted role now.
    fn role(&self, wanted: &str, at: Instant, event: Event) -> Result<Option<Served>, Failure> {
        match event {
            Event::Role { role, takeover, .. } if role == wanted => Ok(Some((at, takeover))),
            Event::Role {
                stopped: Some(why), ..
            } => Err(self.process.failed(&format!("stopped: {why}"))),
            _ => Ok(None),
        }
    }

    /// The member's process.
    pub(crate) fn into_process(self) -> ChildProcess {
        self.process
    }

    /// Sends SIGKILL and returns when the process is gone.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noticing_took_what_the_steps_do_not_account_for() {
        let figures = TakeoverFigures {
            detect_us: 1,
            fence_us: 20,
            read_us: 30,
            resume_us: 50,
            ..TakeoverFigures::default()
        };
        let detected =
            |served_us| detected_after_kill(figures.clone(), Duration::from_micros(served_us)).detect_us;
        assert_eq!(detected(350), 250);
        assert_eq!(detected(10), 0);
    }
}
