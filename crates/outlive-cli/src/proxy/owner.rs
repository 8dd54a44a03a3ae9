//! Follows the owner of a region. A unit names a new owner in the region's metadata page before it
//! admits that owner's writes, so the page shows a takeover that no manager has seen.

use std::thread;
use std::time::{Duration, Instant};

use outlive::status::{RegionId, RegionView};
use outlive::{Backup, BackupOptions, Error, Session};
use tokio::sync::watch;

use super::reports::spawn;
use crate::failure::Failure;

/// Interval between two looks at the manager's events, which cost no traffic.
const EVENT_LOOK: Duration = Duration::from_millis(10);
/// Interval between two reads of the page, which has 4 KiB.
const PAGE_LOOK: Duration = Duration::from_millis(100);
/// How long one attempt waits for the units, and the pause before the region is opened again.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) region: RegionId,
    pub(super) generation: u64,
    /// Empty if it has closed the region.
    pub(super) address: String,
}

/// What the thread has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sighting {
    pub(super) owner: Option<Owner>,
    /// The last read of the page has failed.
    pub(super) is_blind: bool,
}

impl Owner {
    pub(super) fn of(region: &RegionView) -> Self {
        Self {
            region: region.id,
            generation: region.generation,
            address: region.owner.clone(),
        }
    }

    /// The later of two states of one region. This one counts if `other` is of another region.
    pub(super) fn or_later(self, other: Option<&Self>) -> Self {
        let order = |owner: &Self| (owner.generation, owner.address.is_empty());
        match other {
            Some(other) if other.region == self.region && order(other) > order(&self) => other.clone(),
            _ => self,
        }
    }
}

/// Follows the region of this name until the receiver is dropped.
pub(super) fn follow(session: &Session, name: &str) -> Result<watch::Receiver<Sighting>, Failure> {
    let (session, name) = (session.clone(), name.to_owned());
    let (sightings, receiver) = watch::channel(Sighting::default());
    let options = BackupOptions {
        retry_for: Some(RETRY),
        ..BackupOptions::default()
    };
    spawn("owner", move || {
        while !sightings.is_closed() {
            let reader = session.backup_with(&name, &options);
            if let Err(error) = reader.and_then(|reader| read(reader, &sightings)) {
                tracing::debug!(%error, "the region cannot be read");
                sightings.send_modify(|sighting| sighting.is_blind = true);
                thread::sleep(RETRY);
            }
        }
    })?;
    Ok(receiver)
}

/// Returns when the name means another region.
fn read(mut reader: Backup, sightings: &watch::Sender<Sighting>) -> Result<(), Error> {
    let (mut at_unit, mut is_blind, mut due) = (None, false, Instant::now());
    while !sightings.is_closed() && !reader.has_lost_name() {
        if due <= Instant::now() {
            match reader.metadata() {
                Ok(page) => {
                    is_blind = false;
                    at_unit = Some(Owner {
                        region: page.id,
                        generation: page.generation,
                        address: page.owner,
                    });
                }
                // The reader stays, because only a manager could open the region again.
                Err(Error::Unreachable { .. }) => is_blind = true,
                Err(error) => return Err(error),
            }
            due = Instant::now() + PAGE_LOOK;
        }
        let owner = Some(Owner::of(&reader.region()).or_later(at_unit.as_ref()));
        let now = Sighting { owner, is_blind };
        sightings.send_if_modified(|last| std::mem::replace(last, now.clone()) != now);
        thread::sleep(EVENT_LOOK);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_source_does_not_bring_a_former_owner_back() {
        let owner = |region, generation, address: &str| Owner {
            region: RegionId([region; 16]),
            generation,
            address: address.to_owned(),
        };
        let history = [owner(1, 1, "a:1"), owner(1, 1, ""), owner(1, 2, "b:1")];
        for (earlier, later) in history.iter().zip(&history[1..]) {
            assert_eq!(earlier.clone().or_later(Some(later)), *later);
            assert_eq!(later.clone().or_later(Some(earlier)), *later);
        }
        let recreated = owner(2, 1, "c:1");
        assert_eq!(recreated.clone().or_later(Some(&history[2])), recreated);
    }
}
