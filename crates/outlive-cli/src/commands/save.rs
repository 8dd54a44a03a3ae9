//! `outlive save`: replaces a region's content with a snapshot.

use clap::Args;
use outlive::writing::SaveOptions;
use outlive::{Primary, Receipt, Session};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::fetch::{self, Stash, Wanted};
use crate::input::{Input, Payload};
use crate::invocation::Invocation;
use crate::mirrors::Demand;
use crate::open_args::OpenArgs;
use crate::output::Output;
use crate::progress;
use crate::receipts::Receipts;
use crate::scratch::Scratch;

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
/// failed, so it needs --trust-pipe unless the region is empty.
///
/// The input is read to its end before the region is changed. Beyond 32 MiB, a named file is read
/// twice, and other input waits in a temporary file in TMPDIR, or else in /var/tmp.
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
    /// Let input from a pipe replace what the region holds, although it may be incomplete
    #[arg(long, env = "OUTLIVE_TRUST_PIPE", value_parser = clap::builder::FalseyValueParser::new())]
    trust_pipe: bool,
    /// Save only if the newest set with data has this sequence; with 0, only if the region is empty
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
        let input = self.payload.open()?;
        let needs_empty = input.is_pipe() && !self.trust_pipe;
        let check_pipe = || match needs_empty {
            true => self.check_empty(&target.session, invocation.output),
            false => Ok(()),
        };
        check_pipe()?;
        let (name, bytes) = self.read(input, target.region.max_snapshot, invocation.output)?;
        let primary = self.opening.open(&target)?;
        // Another process may have written while the input was read.
        check_pipe()?;
        self.check_unchanged(&target.session, invocation.output)?;
        let mut receipts = Receipts::new(&target.session, &self.name);
        let mut receipt = store(&primary, &name, bytes)?;
        let demanded = self.demand.wait(invocation, &primary, &mut receipt);
        receipts.check_transport();
        primary.close()?;
        receipts.print(invocation.output, &receipt)?;
        demanded
    }

    fn check_empty(&self, session: &Session, output: Output) -> Result<(), Failure> {
        if self.newest(session, output)? == 0 {
            return Ok(());
        }
        let message = format!(
            "a pipe does not show whether its writer has failed halfway, so region {0} keeps what it holds: run `outlive save {0} -- COMMAND`, name a file, or add --trust-pipe",
            self.name
        );
        Err(Failure::new(Exit::NotConfirmed, message))
    }

    /// The sequence of the region's newest set, or 0 if it is empty.
    fn newest(&self, session: &Session, output: Output) -> Result<u64, Failure> {
        let (mut backup, mut nothing) = (fetch::open(session, &self.name)?, Stash::new(output, &|_| false));
        Ok(fetch::state(&mut backup, Wanted::Current, &mut nothing)?.last_sequence)
    }

    /// Checked after this process became the region's owner. From here on another process must
    /// fence this one to change the region.
    fn check_unchanged(&self, session: &Session, output: Output) -> Result<(), Failure> {
        let Some(expected) = self.if_sequence else {
            return Ok(());
        };
        let newest = self.newest(session, output)?;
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

    /// Returns the input's name and its bytes.
    fn read(&self, input: Input, limit_bytes: u64, output: Output) -> Result<(String, Scratch), Failure> {
        let name = input.name();
        let limit = format!("a snapshot of region {} may have", self.name);
        let bytes = input
            .read_large(limit_bytes, &limit, output)
            .map_err(|failure| match failure.exit {
                Exit::Full => failure.and(&format!(
                    "`outlive region resize {} --max-snapshot BYTES` has it take larger ones",
                    self.name
                )),
                _ => failure,
            })?;
        if bytes.len() == 0 && !self.allow_empty && !self.payload.names_nothing() {
            return Err(Failure::usage(format!(
                "{name} is empty: nothing was stored, and region {} keeps what it holds; to save a snapshot without a byte add \
                 --allow-empty",
                self.name
            )));
        }
        Ok((name, bytes))
    }
}

fn store(primary: &Primary, input: &str, mut bytes: Scratch) -> Result<Receipt, Failure> {
    if let Some(bytes) = bytes.take_small() {
        return Ok(progress::committed(&primary.save(bytes)?)?);
    }
    let bar = progress::bytes("committing", Some(bytes.len()));
    let saved = primary.save_from(bytes.len(), &SaveOptions::default(), |offset, into| {
        bar.set_position(offset);
        bytes.read(offset, into).map_err(|error| {
            let message = format!(
                "cannot read {input} a second time: {error}; region {} keeps its state",
                primary.name()
            );
            Failure::new(Exit::Failure, message)
        })
    });
    bar.finish_and_clear();
    saved
}
