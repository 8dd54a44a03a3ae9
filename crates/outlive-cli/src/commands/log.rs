//! `outlive log`: lists every set of a region and whether it verifies.

use std::io::{self, BufWriter, Write};

use clap::Args;
use outlive::reading::{Finding, SetInfo};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::time;
use crate::spool::Stream;
use crate::{open_args, views};

const HEADINGS: [&str; 6] = ["sequence", "kind", "generation", "bytes", "time", "seal"];

/// List every set of a region
///
/// Lists every set that is still kept, including earlier snapshots, with its kind, generation,
/// sequence, size and time, and whether its checksum (the seal) is correct. Exits with code 11 if a
/// committed set is damaged.
#[derive(Debug, Args)]
pub(crate) struct Log {
    /// The region
    name: String,
}

impl Log {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let sets = open_args::backup(&invocation.session()?, &self.name)?.log()?;
        let mut out = BufWriter::new(Stream::Out);
        let written = match invocation.output.is_json() {
            true => sets
                .iter()
                .try_for_each(|set| writeln!(out, "{}", views::set_info(set))),
            false => write_table(&mut out, &sets),
        };
        written
            .and_then(|()| out.flush())
            .map_err(|error| Failure::output(&error))?;
        let corrupt = |set: &&SetInfo| matches!(set.finding, Finding::Corrupt { .. });
        match sets.iter().find(corrupt) {
            None => Ok(()),
            Some(set) => {
                let message = format!(
                    "region {name}: set {} is corrupt; `outlive save {name} --accept-loss` replaces what the region holds",
                    set.sequence,
                    name = self.name
                );
                Err(Failure::new(Exit::Corrupt, message))
            }
        }
    }
}

/// Writes row by row. A [table](crate::output::table) in memory takes 2 kB for each set, and a
/// region can have millions.
fn write_table(out: &mut impl Write, sets: &[SetInfo]) -> io::Result<()> {
    if sets.is_empty() {
        return writeln!(out, "no sets");
    }
    let rows = std::iter::once(HEADINGS.map(str::to_owned)).chain(sets.iter().map(row));
    let widths = rows.clone().fold([0; HEADINGS.len()], |widths, row| {
        std::array::from_fn(|column| widths[column].max(row[column].len()))
    });
    for [cells @ .., last] in rows {
        for (cell, width) in cells.iter().zip(widths) {
            write!(out, " {cell:width$} ")?;
        }
        writeln!(out, " {last}")?;
    }
    Ok(())
}

fn row(set: &SetInfo) -> [String; HEADINGS.len()] {
    let finding = match &set.finding {
        Finding::Corrupt { offset } => format!("corrupt at offset {offset}"),
        other => views::finding(other).to_owned(),
    };
    // The header of a broken set may be lost, too.
    let unless_lost = |value: u64, text: String| {
        let lost = value == 0 && set.finding != Finding::Verified;
        if lost { "-".to_owned() } else { text }
    };
    [
        set.sequence.to_string(),
        set.kind.to_string(),
        unless_lost(set.generation, set.generation.to_string()),
        unless_lost(set.bytes, set.bytes.to_string()),
        unless_lost(set.unix_ms, time(set.unix_ms)),
        finding,
    ]
}
