//! `outlive region read` and `region write`: the bytes of a raw region.

use std::time::Duration;

use clap::Args;
use outlive::writing::{RawRegion, RegionKind};
use outlive::{Error, Level, RawOptions, Receipt};
use serde_json::json;

use crate::failure::Failure;
use crate::input::Payload;
use crate::invocation::Invocation;
use crate::open_args::{self, LevelName, Owned};
use crate::output::{is_closed, raw, size};
use crate::progress;
use crate::quantity::{parse_offset, parse_size};
use crate::terminal::harmless;

/// Bytes read or written at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// Timeout for giving up the ownership of the region.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct Read {
    /// The region
    name: String,
    /// Where to begin
    #[arg(long, value_name = "BYTES", default_value = "0", value_parser = parse_offset)]
    offset: u64,
    /// How many bytes; default: all to the region's end
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    length: Option<u64>,
}

impl Read {
    /// Prints the raw bytes, also with `--json`.
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let mut region = invocation.session()?.raw_reader(&self.name)?;
        let length = self
            .length
            .unwrap_or_else(|| region.size().saturating_sub(self.offset));
        if self.offset > region.size() {
            return Err(Failure::usage(format!(
                "offset {} lies behind the end of region {}, which has {} bytes",
                self.offset,
                self.name,
                region.size()
            )));
        }
        // Print nothing if the range is not completely inside the region.
        if self
            .offset
            .checked_add(length)
            .is_none_or(|end| end > region.size())
        {
            return Err(Failure::usage(format!(
                "{length} bytes at offset {} do not lie inside the {} bytes of region {}",
                self.offset,
                region.size(),
                self.name
            )));
        }
        let bar = progress::bytes("reading", Some(length));
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut read = 0;
        while read < length && !is_closed() {
            let take = usize::try_from(length - read).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
            region.read(self.offset + read, &mut chunk[..take])?;
            raw(&harmless(&chunk[..take]))?;
            read += take as u64;
            bar.inc(take as u64);
        }
        bar.finish_and_clear();
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(crate) struct Write {
    /// The region
    name: String,
    #[command(flatten)]
    payload: Payload,
    /// Where its first byte goes
    #[arg(long, value_name = "BYTES", value_parser = parse_offset)]
    offset: u64,
    /// Level that the write must reach; default: the strongest that the unit's medium offers
    #[arg(long, value_enum)]
    level: Option<LevelName>,
    #[command(flatten)]
    owned: Owned,
    /// A label for this process, which others see as the region's owner
    #[arg(long, value_name = "LABEL")]
    owner: Option<String>,
}

impl Write {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        // Checked before the input is read. All input is then read before the first byte is
        // written, so input that does not fit changes nothing.
        let region = session.describe(&self.name)?;
        if region.kind == RegionKind::Checkpoint {
            return Err(Failure::usage(format!(
                "region {} is a checkpoint region, whose sets raw writes would damage: store with `outlive save` or `append`",
                self.name
            )));
        }
        let room = region.size.saturating_sub(self.offset);
        let limit = format!("region {} has from offset {} on", self.name, self.offset);
        let bytes = self.payload.open()?.read_all(room, &limit)?;
        let options = RawOptions {
            take_over: self.owned.take_over,
            owner: open_args::owner(self.owner.as_ref()),
        };
        let open = || session.raw(&self.name, &options);
        let mut region = self.owned.open(&session, &self.name, open)?;
        let bar = progress::bytes("writing", Some(bytes.len() as u64));
        let mut offset = self.offset;
        for chunk in bytes.chunks(CHUNK_BYTES) {
            region.write(offset, chunk)?;
            offset += chunk.len() as u64;
            bar.inc(chunk.len() as u64);
        }
        bar.finish_and_clear();
        let receipt = self.persist(&mut region)?;
        region.close(CLOSE_TIMEOUT)?;
        let level = receipt.as_ref().map_or(Level::Placed, |receipt| receipt.level);
        let method = receipt
            .and_then(|receipt| receipt.method)
            .map(|method| format!("{method:?}"));
        let value = json!({
            "region": self.name,
            "offset": self.offset,
            "bytes": bytes.len(),
            "level": level.to_string(),
            "method": method,
        });
        invocation.output.result(&value, || {
            format!(
                "{} at offset {} of region {} are {level}",
                size(bytes.len() as u64),
                self.offset,
                self.name
            )
        })
    }

    /// Persists the bytes if the level asks for it or, without a level, if the medium can.
    fn persist(&self, region: &mut RawRegion) -> Result<Option<Receipt>, Failure> {
        if self.level == Some(LevelName::Placed) {
            return Ok(None);
        }
        match region.persist() {
            Err(Error::Level { .. }) if self.level.is_none() => Ok(None),
            persisted => Ok(Some(persisted?)),
        }
    }
}
