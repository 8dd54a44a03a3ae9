//! Progress on standard error, shown on terminals only.

use std::io::{self, IsTerminal, Read};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use outlive::writing::Progress;
use outlive::{Commit, Receipt};
pub(crate) use outlive_harness::spinner;

/// Work that takes less time than this shows no progress.
const BEFORE_SHOWING: Duration = Duration::from_millis(300);

/// Interval between two updates of a bar.
const REDRAW_EVERY: Duration = Duration::from_millis(100);

/// Smaller inputs are read before a user could see a bar.
const WORTH_A_BAR_BYTES: u64 = 8 << 20;

/// A bar over `total` bytes, or a counter if the total is unknown.
pub(crate) fn bytes(what: &'static str, total: Option<u64>) -> ProgressBar {
    if total.is_some_and(|total| total < WORTH_A_BAR_BYTES) {
        return ProgressBar::hidden();
    }
    any_bytes(what, total)
}

/// As [`bytes`], but also for small totals.
fn any_bytes(what: &'static str, total: Option<u64>) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
    let template = match total {
        Some(_) => "{msg} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec}, {eta} left",
        None => "{msg} {spinner} {bytes} {bytes_per_sec}",
    };
    bar.set_style(
        ProgressStyle::with_template(template)
            .expect("the template is well-formed")
            .progress_chars("=> "),
    );
    bar.set_message(what);
    bar
}

/// Waits for a commit, and shows its progress if that takes long.
pub(crate) fn committed(commit: &Commit) -> outlive::Result<Receipt> {
    if let Some(receipt) = commit.wait_for(BEFORE_SHOWING)? {
        return Ok(receipt);
    }
    let bar = any_bytes("committing", Some(commit.progress().total));
    let committed = loop {
        if let Some(committed) = commit.wait_for(REDRAW_EVERY).transpose() {
            break committed;
        }
        let Progress { written, total } = commit.progress();
        bar.set_position(written);
        // All bytes are written; the seal is now written and verified before the commit counts.
        bar.set_message(if written < total {
            "committing"
        } else {
            "verifying"
        });
    };
    bar.finish_and_clear();
    committed
}

/// Counts bytes as they are read, and shows them if reading takes long.
pub(crate) struct Counted<R> {
    inner: R,
    bar: ProgressBar,
    /// Nothing is shown before this time.
    hidden_until: Option<Instant>,
    read: u64,
    what: &'static str,
    total: Option<u64>,
}

impl<R: Read> Counted<R> {
    pub(crate) fn new(what: &'static str, total: Option<u64>, inner: R) -> Self {
        Self {
            inner,
            bar: ProgressBar::hidden(),
            hidden_until: Some(Instant::now() + BEFORE_SHOWING),
            read: 0,
            what,
            total,
        }
    }
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(into)?;
        self.read += count as u64;
        if self.hidden_until.is_some_and(|until| Instant::now() > until) {
            self.hidden_until = None;
            self.bar = bytes(self.what, self.total);
        }
        self.bar.set_position(self.read);
        Ok(count)
    }
}

impl<R> Drop for Counted<R> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
