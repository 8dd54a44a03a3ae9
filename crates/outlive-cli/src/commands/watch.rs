//! `outlive watch`: prints sets as they arrive, and reports gaps between them.

use std::time::Duration;

use clap::Args;
use outlive::{Fresh, Set};

use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::output::{is_closed, json_line, raw, time};
use crate::quantity::parse_time;
use crate::terminal::harmless;
use crate::{open_args, views};

/// Print sets as they arrive
///
/// Begins with what the region holds. Sets that were overwritten before they were read are a gap,
/// and are printed as such; so are sets that the unit has lost since they were printed. Ends with
/// Ctrl-C, or after --count sets.
#[derive(Debug, Args)]
pub(crate) struct Watch {
    /// The region
    name: String,
    /// How often to poll for new sets
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = parse_time)]
    every: Duration,
    /// Exit after this many sets
    #[arg(long)]
    count: Option<u64>,
    /// Print what is in the sets, too
    #[arg(long)]
    payload: bool,
}

impl Watch {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let interrupt = Interrupt::catch()?;
        let mut backup = open_args::backup(&invocation.session()?, &self.name)?;
        let mut left = self.count.unwrap_or(u64::MAX);
        let mut fresh = Fresh::default();
        while left > 0 && !interrupt.is_set() && !is_closed() {
            backup.read_new_into(&mut fresh)?;
            self.print(invocation, &fresh, &mut left)?;
            if !fresh.more && left > 0 {
                interrupt.pause(self.every);
            }
        }
        Ok(())
    }

    fn print(&self, invocation: &Invocation, fresh: &Fresh, left: &mut u64) -> Result<(), Failure> {
        for (value, text) in views::missing(fresh) {
            invocation.output.result(&value, || text)?;
        }
        for set in &fresh.sets {
            if *left == 0 {
                break;
            }
            *left -= 1;
            if invocation.output.is_json() {
                json_line(&if self.payload {
                    views::set_with_payload(set)
                } else {
                    views::set(set)
                })?;
            } else {
                raw(&harmless(format!("{}\n", self.text(set)).as_bytes()))?;
            }
        }
        Ok(())
    }

    fn text(&self, set: &Set) -> String {
        let about = format!(
            "{} {} {} generation {} {} bytes",
            time(set.unix_ms),
            set.sequence,
            set.kind,
            set.generation,
            set.bytes.len()
        );
        if !self.payload {
            return about;
        }
        match std::str::from_utf8(&set.bytes) {
            Ok(text) => format!("{about}: {text}"),
            Err(_) => format!("{about}: {}", hex::encode(&set.bytes)),
        }
    }
}
