//! Kills a primary in the middle of its writes, again and again, and counts what was lost.
//!
//! The unit, the primary and the backup process are three real processes. The state is a number:
//! an update adds one to it, and a snapshot has all of it. The primary prints each number once it
//! is committed, which is its acknowledgement.
//!
//! With `--with-bug`, the primary commits only every second write, and the count must show that.

use std::error::Error;
use std::io::{self, BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use outlive::{BackupOptions, RegionSpec, Set, SetKind, TakeoverOptions};
use outlive_embedded::{Options, open};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const REGION: &str = "count";
const KILLS: u32 = 8;
const WRITES_FOR: Duration = Duration::from_secs(1);
/// A snapshot makes room in the journal.
const SAVE_EVERY: u64 = 1000;
const UNIT: Options = Options {
    size: 32 << 20,
    linger: Duration::ZERO,
};

fn main() -> ExitCode {
    outlive_embedded::init();
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let outcome = match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] | ["--with-bug"] => kill_primaries(&arguments),
        ["member", folder, bug @ ..] => be_member(folder.as_ref(), !bug.is_empty()),
        _ => Err("the only option is --with-bug".into()),
    };
    outcome.map_or_else(
        |error| {
            eprintln!("takeover: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

/// Follows the primary, takes over when that has failed, and writes until it is killed.
fn be_member(folder: &Path, has_bug: bool) -> Result<()> {
    let (unit, mut output) = (open(folder, &UNIT)?, io::stdout());
    // The unit reports a kill at once. A busy machine must not look like a failure.
    let options = BackupOptions {
        suspect_after: Duration::from_secs(10),
        ..BackupOptions::default()
    };
    let mut backup = unit.session().backup_with(REGION, &options)?;
    let mut count = apply(0, &backup.read_new()?.sets)?;
    writeln!(output, "{count}")?;
    let has_primary = backup.region().owner_alive;
    while has_primary && backup.await_failure(Duration::from_millis(10))?.is_none() {
        count = apply(count, &backup.read_new()?.sets)?;
    }
    let taken = backup.takeover(&TakeoverOptions::owner("the example"))?;
    count = apply(count, &taken.unread)?;
    loop {
        count += 1;
        if count % SAVE_EVERY == 0 {
            taken.primary.save(count.to_le_bytes().to_vec())?.wait()?;
        } else if !(has_bug && count % 2 == 1) {
            taken.primary.append(b"add one")?.wait()?;
        }
        writeln!(output, "{count}")?;
    }
}

fn apply(count: u64, sets: &[Set]) -> Result<u64> {
    sets.iter().try_fold(count, |count, set| match set.kind {
        SetKind::Snapshot => Ok(u64::from_le_bytes(set.bytes[..].try_into()?)),
        SetKind::Update => Ok(count + 1),
        _ => Ok(count),
    })
}

fn kill_primaries(options: &[String]) -> Result<()> {
    // Beside this program, because a unit refuses a temporary folder that is in memory.
    let folder = tempfile::tempdir_in(std::env::current_exe()?.with_file_name(""))?;
    let unit = open(folder.path(), &UNIT)?;
    unit.session()
        .create(REGION, &RegionSpec::checkpoint(UNIT.size / 4))?;
    let start = || Member::start(folder.path(), options);
    let mut primary = start()?;
    let (mut acknowledged, mut lost) = (primary.next()?, 0);
    for kill in 1..=KILLS {
        let (mut backup, began) = (start()?, Instant::now());
        while began.elapsed() < WRITES_FOR {
            acknowledged = primary.next()?;
        }
        let killed = Instant::now();
        primary.process.kill()?;
        let (first, gap) = (backup.next()?, killed.elapsed());
        // What the primary had printed before its end counts, too.
        while let Ok(count) = primary.next() {
            acknowledged = count;
        }
        let missing = acknowledged.saturating_sub(first - 1);
        println!(
            "kill {kill} after {acknowledged} writes: the next was committed in {gap:.1?}, {missing} lost"
        );
        (primary, lost) = (backup, lost + missing);
    }
    println!("{KILLS} kills, {acknowledged} acknowledged writes, {lost} lost");
    match lost {
        0 => Ok(()),
        _ => Err("acknowledged writes were lost".into()),
    }
}

/// A process that runs [`be_member`].
struct Member {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Member {
    /// Returns when it has read the state.
    fn start(folder: &Path, options: &[String]) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("member").arg(folder).args(options);
        let mut process = command.stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(process.stdout.take().ok_or("a member has no output")?).lines();
        let mut member = Self { process, lines };
        member.next()?;
        Ok(member)
    }

    /// The next number that it prints.
    fn next(&mut self) -> Result<u64> {
        Ok(self.lines.next().ok_or("a member has ended")??.parse()?)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}
