//! `outlive save`: replaces a region's content with a snapshot.

use clap::Args;
use outlive::Primary;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::input::Payload;
use crate::invocation::Invocation;
use crate::mirrors::Demand;
use crate::open_args::OpenArgs;
use crate::{progress, views};

const EXAMPLES: &str = "\
Examples:
  outlive save orders -- tar c state
  outlive save orders -- bash -o pipefail -c 'pg_dump shop | zstd'
  outlive save orders state.tar";

/// Save a snapshot: it replaces what the region held
///
/// Returns when the snapshot is committed; prints its receipt. The words after -- are a program
/// that prints the snapshot: it is stored only if the program ends with 0. A pipe
/// (`tar c state | outlive save orders`) does not show whether the program before it finished or
/// failed, so half a snapshot may replace a whole one.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Save {
    /// The region
    name: String,
    #[command(flatten)]
    payload: Payload,
    /// Accept empty input, which is otherwise refused
    #[arg(long)]
    allow_empty: bool,
    /// Save only if the region's newest set has this sequence; with 0, only if the region is empty
    #[arg(long, value_name = "SEQUENCE")]
    if_sequence: Option<u64>,
    #[command(flatten)]
    demand: Demand,
    #[command(flatten)]
    opening: OpenArgs,
}

impl Save {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        // Checked before the input is read: the user must not send a gigabyte to a region that does
        // not exist or must not be replaced.
        let target = self.opening.connect(invocation, &self.name)?;
        let bytes = self.read(target.region.max_snapshot)?;
        let primary = self.opening.open(&target)?;
        self.check_unchanged(&primary)?;
        let mut receipt = progress::committed(&primary.save(bytes)?)?;
        let demanded = self.demand.wait(invocation, &primary, &mut receipt);
        primary.close()?;
        invocation
            .output
            .result(&views::receipt(&receipt), || receipt.to_string())?;
        demanded
    }

    /// Checked after this process became the region's owner. From here on another process must
    /// fence this one to change the region.
    fn check_unchanged(&self, primary: &Primary) -> Result<(), Failure> {
        let Some(expected) = self.if_sequence else {
            return Ok(());
        };
        let newest = primary.read_all()?.last_sequence();
        if newest == expected {
            return Ok(());
        }
        let holds = match newest {
            0 => "nothing".to_owned(),
            newest => format!("set {newest}"),
        };
        let message = format!(
            "the newest in region {} is {holds}, not set {expected}: nothing was stored; load it again",
            self.name
        );
        Err(Failure::new(Exit::Changed, message))
    }

    fn read(&self, limit_bytes: u64) -> Result<Vec<u8>, Failure> {
        let input = self.payload.open()?;
        let name = input.name();
        let limit = format!("a snapshot of region {} may have", self.name);
        let bytes = input
            .read_all(limit_bytes, &limit)
            .map_err(|failure| match failure.exit {
                Exit::Full => failure.and(&format!(
                    "`outlive region resize {} --max-snapshot BYTES` has it take larger ones",
                    self.name
                )),
                _ => failure,
            })?;
        if bytes.is_empty() && !self.allow_empty && !self.payload.names_nothing() {
            return Err(Failure::usage(format!(
                "{name} is empty: nothing was stored, and region {} keeps what it holds; to save a snapshot without a byte add \
                 --allow-empty",
                self.name
            )));
        }
        Ok(bytes)
    }
}
