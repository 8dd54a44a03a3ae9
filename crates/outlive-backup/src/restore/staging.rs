//! Regions that get their names only when all of them are whole.

use std::time::{Duration, Instant};

use outlive::layers::{Content, Declaration};
use outlive::status::{Place, RegionView};
use outlive::{OpenOptions, Primary, RegionSpec, Session};
use outlive_layout::catalog::{RESTORING, valid_name};

use crate::format::Shape;
use crate::{Error, Result};

/// Ends the name of the first region while the others are renamed.
const NAMING: &str = "+restored";
const BLOCK_BYTES: u64 = 4 << 10;
/// Blocks of a region's head beside the seals.
const HEAD_BLOCKS: u64 = 3;
/// An owner that was killed before it connected counts as alive until its ticket has expired.
const TICKET_EXPIRES: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Dropping it deletes the regions that are unfinished.
pub(crate) struct Staging<'a> {
    session: &'a Session,
    /// The final names. The first one makes the others count.
    names: Vec<String>,
    made: Vec<String>,
    content: Option<Content>,
}

impl<'a> Staging<'a> {
    /// Checks that the names are free, and removes what an interrupted attempt has left.
    pub(crate) fn new(session: &'a Session, names: Vec<String>, content: Option<Content>) -> Result<Self> {
        if let Some(name) = names
            .iter()
            .find(|name| !valid_name(&format!("{name}{RESTORING}")))
        {
            return Err(Error::Refused(format!(
                "{name:?} is no name for a restored region: use at most 190 letters, digits and . _ - / : @ +, beginning with a letter or digit"
            )));
        }
        let regions = session.regions()?;
        let find = |name: &str| regions.iter().find(|region| region.name == name);
        let naming = find(&format!("{}{NAMING}", names[0]));
        let mut left = Vec::new();
        for (at, name) in names.iter().enumerate() {
            match (find(name), naming) {
                // The first region is created last, and the name was free before that.
                (Some(region), Some(first)) if at > 0 && region.created_unix_ms <= first.created_unix_ms => {
                    left.push(region)
                }
                (Some(_), _) => return Err(Error::Exists(format!("region {name} exists"))),
                (None, _) => left.extend(find(&format!("{name}{RESTORING}"))),
            }
        }

        left.into_iter()
            .chain(naming)
            .try_for_each(|region| remove_leftover(session, region))?;
        Ok(Self {
            session,
            names,
            made: Vec::new(),
            content,
        })
    }

    /// Creates and owns the region for the name at this position. Labels and manifests name
    /// generations, and readers remember sequences, so the region's are above those given.
    pub(crate) fn create(
        &mut self,
        at: usize,
        spec: &RegionSpec,
        (generation, sequence): (u64, u64),
    ) -> Result<Primary> {
        let RegionView { name, id: region, .. } = self.create_empty(at, spec)?;
        let place = Place {
            region,
            generation,
            sequence,
        };
        let parent = if at == 0 { "" } else { self.names[0].as_str() };
        let declaration = Declaration::replacing(self.content).part_of(parent);
        Ok(self
            .session
            .declaring(declaration.inactive(true))
            .primary_beyond(&name, &OpenOptions::default(), &place)?)
    }

    /// Creates that region without an owner. It replaces the closed region of an earlier call.
    pub(crate) fn create_empty(&mut self, at: usize, spec: &RegionSpec) -> Result<RegionView> {
        if let Some(earlier) = self.made.iter().position(|name| *name == self.staged(at)) {
            self.session.delete(&self.made[earlier])?;
            self.made.remove(earlier);
        }
        let region = self.session.create_and_wait(&self.staged(at), spec)?;
        self.made.push(self.staged(at));
        Ok(region)
    }

    /// That region's name until it is published.
    pub(crate) fn staged(&self, at: usize) -> String {
        format!("{}{RESTORING}", self.names[at])
    }

    /// Closes the regions, and gives them their names.
    pub(crate) fn publish(mut self, primaries: Vec<Primary>) -> Result<()> {
        primaries.into_iter().try_for_each(Primary::close)?;
        let (first, naming) = (&self.names[0], format!("{}{NAMING}", self.names[0]));
        self.session.rename(&format!("{first}{RESTORING}"), &naming)?;
        for name in &self.names[1..] {
            self.session.rename(&format!("{name}{RESTORING}"), name)?;
        }
        let named = self.session.rename(&naming, first);
        if let Err(outlive::Error::RegionExists { .. }) = named {
            self.made = self.names[1..].iter().cloned().chain([naming]).collect();
            return Err(Error::Exists(format!("region {first} exists")));
        }
        named?;
        self.made.clear();
        Ok(())
    }
}

/// The manager refuses to delete a region that another restore is writing.
fn remove_leftover(session: &Session, region: &RegionView) -> outlive::Result<()> {
    let began = Instant::now();
    loop {
        match session.delete(&region.name) {
            Err(outlive::Error::Owned { .. }) if region.owner_awaited && began.elapsed() < TICKET_EXPIRES => {
                std::thread::sleep(LOOK_EVERY)
            }
            deleted => return deleted,
        }
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.made.iter().try_for_each(|name| self.session.delete(name)) {
            tracing::warn!(%error, "an unfinished region stays until this command runs again");
        }
    }
}

impl Shape {
    pub(crate) fn spec(self) -> RegionSpec {
        let blocks = |bytes: u64| bytes.div_ceil(BLOCK_BYTES);
        let slots = (blocks(self.max_snapshot) + 1).saturating_mul(self.slots.into());
        let all = slots.saturating_add(HEAD_BLOCKS + blocks(self.journal_bytes) + blocks(self.raw_bytes));
        RegionSpec::checkpoint(all.saturating_mul(BLOCK_BYTES))
            .slots(self.slots)
            .max_snapshot(self.max_snapshot)
            .raw_part(self.raw_bytes)
            .keep_for(Duration::from_secs(self.keep_for_s.into()))
    }
}
