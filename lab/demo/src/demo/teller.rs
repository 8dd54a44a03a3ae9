//! Reports the progress of a demo on standard error.

use std::io::Write;
use std::time::Instant;

use indicatif::ProgressBar;

/// Reports the progress of a demo.
pub(super) struct Teller {
    spinner: ProgressBar,
    started: Instant,
}

impl Teller {
    pub(super) fn start() -> Self {
        Self {
            spinner: outlive_harness::spinner("starting"),
            started: Instant::now(),
        }
    }

    pub(super) fn say(&self, what: &str) {
        let line = format!("{:6.2} s  {what}", self.started.elapsed().as_secs_f64());
        // On a terminal the line appears above the spinner. Errors are ignored: if standard error
        // is closed, there is nowhere else to report them.
        self.spinner
            .suspend(|| drop(writeln!(std::io::stderr(), "{line}")));
    }

    /// Shown on a terminal only.
    pub(super) fn progress(&self, what: &str) {
        self.spinner.set_message(what.to_owned());
    }

    pub(super) fn end(&self) {
        self.spinner.finish_and_clear();
    }
}
