//! Keeps a state that would otherwise be lost in a region of its own.
//!
//! Mostly, this member's code drops a part of it. A refusal to serve would forbid every rollback,
//! and every deploy that removes a field. So it refuses only if it cannot keep that state.

use std::time::{Duration, Instant};

use outlive::layers::{Content, Declaration};
use outlive::{Error, OpenOptions, RegionSpec, Session};

use crate::PairConfig;
use crate::machine::Aside;

/// Room for the region's head and its unused journal.
const OVERHEAD_BYTES: u64 = 256 << 10;
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A state that was set aside, or could not be.
#[derive(Clone, Debug)]
pub(super) struct SetAside {
    pub(super) warning: String,
    region: Option<String>,
    looked_at: Instant,
}

impl SetAside {
    /// The error says why the member must stop.
    pub(super) fn save(
        session: &Session,
        config: &PairConfig,
        generation: u64,
        aside: Aside,
    ) -> Result<Self, String> {
        let name = format!("{}.before-{generation}", config.pair);
        let written = write(session, config, &name, aside.state);
        if let (Err(error), Some(refusal)) = (&written, aside.refusal) {
            return Err(format!("{refusal}. It cannot write the region {name}: {error}"));
        }
        let rest = match &written {
            Ok(()) => format!(
                "`outlive load {name}` prints that state, and `outlive region rm {name}` ends this warning"
            ),
            Err(error) => format!("That state could not be set aside, so only a backup has it: {error}"),
        };
        Ok(Self {
            warning: format!("{}. {rest}", aside.why),
            region: written.is_ok().then_some(name),
            looked_at: Instant::now(),
        })
    }

    /// The region, if it is time to ask whether an operator has removed it.
    pub(super) fn due_region(&mut self) -> Option<String> {
        if self.looked_at.elapsed() < LOOK_EVERY {
            return None;
        }
        self.looked_at = Instant::now();
        self.region.clone()
    }
}

/// The region gets the rights of the pair's own.
fn write(session: &Session, config: &PairConfig, name: &str, state: Vec<u8>) -> Result<(), Error> {
    let slot_bytes = (state.len() as u64).next_multiple_of(4096);
    let mut spec = RegionSpec::checkpoint(2 * slot_bytes + OVERHEAD_BYTES).max_snapshot(slot_bytes);
    (spec.owners, spec.readers) = match (session.describe(&config.pair), config.region.clone()) {
        (Ok(original), _) => (original.may_own, original.may_read),
        (Err(Error::NoSuchRegion { .. }), Some(wanted)) => (wanted.owners, wanted.readers),
        (Err(error), _) => return Err(error),
    };
    let session = session.declaring(Declaration::of(Content::Checkpoints));
    session.create(name, &spec)?;
    let primary = session.primary(name, &OpenOptions::default())?;
    primary.save(state)?.wait()?;
    primary.close()
}
