//! The clients of an act: lets them work, and checks what they were told.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::client::Crew;
use super::report::{Figures, Report};
use super::stage::DemoOptions;
use super::teller::Teller;
use crate::Failure;
use crate::Interrupt;
use outlive_server::text::{duration_text, micros};

/// All clients must get their replies within this time, even during a takeover. Otherwise something
/// is stuck.
const ALL_ANSWERED: Duration = Duration::from_secs(60);
/// Longest delay until Ctrl-C is noticed.
pub(super) const NOTICE_INTERRUPT: Duration = Duration::from_millis(50);

/// Running clients.
pub(super) struct Load<'a> {
    pub(super) crew: Arc<Crew>,
    options: &'a DemoOptions,
    teller: &'a Teller,
    interrupt: &'a Interrupt,
    clients: Vec<JoinHandle<()>>,
    begun: Instant,
}

impl<'a> Load<'a> {
    /// Starts the clients of the members at these addresses.
    pub(super) fn start(
        addresses: Vec<String>,
        options: &'a DemoOptions,
        teller: &'a Teller,
        interrupt: &'a Interrupt,
    ) -> Result<Self, Failure> {
        let crew = Crew::new(addresses, options.clients, options.seed);
        let clients = crew
            .start()
            .map_err(|error| Failure::new(format!("cannot start threads: {error}")))?;
        teller.say(&format!("{} clients write", options.clients));
        Ok(Self {
            crew,
            options,
            teller,
            interrupt,
            clients,
            begun: Instant::now(),
        })
    }

    /// Ends the clients of an act that has been `played`, and counts.
    pub(super) fn finish(self, played: Result<Figures, Failure>) -> Result<Report, Failure> {
        self.crew.gate.end();
        let figures = played?;
        for client in self.clients {
            // A client that failed has recorded the reason, and one that panicked has printed it.
            let _ = client.join();
        }
        self.crew.check()?;
        Ok(Report {
            acknowledged: self.crew.acknowledged(),
            tally: self.crew.tally(),
            figures,
            took: self.begun.elapsed(),
            clients: self.options.clients,
            seed: self.options.seed,
            folder: None,
        })
    }

    /// Reads everything back while the clients wait, and leaves them waiting. Returns the longest
    /// time without any reply before the check.
    pub(super) fn check_everything(&self) -> Result<Duration, Failure> {
        self.await_clients()?;
        let silence = self.crew.longest_silence();
        self.crew.audit()?;
        let tally = self.crew.tally();
        self.teller.say(&format!(
            "checked {} acknowledged writes: {} lost, {} duplicated (no replies for at most {})",
            self.crew.acknowledged(),
            tally.lost,
            tally.duplicated,
            duration_text(micros(silence)),
        ));
        Ok(silence)
    }

    /// Waits until each client has its outstanding reply and sends no further request.
    fn await_clients(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + ALL_ANSWERED;
        while !self.crew.gate.close(NOTICE_INTERRUPT) {
            self.interrupt.check()?;
            self.crew.check()?;
            if Instant::now() > deadline {
                let message = format!("clients got no reply within {} s", ALL_ANSWERED.as_secs());
                return Err(Failure::new(message));
            }
        }
        self.crew.check()
    }

    /// Lets the clients work for this time.
    pub(super) fn work_for(&self, time: Duration) -> Result<(), Failure> {
        let until = Instant::now() + time;
        loop {
            self.interrupt.check()?;
            self.crew.check()?;
            self.teller
                .progress(&format!("{} writes acknowledged", self.crew.acknowledged()));
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            std::thread::sleep(left.min(NOTICE_INTERRUPT));
        }
    }
}
