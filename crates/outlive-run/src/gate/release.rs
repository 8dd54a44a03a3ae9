//! Releases each packet when the changes before it are committed.
//!
//! Threads take turns to read packets. Each sends the changes so far to the region, waits for their
//! commit, and releases what it has read. If the owner ends, they stop, and no further packet is
//! released.

use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive::membership::GateWaits;
use outlive_directory::lock;

use super::commits::{Commits, Sent};
use super::queue::{Packets, Queue};

/// Commits that are under way for one queue. With two, one travels while the other is flushed. More
/// would each serve fewer packets, which costs more than it gains.
const THREADS: usize = 2;
/// The recent mean wait covers between one and two of these periods.
const PERIOD: Duration = Duration::from_secs(5);

/// What the queues of one gate share.
pub(super) struct Shared {
    pub(super) commits: Commits,
    pub(super) meter: Meter,
}

struct Releaser {
    queue: Arc<Queue>,
    shared: Arc<Shared>,
    /// Locked by the thread whose turn it is to read.
    reading: Mutex<Reading>,
    /// The turn to release, which keeps the packets in order.
    releasing: Mutex<()>,
}

struct Reading {
    /// Since when no thread has read.
    paused_at: Instant,
    /// The changes that were sent last, and the count of packets that needed a commit by then.
    last: Option<(Sent, u64)>,
}

/// Packets that wait for one commit.
struct Group {
    packets: Packets,
    sent: Sent,
    since: Instant,
}

/// Serves the queue until it is closed.
pub(super) fn start(queue: &Arc<Queue>, shared: &Arc<Shared>) -> io::Result<()> {
    let releaser = Arc::new(Releaser {
        queue: Arc::clone(queue),
        shared: Arc::clone(shared),
        reading: Mutex::new(Reading {
            paused_at: Instant::now(),
            last: None,
        }),
        releasing: Mutex::default(),
    });
    for releaser in std::iter::repeat_n(releaser, THREADS) {
        thread::Builder::new()
            .name("run-gate".to_owned())
            .spawn(move || {
                if let Err(error) = releaser.serve() {
                    tracing::debug!(%error, "the gate releases no more packets");
                }
            })?;
    }
    Ok(())
}

impl Releaser {
    fn serve(&self) -> Result<(), Box<dyn Error>> {
        let mut buffer = Vec::new();
        while let Some(group) = self.next_group(&mut buffer)? {
            self.shared.commits.wait(&group.sent)?;
            self.release(&group, Some(group.since.elapsed()));
        }
        Ok(())
    }

    /// Reads and releases packets until some must wait. Returns `None` once the queue is closed.
    fn next_group(&self, buffer: &mut Vec<u8>) -> Result<Option<Group>, Box<dyn Error>> {
        let (mut reading, commits) = (lock(&self.reading), &self.shared.commits);
        // Packets have no time stamp. Those that wait now came, on average, halfway through the
        // time in which no thread read.
        let (began, unread_for) = (Instant::now(), reading.paused_at.elapsed() / 2);
        let words = commits.words();
        while let Some(packets) = self.queue.read(buffer, &words.queued)? {
            let waited = unread_for.checked_sub(began.elapsed());
            let since = Instant::now() - waited.unwrap_or_default();
            let needs = words.unsafe_packets.get();
            // Packets that only keep their order leave with those before them.
            let last = reading.last.take().filter(|(_, needed)| *needed == needs);
            let sent = last.map_or_else(|| commits.send(Duration::ZERO), |(sent, _)| Ok(sent))?;
            reading.last = Some((sent.clone(), needs));
            let group = Group { packets, sent, since };
            if !group.sent.is_committed() {
                reading.paused_at = Instant::now();
                return Ok(Some(group));
            }
            commits.wait(&group.sent)?;
            self.release(&group, waited);
        }
        Ok(None)
    }

    fn release(&self, group: &Group, waited: Option<Duration>) {
        let _turn = lock(&self.releasing);
        // If memory is short, these packets leave with the next ones.
        drop(self.queue.release(group.packets));
        // TCP answers the first of them with further packets, which would overtake the others.
        self.shared
            .commits
            .words()
            .released
            .raise_to(group.packets.counted);
        self.shared.meter.count(group.packets.count, waited);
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
