//! Work on files in the mount of `outlive run`, at level *persistent* and with a standby. The same
//! work in a file system that only passes through shows how much of the cost is FUSE's.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use fuser::BackgroundSession;
use outlive_harness::{Row, Samples, Summary, Target, Unit as Counts};

use crate::error::Result;
use crate::server::Server;
use crate::stage::{Stage, summary};
use crate::unit::Unit;
use crate::{file_work, pass_through, raw_store};

const PLAIN: &str = "the plain directory";

/// A case's name, its unit, and its target.
type Case = (&'static str, Counts, f64);

/// The directory of `outlive run`, one in FUSE alone, and a plain one.
struct Places {
    folders: [PathBuf; 3],
    _hosts: [Server; 2],
    _unit: Unit,
    _mounted: BackgroundSession,
}

impl Places {
    /// `flags` are for `outlive run`. See [`pass_through::mount`] for `store`.
    fn start(stage: &Stage<'_>, group: &str, flags: &[&str], store: Option<TcpStream>) -> Result<Self> {
        let [kept, passed, plain] =
            ["kept", "passed", "plain"].map(|name| stage.folder_of(&format!("{group}-{name}")));
        let folders = [kept?, passed?, plain?];
        // This needs root, and so does a mount of `outlive run` that this process can see.
        let mounted = pass_through::mount(&folders[1], store)?;
        let unit = Unit::start(stage, group, "4GiB")?;
        let mut idle = Command::new("sleep");
        let command = unit.keep_with(group, "persistent", flags, &folders[0], idle.arg("infinity"));
        let owner = Server::start(group, stage.folder, &command, "runs the program")?;
        unit.await_zeroed()?;
        Ok(Self {
            folders,
            _hosts: [unit.stand_by(stage, group, &idle)?, owner],
            _unit: unit,
            _mounted: mounted,
        })
    }
}

/// One writer that syncs each append, as a database does with its log.
pub(super) fn measure_append(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let places = Places::start(stage, "append", &[], Some(raw_store::start(stage.folder)?))?;
    // A round is short, and the disk's flushes vary much.
    let (rounds, unit) = (3 * stage.rounds(), Counts::PerSecond);
    let [ours, raw, plain] = stage.compare(places.folders.each_ref(), rounds, unit, |folder| {
        file_work::append(folder, 1, true, stage.round_time())
    })?;
    let row = |baseline, target| Row {
        group: "append",
        case: "1 thread appends 100 B and syncs".to_owned(),
        unit,
        ours,
        baseline: Some(baseline),
        target,
    };
    Ok(vec![
        row(
            ("FUSE alone and a raw persistent commit", raw),
            Some(Target::times(0.85)),
        ),
        row((PLAIN, plain), None),
    ])
}

pub(super) fn measure_small(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let files = if stage.quick { 500 } else { 5000 };
    file_work::pack(stage.folder, files)?;
    let cases = [
        ("8 threads append 100 B and sync", Counts::PerSecond, 0.9),
        ("writes of 100 B without sync", Counts::PerSecond, 0.5),
        ("untar of small files", Counts::PerSecond, 0.4),
        ("rm -rf of them", Counts::PerSecond, 0.4),
    ];
    measure(stage, "files", cases, |folder| {
        let flushed = |rate: Result<f64>| flush(stage, folder).and(rate);
        let run = |program, arguments: [&str; 2]| {
            file_work::command(Command::new(program).args(arguments).current_dir(folder), files)
        };
        Ok([
            flushed(file_work::append(folder, 8, true, 2 * stage.round_time()))?,
            flushed(file_work::append(folder, 1, false, stage.round_time()))?,
            flushed(run("tar", ["xf", "../tree.tar"]))?,
            flushed(run("rm", ["-rf", "tree"]))?,
        ])
    })
}

/// The tree is this host's `/usr/include`, so its files are not chosen for the benchmark.
pub(super) fn measure_tools(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let (appends, transactions) = if stage.quick { (2000, 100) } else { (100_000, 5000) };
    let tree = if stage.quick { "linux/netfilter" } else { "." };
    let files = file_work::pack_headers(stage.folder, tree)?;
    let inserts = "insert into t values (randomblob(100));\n".repeat(transactions as usize);
    let script =
        format!("pragma journal_mode = wal; pragma synchronous = normal; create table t (a);\n{inserts}");
    fs::write(stage.folder.join("inserts.sql"), script)?;
    let cases = [
        ("appends of 100 B", Counts::PerSecond, 0.4),
        ("SQLite with NORMAL, transactions", Counts::PerSecond, 0.4),
        ("unpacking a tree of headers", Counts::PerSecond, 0.15),
        ("reading it for the first time", Counts::PerSecond, 0.3),
        ("git add and commit", Counts::PerSecond, 0.4),
        ("git status", Counts::PerSecond, 0.5),
    ];
    measure(stage, "tools", cases, |folder| {
        let run = |script: &str, count| {
            let rate = file_work::command(Command::new("sh").args(["-c", script]).current_dir(folder), count);
            flush(stage, folder).and(rate)
        };
        let git = "git -C tree -c user.name=bench -c user.email=bench@example.com -c gc.auto=0";
        run(&format!("mkdir tree && {git} init"), 0)?;
        let rates = [
            run(
                &format!("yes | dd of=log iflag=fullblock bs=100 count={appends}"),
                appends,
            )?,
            run("sqlite3 db < ../inserts.sql", transactions)?,
            run("tar xf ../headers.tar -C tree", files)?,
            run("find tree -type f -exec cat {} + > /dev/null", files)?,
            run(&format!("{git} add . && {git} commit -q -m all"), files)?,
            run(&format!("{git} status"), files)?,
        ];
        run("rm -r tree log db", 0).map(|_| rates)
    })
}

pub(super) fn measure_bulk(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let pieces = if stage.quick { 50 } else { 477 };
    let cases = [
        ("500 MB written and synced", Counts::BytesPerSecond, 0.8),
        ("500 MB read", Counts::BytesPerSecond, 0.9),
        ("500 MB read again", Counts::BytesPerSecond, 0.9),
    ];
    measure(stage, "bulk", cases, |folder| {
        let large = folder.join("large");
        let written = file_work::write(&large, pieces)?;
        flush(stage, folder)?;
        let rates = [
            written,
            file_work::read(&large, pieces)?,
            file_work::read(&large, pieces)?,
        ];
        fs::remove_file(large)?;
        flush(stage, folder).map(|()| rates)
    })
}

/// No snapshot is due during most of these writes. So they show what large writes could reach if
/// their bytes skipped the journal.
pub(super) fn measure_bulk_once(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let (group, unit) = ("bulk-once", Counts::BytesPerSecond);
    let places = Places::start(stage, group, &["--size", "3584MiB"], None)?;
    let sides = stage.compare(places.folders.each_ref(), 3 * stage.rounds(), unit, |folder| {
        let large = folder.join("large");
        let written = file_work::write(&large, 64)?;
        fs::remove_file(large)?;
        flush(stage, folder).map(|()| written)
    })?;
    Ok(rows(group, "64 MiB written and synced", unit, sides, 0.55).into())
}

/// `round` works in one folder, and returns a rate for each case.
fn measure<const N: usize>(
    stage: &Stage<'_>,
    group: &'static str,
    cases: [Case; N],
    round: impl Fn(&Path) -> Result<[f64; N]>,
) -> Result<Vec<Row>> {
    let places = Places::start(stage, group, &[], None)?;
    let mut found = cases.map(|_| <[Samples; 3]>::default());
    for _ in 0..stage.rounds() {
        for (side, folder) in places.folders.iter().enumerate() {
            for (samples, rate) in found.iter_mut().zip(round(folder)?) {
                samples[side].push(rate);
            }
        }
    }
    let cases = cases.into_iter().zip(found);
    let rows = cases.flat_map(|((case, unit, target), sides)| {
        rows(
            group,
            case,
            unit,
            sides.map(|samples| summary(samples, unit)),
            target,
        )
    });
    Ok(rows.collect())
}

/// Compares `outlive run` and plain FUSE with the plain directory.
pub(super) fn rows(
    group: &'static str,
    case: &str,
    unit: Counts,
    [kept, passed, plain]: [Summary; 3],
    target: f64,
) -> [Row; 2] {
    let row = |case, ours, target| Row {
        group,
        case,
        unit,
        ours,
        baseline: Some((PLAIN, plain)),
        target,
    };
    [
        row(case.to_owned(), kept, Some(Target::times(target))),
        row(format!("{case}: FUSE alone"), passed, None),
    ]
}

/// Keeps a case from paying for what the one before has left to write.
fn flush(stage: &Stage<'_>, folder: &Path) -> Result<()> {
    File::create(folder.join("flushed"))?.sync_all()?;
    rustix::fs::syncfs(File::open(stage.folder)?).map_err(std::io::Error::from)?;
    stage.check()
}
