//! Releases each packet when the changes before it are committed.
//!
//! One thread reads packets and sends those changes to the region. A second one waits for the
//! commits, so the next commit never waits for the last. If the owner ends, both stop, and no
//! further packet is released.

use std::error::Error;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use outlive::Commit;
use outlive::membership::GateWaits;
use outlive_directory::{Recorder, lock};

use super::bypass::Bypass;
use super::queue::{Packets, Queue};

/// Groups of packets that wait for their commits. Beyond that, packets wait unread.
const MOST_GROUPS: usize = 4096;
/// The recent mean wait covers between one and two of these periods.
const PERIOD: Duration = Duration::from_secs(5);

/// Packets that wait for one commit.
struct Group {
    packets: Packets,
    commit: Arc<Commit>,
    since: Instant,
}

/// What the queues of one gate share.
pub(super) struct Shared {
    /// It is weak, because the directory stays locked for as long as its recorder exists.
    pub(super) recorder: Weak<Recorder>,
    /// `None` where eBPF is not allowed, as in a user namespace. Every packet is queued then.
    pub(super) bypass: Option<Bypass>,
    pub(super) meter: Meter,
}

struct Releaser {
    queue: Arc<Queue>,
    shared: Arc<Shared>,
    /// Groups that the second thread has not released yet.
    waiting: AtomicUsize,
}

/// Serves the queue until it is closed.
pub(super) fn start(queue: &Arc<Queue>, shared: &Arc<Shared>) -> io::Result<()> {
    let releaser = Arc::new(Releaser {
        queue: Arc::clone(queue),
        shared: Arc::clone(shared),
        waiting: 0.into(),
    });
    let ((to_wait, groups), second) = (sync_channel(MOST_GROUPS), Arc::clone(&releaser));
    spawn("run-gate-wait", move || second.await_commits(&groups))?;
    spawn("run-gate-read", move || releaser.read_packets(&to_wait))
}

fn spawn(name: &str, work: impl FnOnce() -> Result<(), Box<dyn Error>> + Send + 'static) -> io::Result<()> {
    let work = || {
        if let Err(error) = work() {
            tracing::debug!(%error, "the gate releases no more packets");
        }
    };
    thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

impl Releaser {
    fn read_packets(&self, to_wait: &SyncSender<Group>) -> Result<(), Box<dyn Error>> {
        let mut buffer = Vec::new();
        while let Some(packets) = self.queue.read(&mut buffer)? {
            let (recorder, since) = (self.recorder()?, Instant::now());
            recorder.journal.check()?;
            let bypass = self.shared.bypass.as_ref().map(|it| (it, it.changes()));
            match recorder.journal.send()? {
                // Packets keep their order, so they also follow a group that is being released.
                Some(commit)
                    if self.waiting.load(Ordering::Acquire) > 0
                        || commit.wait_for(Duration::ZERO)?.is_none() =>
                {
                    self.waiting.fetch_add(1, Ordering::AcqRel);
                    to_wait.send(Group {
                        packets,
                        commit,
                        since,
                    })?;
                }
                _ => {
                    self.release(&recorder, packets, None);
                    if let Some((bypass, changes)) = bypass {
                        bypass.open_after(changes);
                    }
                }
            }
        }
        Ok(())
    }

    fn await_commits(&self, groups: &Receiver<Group>) -> Result<(), Box<dyn Error>> {
        for group in groups {
            let recorder = self.recorder()?;
            recorder.journal.wait(&group.commit)?;
            self.release(&recorder, group.packets, Some(group.since.elapsed()));
            self.waiting.fetch_sub(1, Ordering::AcqRel);
        }
        Ok(())
    }

    fn release(&self, recorder: &Recorder, packets: Packets, waited: Option<Duration>) {
        recorder.acknowledge();
        // If memory is short, these packets leave with the next ones.
        drop(self.queue.release(packets));
        self.shared.meter.count(packets.count, waited);
    }

    fn recorder(&self) -> Result<Arc<Recorder>, outlive::Error> {
        self.shared.recorder.upgrade().ok_or(outlive::Error::Closed)
    }
}

/// Counts the packets of a gate, and how long they wait.
#[derive(Default)]
pub(super) struct Meter(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    total: GateWaits,
    /// The totals at the start of the last period, and of the present one.
    marks: [GateWaits; 2],
    period_ends: Option<Instant>,
}

impl Meter {
    fn count(&self, packets: u64, waited: Option<Duration>) {
        let total = &mut lock(&self.0).total;
        total.packets += packets;
        if let Some(waited) = waited {
            total.held += packets;
            total.waited += waited.mul_f64(packets as f64);
        }
    }

    /// Call it at least once in a period.
    pub(super) fn read(&self, now: Instant) -> GateWaits {
        let mut counts = lock(&self.0);
        if counts.period_ends.is_none_or(|end| end <= now) {
            (counts.marks, counts.period_ends) = ([counts.marks[1], counts.total], Some(now + PERIOD));
        }
        let (mut waits, before) = (counts.total, counts.marks[0]);
        waits.recent = (waits.waited - before.waited).div_f64((waits.held - before.held).max(1) as f64);
        waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recent_wait_is_the_mean_of_the_held_packets_of_two_periods() {
        let (meter, start, ms) = (Meter::default(), Instant::now(), Duration::from_millis);
        meter.read(start);
        meter.count(3, Some(ms(2)));
        meter.count(100, None);
        assert_eq!(meter.read(start + PERIOD).recent, ms(2));
        meter.count(1, Some(ms(6)));
        let waits = meter.read(start + PERIOD);
        assert_eq!(
            (waits.packets, waits.held, waits.waited, waits.recent),
            (104, 4, ms(12), ms(3))
        );
        assert_eq!(meter.read(start + 2 * PERIOD).recent, ms(6));
        assert_eq!(meter.read(start + 3 * PERIOD).recent, Duration::ZERO);
    }
}
