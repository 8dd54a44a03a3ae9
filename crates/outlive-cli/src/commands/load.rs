//! `outlive load`: writes sets to standard output or into a folder.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use outlive::{Backup, LoadOptions, Set, SetKind, Sets};
use outlive_server::files::folder_of;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::moment::Moment;
use crate::output::{json_line, time};
use crate::terminal::harmless;
use crate::{contents, history, open_args, progress, views};

/// Bytes written between two updates of the progress bar.
const CHUNK_BYTES: usize = 1 << 20;

/// Load sets to standard output
///
/// Without options, it prints the newest snapshot as it was saved. Several sets are printed with
/// nothing between them. --lines ends each with a line feed, and --into writes each to a file.
/// --json prints one line for each, with the data as text, or in hexadecimal if it is not text.
#[derive(Debug, Args)]
pub(crate) struct Load {
    /// The region
    name: String,
    /// The updates after the newest snapshot
    #[arg(long, conflicts_with_all = ["all", "after", "sequence"])]
    updates: bool,
    /// All sets: the newest snapshot and the updates after it
    #[arg(long, conflicts_with_all = ["after", "sequence"])]
    all: bool,
    /// Every set after this sequence
    #[arg(long, value_name = "SEQUENCE", conflicts_with = "sequence")]
    after: Option<u64>,
    /// Every set since the last call with this file, which records the position. The first call
    /// loads everything
    #[arg(long, value_name = "FILE", conflicts_with_all = ["updates", "all", "after", "sequence", "cleared"])]
    since: Option<PathBuf>,
    /// One earlier set that is still kept
    #[arg(long)]
    sequence: Option<u64>,
    /// The last snapshot before this time, and with --all the updates up to it that are still kept.
    /// Examples: 2026-12-20T18:00, 2026-12-20, yesterday, "3h ago". A time is in UTC unless it ends
    /// with an offset such as +01:00. A set's time comes from the clock of the process that saved
    /// it
    #[arg(long, value_name = "TIME", value_parser = Moment::parse, conflicts_with_all = ["after", "sequence", "since", "cleared"])]
    at: Option<Moment>,
    /// The checkpoint that the last `outlive clear` hid
    #[arg(long, conflicts_with_all = ["after", "sequence"])]
    cleared: bool,
    /// End each set with a line feed
    #[arg(long, conflicts_with = "json")]
    lines: bool,
    /// Write each set to a file of its own in this folder: SEQUENCE.snapshot, SEQUENCE.update
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["lines", "json"])]
    into: Option<PathBuf>,
}

impl Load {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let mut backup = open_args::backup(&invocation.session()?, &self.name)?;
        contents::refuse_directory(&mut backup)?;
        if let Some(file) = &self.since {
            return self.load_since(invocation, &mut backup, file);
        }
        let options = LoadOptions {
            sequence: self.sequence,
            after: self.after,
            cleared: self.cleared,
        };
        if let Some(remark) = self.at.and_then(Moment::remark) {
            invocation.output.warn(&format!("--at {remark}"));
        }
        let spinner = progress::spinner("loading");
        let sets = match self.at {
            Some(at) => before(&mut backup, at.unix_ms),
            None => backup.load(&options),
        };
        spinner.finish_and_clear();
        let sets = match sets {
            Err(outlive::Error::NoSuchSet { region, sequence }) => {
                return Err(no_such_set(&mut backup, region, sequence));
            }
            Err(error @ outlive::Error::Corrupt { .. }) => {
                return Err(Failure::from(error).and(&format!(
                    "`outlive log {name}` shows what is still good, and `outlive load {name} --sequence NUMBER` loads one such set",
                    name = self.name
                )));
            }
            sets => sets?,
        };
        let chosen = self.choose(sets)?;
        self.put(invocation, &chosen)
    }

    /// Loads the sets after the position in the file, then updates the file. It is written last, so
    /// sets that were not output completely are loaded again.
    fn load_since(&self, invocation: &Invocation, backup: &mut Backup, file: &Path) -> Result<(), Failure> {
        match fs::read(file) {
            Ok(position) => backup.resume(&position).map_err(|error| {
                Failure::from(error).and(&format!("remove {} to load everything again", file.display()))
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Failure::file("read", file, &error)),
        }
        let mut sets = Vec::new();
        loop {
            let fresh = backup.read_new()?;
            for (value, text) in views::missing(&fresh) {
                if invocation.output.is_json() {
                    json_line(&value)?;
                } else {
                    // Standard output is reserved for the payloads.
                    let _ = writeln!(io::stderr(), "{text}");
                }
            }
            // A clear mark has no payload.
            let shown = |set: &Set| invocation.output.is_json() || set.kind != SetKind::Clear;
            sets.extend(fresh.sets.into_iter().filter(shown));
            if !fresh.more {
                break;
            }
        }
        self.put(invocation, &sets)?;
        let position = backup.position().expect("everything was read");
        write_whole(file, &position).map_err(|error| Failure::file("write", file, &error))
    }

    fn put(&self, invocation: &Invocation, sets: &[Set]) -> Result<(), Failure> {
        match &self.into {
            Some(folder) => write_files(folder, sets),
            None => self.print(invocation, sets),
        }
    }

    /// Selects the sets that the options ask for.
    fn choose(&self, sets: Sets) -> Result<Vec<Set>, Failure> {
        if self.updates {
            return Ok(sets.updates);
        }
        if self.all || self.after.is_some() || self.sequence.is_some() {
            return Ok(sets.snapshot.into_iter().chain(sets.updates).collect());
        }
        let holds_updates = !sets.updates.is_empty();
        let missing = || {
            let what = match self.at {
                Some(at) => format!("no snapshot from before {}", time(at.unix_ms)),
                None if self.cleared => "no cleared snapshot".to_owned(),
                None => "no snapshot".to_owned(),
            };
            let hint = if holds_updates {
                " (it holds updates: --updates or --all)"
            } else {
                ""
            };
            Failure::new(
                Exit::NoSuchSet,
                format!("region {} holds {what}{hint}", self.name),
            )
        };
        sets.snapshot.map(|set| vec![set]).ok_or_else(missing)
    }

    fn print(&self, invocation: &Invocation, sets: &[Set]) -> Result<(), Failure> {
        let total = sets.iter().map(|set| set.bytes.len() as u64).sum();
        let bar = progress::bytes("writing", Some(total));
        let mut out = BufWriter::new(io::stdout().lock());
        let write = |set: &Set| {
            if invocation.output.is_json() {
                let line = format!("{}\n", views::set_with_payload(set));
                return out.write_all(&harmless(line.as_bytes()));
            }
            for chunk in set.bytes.chunks(CHUNK_BYTES) {
                out.write_all(&harmless(chunk))?;
                bar.inc(chunk.len() as u64);
            }
            if self.lines {
                out.write_all(b"\n")?;
            }
            Ok(())
        };
        let written = sets.iter().try_for_each(write).and_then(|()| out.flush());
        bar.finish_and_clear();
        written.map_err(|error| Failure::output(&error))
    }
}

/// The state at that time. Updates to earlier snapshots are no longer stored.
fn before(backup: &mut Backup, unix_ms: u64) -> outlive::Result<Sets> {
    let mut sets = backup.load(&LoadOptions::default())?;
    sets.updates.retain(|set| set.unix_ms <= unix_ms);
    if sets.snapshot.as_ref().is_some_and(|set| set.unix_ms <= unix_ms) {
        return Ok(sets);
    }
    // The time is before the newest snapshot, or before a clear.
    let beginnings = history::beginnings(backup)?;
    match beginnings.iter().rfind(|set| set.unix_ms <= unix_ms) {
        Some(set) if set.kind == SetKind::Snapshot => history::load(backup, set.sequence),
        _ => {
            sets.snapshot = None;
            Ok(sets)
        }
    }
}

/// The error for a missing set. It says so if the log lists the number as a mark, which has no
/// payload.
fn no_such_set(backup: &mut Backup, region: String, sequence: u64) -> Failure {
    // The log only improves the message. If it cannot be read, return the plain error.
    let log = backup.log().unwrap_or_default();
    let mark = log
        .iter()
        .find(|set| set.sequence == sequence && matches!(set.kind, SetKind::Takeover | SetKind::Clear));
    match mark {
        None => outlive::Error::NoSuchSet { region, sequence }.into(),
        Some(mark) => Failure::new(
            Exit::NoSuchSet,
            format!(
                "set {sequence} of region {region} is a {} mark, without payload",
                mark.kind
            ),
        ),
    }
}

/// Replaces the file atomically: the old content survives a full disk or Ctrl-C.
fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // The default permissions of a new file; the process's umask applies.
    let mode = fs::Permissions::from_mode(0o666);
    let mut file = tempfile::Builder::new()
        .prefix(".outlive.")
        .permissions(mode)
        .tempfile_in(folder_of(path))?;
    file.write_all(bytes)?;
    file.persist(path)?;
    Ok(())
}

fn write_files(folder: &Path, sets: &[Set]) -> Result<(), Failure> {
    fs::create_dir_all(folder).map_err(|error| Failure::file("make the folder", folder, &error))?;
    for set in sets {
        let path = folder.join(format!("{:020}.{}", set.sequence, set.kind));
        write_whole(&path, &set.bytes).map_err(|error| Failure::file("write", &path, &error))?;
    }
    Ok(())
}
