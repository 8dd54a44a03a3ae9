//! What a large state costs while it grows, starts and switches over.

mod filler;
mod growth;
mod store;

use std::num::{NonZeroU16, NonZeroUsize};
use std::time::Duration;

use clap::{Args, ValueEnum};
use outlive_harness::{Row, Summary, Target, Unit as Counts};

use self::filler::Filler;
use super::Zones;
use super::resync::or_all;
use crate::error::Result;
use crate::groups::name;

const MB: usize = 1_000_000;
const LONGEST_WAIT: Duration = Duration::from_millis(250);
const FILL_WAIT: &str = "fill: longest wait";
const FILL_TIME: &str = "fill: time";

/// Options of the group `size`.
#[derive(Args, Debug)]
#[command(next_help_heading = "For the group size")]
pub(crate) struct Amounts {
    /// What to fill; default: all
    #[arg(long, value_enum, value_delimiter = ',', requires = "zones")]
    parts: Vec<Part>,
    /// How much data each part gets; default: 200, or 10 with --quick
    #[arg(long, value_name = "MB", requires = "zones")]
    state: Option<NonZeroU16>,
    /// The length of a value in Redis and the pair
    #[arg(long, value_name = "BYTES", default_value = "10000", requires = "zones")]
    value: NonZeroUsize,
    /// Leave out what follows the fill of Redis and the pair
    #[arg(long, requires = "zones")]
    only_fill: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Redis with a replica, as the baseline of the pair
    Redis,
    /// `outlive kv`
    Pair,
    /// A directory of `outlive run`
    Directory,
    /// A heap, whose owner has the build of this driver
    Heap,
}

pub(crate) fn measure(zones: &Zones<'_>, amounts: &Amounts, rows: &mut Vec<Row>) -> Result<()> {
    let usual_mb = if zones.stage.quick { 10 } else { 200 };
    let state_mb = amounts.state.map_or(usual_mb, |mb| mb.get().into());
    let filler = Filler::new(state_mb * MB, amounts.value.get());
    let mut of_redis = Vec::new();
    for &part in Part::value_variants()
        .iter()
        .filter(|part| or_all(&amounts.parts).contains(part))
    {
        let (rows, theirs) = match part {
            Part::Redis => (&mut of_redis, &[][..]),
            Part::Pair => (&mut *rows, &of_redis[..]),
            Part::Directory | Part::Heap => (&mut *rows, &[][..]),
        };
        let figures = &mut Figures { part, rows, theirs };
        match part {
            Part::Redis => store::redis(zones, &filler, amounts.only_fill, figures),
            Part::Pair => store::pair(zones, &filler, amounts.only_fill, figures),
            Part::Directory => growth::directory(zones, state_mb, figures),
            Part::Heap => growth::heap(zones, state_mb, figures),
        }?;
    }
    Ok(())
}

/// Prints the figures of one part as they come, and keeps them for the table.
struct Figures<'a> {
    part: Part,
    rows: &'a mut Vec<Row>,
    theirs: &'a [Row],
}

impl Figures<'_> {
    fn time(&mut self, case: &str, time: Duration, most: Option<Duration>) {
        let micros = |time: Duration| time.as_secs_f64() * 1e6;
        self.add(case, Counts::Microseconds, micros(time), most.map(micros));
    }

    fn bytes(&mut self, case: &str, bytes: u64, most: Option<u64>) {
        self.add(case, Counts::Bytes, bytes as f64, most.map(|most| most as f64));
    }

    fn takeovers(&mut self, count: u64) {
        self.add("fill: takeovers", Counts::Count, count as f64, Some(0.0));
    }

    fn add(&mut self, case: &str, unit: Counts, figure: f64, most: Option<f64>) {
        let theirs = self.theirs.iter().find(|row| row.case.ends_with(case));
        let case = format!("{}, {case}", name(&self.part));
        match unit {
            Counts::Microseconds => eprintln!("{case}: {:.0} ms", figure / 1e3),
            Counts::Bytes => eprintln!("{case}: {:.0} MB", figure / 1e6),
            _ => eprintln!("{case}: {figure}"),
        }
        self.rows.push(Row {
            group: "size",
            case,
            unit,
            ours: Summary::of_one(figure),
            baseline: theirs.map(|row| ("Redis, always, a replica", row.ours)),
            target: most.map(|p99| Target::Within { p50: None, p99 }),
        });
    }
}
