//! From a primary's failure to its successor's first commit.

use std::io::{self, Read};
use std::time::{Duration, Instant};

use outlive::reading::Follow;
use outlive::{Backup, BackupOptions, Certificate, Level, RegionSpec, TakeoverOptions};
use outlive_fabric::tcp::frame::ANSWER_HEADER_BYTES;
use outlive_harness::{Row, Samples, Target, Unit};
use rustix::process::Signal;

use super::peer::Contact;
use super::raw::{AROUND_SET_BYTES, Exchange};
use super::rig::{Region, Rig, Unit as MeasuredUnit};
use crate::Failure;
use crate::child_process::ChildProcess;
use outlive_server::text::size;

/// Interval of the primary's heartbeats and of the backup's checks.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(10);
/// A heartbeat counter that has not moved for two intervals is detected within three.
const SUSPECT_AFTER: Duration = HEARTBEAT.saturating_mul(2);
/// How long a backup watches its primary before that fails. The disk rests meanwhile.
const SEEN_ALIVE_FOR: Duration = HEARTBEAT.saturating_mul(5);
/// How long a backup may take to establish that its primary is alive.
const SETTLED_WITHIN: Duration = Duration::from_secs(1);
/// Timeout for detecting that the primary is gone.
const PATIENCE: Duration = Duration::from_secs(60);
const JOURNAL_BYTES: u64 = 16 << 20;

/// One millisecond in microseconds, the unit of the figures.
const MS: f64 = 1e3;
/// From the detection of the failure to the first commit.
const FROM_DETECTION: Target = Target::Within {
    p50: Some(MS),
    p99: 5.0 * MS,
};
/// From the kill to the first commit, where the connection breaks immediately.
const AT_ONCE: Target = Target::Within {
    p50: None,
    p99: 10.0 * MS,
};
/// From the failure to the first commit, where only missed heartbeats reveal it.
const BY_HEARTBEAT: Target = Target::Within {
    p50: None,
    p99: 3.0 * HEARTBEAT.as_micros() as f64 + 10.0 * MS,
};

/// How a primary fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// SIGKILL: the kernel closes the connections after it has freed the process's memory.
    Killed { resident_bytes: u64 },
    /// The same for a process with a keeper, as `outlive kv` has: the connections close first.
    Kept { resident_bytes: u64 },
    /// SIGSTOP: the connections stay open, but carry no more traffic.
    Silent,
}

/// One takeover.
pub(super) struct Taken {
    ended: Instant,
    detected: Instant,
    first_commit: Instant,
    certificate: Certificate,
}

/// Times of the takeovers, step by step.
#[derive(Default)]
struct Steps {
    from_end: Samples,
    from_detection: Samples,
    detect: Samples,
    fence: Samples,
    read: Samples,
    persist: Samples,
    resume: Samples,
    /// What no takeover on a file can do without; see [`Flushes`].
    flushes: Samples,
}

/// The two flushes of a takeover alone, by hand, on a disk that has rested as long.
struct Flushes(Exchange);

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let killed = |resident_bytes| End::Killed { resident_bytes };
    let kept = |resident_bytes| End::Kept { resident_bytes };
    let ends = rig.effort.pick(
        vec![
            (killed(0), 200),
            (killed(1 << 30), 20),
            (killed(4 << 30), 10),
            (kept(1 << 30), 20),
            (kept(4 << 30), 10),
            (End::Silent, 50),
        ],
        vec![
            (killed(0), 20),
            (killed(1 << 30), 2),
            (kept(1 << 30), 2),
            (End::Silent, 5),
        ],
        vec![(killed(0), 1), (kept(1 << 20), 1), (End::Silent, 1)],
    );
    // Two consecutive flushes take most of the time after the detection. A unit in memory shows the
    // rest.
    if rig.starts_units() {
        let unit = rig.unit_on_memory(JOURNAL_BYTES)?;
        take_turns(rig, &unit, &ends[..1], ", the unit in memory", None, rows)?;
    }
    let unit = rig.unit_on_file(JOURNAL_BYTES)?;
    let flushes = rig.peer().map(Flushes::connect).transpose()?;
    take_turns(rig, &unit, &ends, "", flushes, rows)?;
    drop(unit);
    after_snapshots(rig, rows)
}

/// Measures takeovers by a backup that has followed while a large snapshot was saved, as in every
/// pair that has run for a while. The backup has had no time to verify that snapshot.
fn after_snapshots(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let (state_bytes, times) = rig.effort.pick((1 << 30, 20), (64 << 20, 5), (2 << 20, 1));
    let region_bytes = 2 * state_bytes + JOURNAL_BYTES;
    let unit = rig.unit_on_file(region_bytes)?;
    let region = unit.region(&RegionSpec::checkpoint(region_bytes).max_snapshot(state_bytes))?;
    let end = End::Killed { resident_bytes: 0 };
    let mut steps = Steps::default();
    for _ in 0..times {
        rig.interrupt.check()?;
        let primary = region.primary(Level::Persistent)?;
        // The backup begins with an empty state, so that it has no memory to fill.
        primary.save(Vec::new())?.wait()?;
        let mut backup = standing_by(&unit, &region)?;
        let mut saving = primary.begin_save()?;
        // The commit reports the error of a failed write.
        let _ = io::copy(&mut io::repeat(1).take(state_bytes), &mut saving);
        saving.commit()?.wait()?;
        primary.close()?;
        let victim = region.primary_elsewhere(rig, 0, false)?;
        backup.read_new()?;
        steps.note(&Taken::of(&victim, backup, end)?);
    }
    let name = format!("killed after a snapshot of {}", size(state_bytes));
    rows.extend(steps.rows(end, &name));
    Ok(())
}

/// A backup like that of a pair, which has read everything.
fn standing_by(unit: &MeasuredUnit, region: &Region<'_>) -> Result<Backup, Failure> {
    let options = BackupOptions {
        follow: Follow::Updates,
        heartbeat: HEARTBEAT,
        suspect_after: SUSPECT_AFTER,
        stand_by: Some(takeover_options().open),
        ..BackupOptions::default()
    };
    let mut backup = unit.session.backup_with(region.name(), &options)?;
    backup.read_new()?;
    Ok(backup)
}

fn takeover_options() -> TakeoverOptions {
    TakeoverOptions::owner("outlive bench")
}

/// Measures the given number of takeovers for each kind of failure, in turns.
fn take_turns(
    rig: &Rig<'_>,
    unit: &MeasuredUnit,
    ends: &[(End, usize)],
    on: &str,
    mut flushes: Option<Flushes>,
    rows: &mut Vec<Row>,
) -> Result<(), Failure> {
    let region = unit.journal(JOURNAL_BYTES)?;
    for (end, times) in ends {
        let name = end.name() + on;
        if !rig.has_memory(end.resident_bytes(), &name) {
            continue;
        }
        let mut steps = Steps::default();
        for _ in 0..*times {
            rig.interrupt.check()?;
            steps.note(&Taken::new(rig, unit, &region, *end)?);
            if let Some(flushes) = &mut flushes {
                steps.flushes.took(flushes.time()?);
            }
        }
        rows.extend(steps.rows(*end, &name));
    }
    Ok(())
}

impl Taken {
    /// Starts a primary in a process of its own, makes it fail, and takes over.
    fn new(rig: &Rig<'_>, unit: &MeasuredUnit, region: &Region<'_>, end: End) -> Result<Self, Failure> {
        let victim = region.primary_elsewhere(rig, end.resident_bytes(), matches!(end, End::Kept { .. }))?;
        Self::of(&victim, standing_by(unit, region)?, end)
    }

    /// Makes the primary in the process `victim` fail, and has `backup` take over.
    fn of(victim: &ChildProcess, mut backup: Backup, end: End) -> Result<Self, Failure> {
        // Wait until the backup has seen the primary alive for a while. If the machine is too busy
        // for that, a false suspicion serves as well as a true one.
        let settled = Instant::now() + SETTLED_WITHIN;
        while backup.await_failure(SEEN_ALIVE_FOR)?.is_some() && Instant::now() < settled {}
        let ended = Instant::now();
        victim.signal(end.signal())?;
        if backup.await_failure(PATIENCE)?.is_none() {
            return Err(Failure::new("a primary that has ended is not missed"));
        }
        let detected = Instant::now();
        let taken = backup.takeover(&takeover_options())?;
        taken.primary.append([1; 64])?.wait()?;
        let first_commit = Instant::now();
        taken.primary.close()?;
        Ok(Self {
            ended,
            detected,
            first_commit,
            certificate: taken.certificate,
        })
    }

    /// As [`new`](Self::new), from a primary that is killed.
    pub(super) fn from_killed(
        rig: &Rig<'_>,
        unit: &MeasuredUnit,
        region: &Region<'_>,
    ) -> Result<Self, Failure> {
        Self::new(rig, unit, region, End::Killed { resident_bytes: 0 })
    }

    /// From the detection of the failure to the first commit.
    pub(super) fn since_detection(&self) -> Duration {
        self.first_commit - self.detected
    }
}

impl Flushes {
    const NAME: &str = "twice raw TCP, pwrite, fdatasync";

    fn connect(peer: Contact) -> Result<Self, Failure> {
        Exchange::connect_durably(peer, AROUND_SET_BYTES + 64, ANSWER_HEADER_BYTES, JOURNAL_BYTES).map(Self)
    }

    fn time(&mut self) -> Result<Duration, Failure> {
        std::thread::sleep(SEEN_ALIVE_FOR);
        let began = Instant::now();
        self.0.turn()?;
        self.0.turn()?;
        Ok(began.elapsed())
    }
}

impl Steps {
    fn note(&mut self, taken: &Taken) {
        self.detect.took(taken.detected - taken.ended);
        self.from_end.took(taken.first_commit - taken.ended);
        self.from_detection.took(taken.since_detection());
        let certificate = &taken.certificate;
        self.fence.took(certificate.fence);
        self.read.took(certificate.read);
        self.persist.took(certificate.persist);
        self.resume.took(certificate.resume);
    }

    fn rows(self, end: End, name: &str) -> Vec<Row> {
        let steps = [
            (
                "from the end to the first commit",
                self.from_end,
                Some(end.target()),
            ),
            (
                "from the detection to the first commit",
                self.from_detection,
                Some(FROM_DETECTION),
            ),
            ("detect", self.detect, None),
            ("fence", self.fence, None),
            ("read", self.read, None),
            ("persist", self.persist, None),
            ("resume", self.resume, None),
        ];
        let flushes = self
            .flushes
            .summary(false)
            .map(|summary| (Flushes::NAME, summary));
        let row = |(step, samples, target): (&str, Samples, _)| {
            Some(Row {
                group: "takeover",
                case: format!("{name}: {step}"),
                unit: Unit::Microseconds,
                ours: samples.summary(false)?,
                baseline: flushes.filter(|_| target == Some(FROM_DETECTION)),
                target,
            })
        };
        steps.into_iter().filter_map(row).collect()
    }
}

impl End {
    fn resident_bytes(self) -> u64 {
        match self {
            Self::Killed { resident_bytes } | Self::Kept { resident_bytes } => resident_bytes,
            Self::Silent => 0,
        }
    }

    fn signal(self) -> Signal {
        match self {
            Self::Killed { .. } | Self::Kept { .. } => Signal::KILL,
            Self::Silent => Signal::STOP,
        }
    }

    fn target(self) -> Target {
        match self {
            Self::Killed { resident_bytes: 0 } | Self::Kept { .. } => AT_ONCE,
            _ => BY_HEARTBEAT,
        }
    }

    fn name(self) -> String {
        match self {
            Self::Killed { resident_bytes: 0 } => "killed".to_owned(),
            Self::Killed { resident_bytes } => format!("killed with {} resident", size(resident_bytes)),
            Self::Kept { resident_bytes } => {
                format!("killed with {} resident and a keeper", size(resident_bytes))
            }
            Self::Silent => "silent".to_owned(),
        }
    }
}
