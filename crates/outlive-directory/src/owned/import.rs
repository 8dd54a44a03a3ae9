//! Fills a region with the files of a directory, at the first start or by an adoption.

use std::io;
use std::path::Path;
use std::sync::Arc;

use outlive::Primary;

use super::Owned;
use crate::admission::{history_with, refuse_rollback};
use crate::error::RunError;
use crate::follower::Base;
use crate::growth::{Grower, Limits, lacks_mirror};
use crate::history::History;
use crate::label::last_surroundings;
use crate::options::{Keeping, OwnerOptions};
use crate::replica::{READ_AT_ONCE, Replica};
use crate::snapshot::Snapshot;

/// The generation of a region's first owner.
const FIRST_GENERATION: u64 = 1;

impl Owned {
    /// Gives the region the directory's files, in place of whatever it holds.
    pub(super) fn import(
        primary: Primary,
        below: &Path,
        options: &OwnerOptions,
        keeping: &Keeping,
    ) -> Result<Arc<Self>, RunError> {
        let (id, region) = (primary.region(), primary.name().to_owned());
        // An adoption replaces the files and not the program, so what the region remembers counts.
        let remembered = || {
            let sets = keeping.adopt.then(|| primary.read_all())?.ok()?;
            let sets: Vec<_> = [sets.snapshot?].into_iter().chain(sets.updates).collect();
            Some(history_with(&sets).ok()?.surroundings())
        };
        let chosen = keeping
            .refuse_source(below)
            .and_then(|()| keeping.choose(remembered().or_else(|| last_surroundings(below))));
        let surroundings = match chosen {
            Ok(surroundings) => surroundings,
            Err(error) => {
                primary.close()?;
                return Err(error);
            }
        };
        // The chunks of what it holds must stay until the snapshot is whole.
        let held = primary
            .newest_snapshot()
            .ok()
            .flatten()
            .and_then(|set| Snapshot::decode(&set.bytes, set.sequence).ok());
        let (chunk_bytes, held) = held
            .map(|held| (held.tree.chunk_bytes(), held.tree.footprint().chunks))
            .unzip();
        let chunk_bytes = Limits::of(&primary, chunk_bytes).places.chunk_bytes;
        let mut replica = Replica::open(below, chunk_bytes)?;
        replica.obey(&keeping.instructions);
        if keeping.adopt {
            refuse_rollback(&primary, &replica)?;
        }
        let scanned = replica
            .scan()
            .and_then(|()| replica.refuse_writers())
            .and_then(|()| replica.refuse_links(true));
        if let Err(error) = scanned {
            primary.close()?;
            return Err(error);
        }
        // An empty directory must not replace files that a former owner could not save.
        if primary.generation() > FIRST_GENERATION && replica.tree().is_empty() {
            primary.close()?;
            return Err(match keeping.adopt {
                true => RunError::at(below, io::Error::other("there are no files to adopt")),
                false => RunError::NotImported { region },
            });
        }
        let (mut needed, held) = (replica.tree().footprint(), held.unwrap_or(0));
        needed.chunks += held;
        let limits = || Limits::of(&primary, Some(chunk_bytes));
        if !limits().take(needed) {
            if keeping
                .growth
                .as_ref()
                .is_some_and(|(session, _)| lacks_mirror(session, &region))
            {
                primary.close()?;
                return Err(RunError::LacksMirror { region });
            }
            let largest = Grower::new(keeping.growth.clone(), &region).largest(true, &replica, &limits());
            limits().grow_for(&primary, needed, largest)?;
        }
        if !limits().take(needed) {
            let [needed, limit] =
                [needed.chunks, limits().most.chunks].map(|chunks| chunks.saturating_sub(held) * chunk_bytes);
            primary.close()?;
            return Err(RunError::TooLarge {
                dir: below.to_owned(),
                region,
                needed,
                limit,
            });
        }
        if options.replace && !replica.tree().is_empty() {
            replica.remark(format!(
                "region {region} was empty, so --replace has set nothing aside, and the region has this directory's files now: if another host has newer ones, run `outlive stop {region}`, and start that host with --adopt"
            ));
        }
        let is_large = !keeping.adopt && replica.tree().contents_bytes() > READ_AT_ONCE;
        let filler = keeping.filler.as_ref().filter(|_| is_large);
        if let Some(filler) = filler {
            filler.announce(&primary)?;
            // The mount is about to hide the path.
            replica
                .make_private()
                .map_err(|error| RunError::at(below, error))?;
        }
        let base = Base {
            is_filling: filler.is_some(),
            replica,
            restored_from: primary.last_sequence() + 1,
            sequence: primary.last_sequence(),
            surroundings,
            // A history of its own tells every other host that it must compare its directory.
            before: History::default(),
        };
        let owned = Self::start(primary, base, options, keeping)?;
        if filler.is_some() {
            let removed = owned.remove_transient_names();
            return removed
                .map(|()| owned)
                .map_err(|error| RunError::at(below, error));
        }
        // First of all, since updates mean nothing without a snapshot before them.
        owned
            .recorder
            .save_whole()
            .map_err(|error| match owned.damage() {
                Some(what) => RunError::Busy {
                    what: what.to_owned(),
                },
                None => error.into(),
            })?;
        owned.recorder.replica.claim(id, None)?;
        owned.announce()?;
        owned.sync()?;
        Ok(owned)
    }
}
