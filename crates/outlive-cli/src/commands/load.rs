//! `outlive load`: writes sets to standard output or into a folder.

mod printing;

use std::fs;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use outlive::{Backup, SetKind};
use outlive_identity::durable::{self, Mode, Replacement};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::fetch::{self, Follower, Item, Stash, Wanted};
use crate::invocation::Invocation;
use crate::moment::Moment;
use crate::output::{self, json_line, time};
use crate::spool::Stream;
use crate::terminal::harmless;
use crate::{contents, progress, views};

/// Load sets to standard output
///
/// Without options, it prints the newest snapshot as it was saved. Several sets are printed with
/// nothing between them. --lines ends each with a line feed, and --into writes each to a file.
/// --json prints one line for each, with the data as text, or in hexadecimal if it is not text.
///
/// Nothing is printed before all sets are verified. Beyond 32 MiB, they wait in a temporary file in
/// TMPDIR, or else in /var/tmp.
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
    /// Examples: 2026-12-20T18:00+01:00, yesterday, "3h ago". Where local time is not UTC,
    /// a time must end with an offset, such as +01:00 or Z. A set's time comes from the clock of
    /// the process that saved it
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
        let mut backup = fetch::open(&invocation.session()?, &self.name)?;
        contents::refuse_directory(&mut backup)?;
        if let Some(file) = &self.since {
            return self.load_since(invocation, &mut backup, file);
        }
        if let Some(remark) = self.at.and_then(Moment::remark) {
            invocation.output.warn(&format!("--at {remark}"));
        }
        let spinner = progress::spinner("loading");
        let keeps = |item: &Item| self.is_chosen(item);
        let mut sets = Stash::new(invocation.output, &keeps);
        let read = self.read(&mut backup, &mut sets);
        spinner.finish_and_clear();
        let holds_updates = match read {
            Err(outlive::Error::NoSuchSet { region, sequence }) => {
                return Err(no_such_set(&mut backup, region, sequence));
            }
            Err(error @ outlive::Error::Corrupt { .. }) => {
                return Err(Failure::from(error).and(&format!(
                    "`outlive log {name}` shows what is still good, and `outlive load {name} --sequence NUMBER` loads one such set",
                    name = self.name
                )));
            }
            read => read?,
        };
        if sets.end() == 0 && self.wants_only_snapshot() {
            return Err(self.no_snapshot(holds_updates));
        }
        self.put(invocation, &mut sets)
    }

    /// Reads the state or the set that the options name. Returns whether the state has updates.
    fn read(&self, backup: &mut Backup, sets: &mut Stash<'_>) -> outlive::Result<bool> {
        if let Some(sequence) = self.sequence {
            return fetch::set(backup, sequence, sets).map(|()| false);
        }
        let wanted = if self.cleared {
            Wanted::Cleared
        } else {
            Wanted::Current
        };
        let state = fetch::state(backup, wanted, sets)?;
        if self.at.is_some() && !state.snapshot.is_some_and(|it| self.is_in_time(it.unix_ms)) {
            // The time is before the newest snapshot, or before a clear. Updates to earlier
            // snapshots are no longer stored.
            let begins = |it: &Item| {
                matches!(it.kind, SetKind::Snapshot | SetKind::Clear) && self.is_in_time(it.unix_ms)
            };
            if let Some(earlier) = fetch::last(backup, &begins)?.filter(|it| it.kind == SetKind::Snapshot) {
                sets.truncate(0)?;
                return fetch::set(backup, earlier.sequence, sets).map(|()| false);
            }
        }
        Ok(state.updated_ms.is_some_and(|unix_ms| self.is_in_time(unix_ms)))
    }

    fn is_chosen(&self, item: &Item) -> bool {
        let has_kind = match item.kind {
            SetKind::Snapshot => !self.updates,
            _ => !self.wants_only_snapshot(),
        };
        has_kind && self.is_in_time(item.unix_ms) && Some(item.sequence) > self.after
    }

    fn is_in_time(&self, unix_ms: u64) -> bool {
        self.at.is_none_or(|at| unix_ms <= at.unix_ms)
    }

    fn wants_only_snapshot(&self) -> bool {
        !self.updates && !self.all && self.after.or(self.sequence).is_none()
    }

    /// Loads the sets after the position in the file, then updates the file. It is written after
    /// the sets are durable, so sets that were not output completely are loaded again.
    fn load_since(&self, invocation: &Invocation, backup: &mut Backup, file: &Path) -> Result<(), Failure> {
        let mut follower = match fs::read(file) {
            Ok(position) => Follower::resumed(backup, &position).map_err(|error| {
                Failure::from(error).and(&format!("remove {} to load everything again", file.display()))
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Follower::new(),
            Err(error) => return Err(Failure::file("read", file, &error)),
        };
        // A clear mark has no payload.
        let is_shown = |item: &Item| invocation.output.is_json() || item.kind != SetKind::Clear;
        let mut sets = Stash::new(invocation.output, &is_shown);
        loop {
            let fresh = follower.read_new(backup, &mut sets)?;
            for (value, text) in views::missing(&fresh) {
                if invocation.output.is_json() {
                    json_line(&value)?;
                } else {
                    // Standard output is reserved for the payloads.
                    let _ = writeln!(io::stderr(), "{text}");
                }
            }
            if !fresh.more {
                break;
            }
        }
        self.put(invocation, &mut sets)?;
        if self.into.is_none() {
            let advice = format!(
                "{} is unchanged, so the next call loads these sets again",
                file.display()
            );
            output::require_delivery().map_err(|failure| failure.and(&advice))?;
        }
        let position = backup.position().expect("everything was read");
        durable::replace(file, &position, Mode::Usual).map_err(|error| Failure::file("write", file, &error))
    }

    fn put(&self, invocation: &Invocation, sets: &mut Stash<'_>) -> Result<(), Failure> {
        match &self.into {
            Some(folder) => write_files(folder, sets),
            None => self.print(invocation, sets),
        }
    }

    fn no_snapshot(&self, holds_updates: bool) -> Failure {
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
    }

    fn print(&self, invocation: &Invocation, sets: &mut Stash<'_>) -> Result<(), Failure> {
        let bar = progress::bytes("writing", Some(sets.end()));
        let mut out = BufWriter::new(Stream::Out);
        let mut write = |bytes: &[u8]| {
            bar.inc(bytes.len() as u64);
            out.write_all(&harmless(bytes))
                .map_err(|error| Failure::output(&error))
        };
        let written = sets.each(|item, mut payload| {
            if output::is_closed() {
                return Ok(());
            }
            if invocation.output.is_json() {
                return printing::json(&item, &mut payload, &mut write);
            }
            printing::bytes(&item, &mut payload, &mut write)?;
            if self.lines { write(b"\n") } else { Ok(()) }
        });
        bar.finish_and_clear();
        written?;
        out.flush().map_err(|error| Failure::output(&error))
    }
}

/// The error for a missing set. It says so if the log lists the number as a mark, which has no
/// payload.
fn no_such_set(backup: &mut Backup, region: String, sequence: u64) -> Failure {
    let is_mark =
        |it: &Item| it.sequence == sequence && matches!(it.kind, SetKind::Takeover | SetKind::Clear);
    // The log only improves the message. If it cannot be read, return the plain error.
    match fetch::last(backup, &is_mark).unwrap_or_default() {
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

/// Returns when all files survive a power cut.
fn write_files(folder: &Path, sets: &mut Stash<'_>) -> Result<(), Failure> {
    durable::create_folder(folder, 0o777)
        .map_err(|error| Failure::file("make the folder", folder, &error))?;
    sets.each(|item, mut payload| {
        let path = folder.join(format!("{:020}.{}", item.sequence, item.kind));
        let failed = |error| Failure::file("write", &path, &error);
        let mut new = Replacement::begin(&path, Mode::Usual).map_err(failed)?;
        printing::bytes(&item, &mut payload, &mut |bytes| {
            new.file().write_all(bytes).map_err(failed)
        })?;
        new.rename().map_err(failed)
    })?;
    durable::sync_folder(folder).map_err(|error| Failure::file("sync", folder, &error))
}
