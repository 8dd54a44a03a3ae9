//! `outlive append`: adds updates after the snapshot.

use std::sync::mpsc::TryRecvError;

use clap::Args;
use outlive::{Primary, Receipt};
use serde_json::json;

use crate::failure::Failure;
use crate::input::{Lines, Payload};
use crate::invocation::Invocation;
use crate::mirrors::Demand;
use crate::open_args::OpenArgs;
use crate::pipeline::Pipeline;
use crate::receipts::Receipts;
use crate::{progress, views};

const EXAMPLES: &str = "\
Examples:
  echo 'order 17 paid' | outlive append orders
  outlive append orders --lines -- ./export-changes --since yesterday";

/// Append an update to what the region holds
///
/// Returns when everything is committed, and prints a receipt. The words after -- are a program
/// that prints the update. Its output is stored only if it exits with 0, even with --lines.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Append {
    /// The region
    name: String,
    #[command(flatten)]
    payload: Payload,
    /// Store each line as an update of its own, without waiting for one before sending the next
    #[arg(long)]
    lines: bool,
    /// Print the receipt of each line as soon as it is committed, and no summary
    #[arg(long, requires = "lines")]
    receipts: bool,
    #[command(flatten)]
    demand: Demand,
    #[command(flatten)]
    opening: OpenArgs,
}

impl Append {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let target = self.opening.connect(invocation, &self.name)?;
        let input = self.payload.open()?;
        let limit = format!("region {} has", self.name);
        if self.lines {
            let lines = input.lines(target.region.size, &limit)?;
            let primary = self.opening.open(&target)?;
            return self.append_lines(
                invocation,
                lines,
                primary,
                Receipts::new(&target.session, &self.name),
            );
        }
        let bytes = input.read_all(target.region.size, &limit)?;
        let primary = self.opening.open(&target)?;
        let mut receipts = Receipts::new(&target.session, &self.name);
        let mut receipt = progress::committed(&primary.append(bytes)?)?;
        let demanded = self.demand.wait(invocation, &primary, &mut receipt);
        receipts.check_transport();
        primary.close()?;
        receipts.print(invocation.output, &receipt)?;
        demanded
    }

    fn append_lines(
        &self,
        invocation: &Invocation,
        lines: Lines,
        primary: Primary,
        receipts: Receipts<'_>,
    ) -> Result<(), Failure> {
        let mut appended = Pipeline::default();
        let result = self.append_all(invocation, lines, &primary, &mut appended, receipts);
        let demanded = match &mut appended.last {
            Some(last) => self.demand.wait(invocation, &primary, last),
            None => Ok(()),
        };
        let closed = primary.close();
        // Report what is committed even if the rest failed: the script needs it for its next
        // attempt.
        let sets = appended.sets;
        result.map_err(|failure| failure.and(&format!("{sets} lines before it are committed")))?;
        closed?;
        if self.receipts {
            return demanded;
        }
        let value = json!({
            "sets": sets,
            "bytes": appended.bytes,
            "first_sequence": appended.first_sequence,
            "last": appended.last.as_ref().map(views::receipt),
        });
        invocation.output.result(&value, || match &appended.last {
            None => "no lines, nothing appended".to_owned(),
            Some(last) => format!(
                "{sets} sets ({} bytes), sequences {} to {}, are {}",
                appended.bytes, appended.first_sequence, last.sequence, last.level
            ),
        })?;
        demanded
    }

    /// Appends each line. `commits` counts the committed ones, also after a failure.
    fn append_all(
        &self,
        invocation: &Invocation,
        lines: Lines,
        primary: &Primary,
        commits: &mut Pipeline,
        mut receipts: Receipts<'_>,
    ) -> Result<(), Failure> {
        let mut tell = |mut receipt: Receipt| match self.receipts {
            true => {
                self.demand.wait(invocation, primary, &mut receipt)?;
                receipts.check_transport();
                receipts.print(invocation.output, &receipt)
            }
            false => Ok(()),
        };
        let mut lines = lines.read_ahead(primary.usage().capacity)?;
        let mut appended = Ok(());
        while appended.is_ok() {
            let line = if commits.is_full() {
                Err(TryRecvError::Empty)
            } else {
                // Waiting for a set sends all appended sets. For receipts, append the lines that
                // are already there first, so that they go in the same batch.
                lines.next(!self.receipts || commits.is_empty())
            };
            match line {
                Ok(line) => {
                    let commit = line.and_then(|line| Ok(primary.append(line)?));
                    appended = commit.map(|commit| commits.add(commit));
                }
                Err(TryRecvError::Empty) => commits.next()?.map_or(Ok(()), &mut tell)?,
                Err(TryRecvError::Disconnected) => break,
            }
        }
        while let Some(receipt) = commits.next()? {
            tell(receipt)?;
        }
        appended
    }
}
