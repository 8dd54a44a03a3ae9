//! What the active manager does in the background: it keeps its seat, and keeps etcd's keys equal
//! to what the units say.

use std::collections::BTreeSet;

use outlive_layout::UnitId;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::EtcdError;
use super::keys::{self, Edit};
use super::{Etcd, Known, records_of};
use crate::limits;
use crate::site::store::Listing;
use crate::site::units::Units;

/// Listings that are compared in one turn, so that callers' writes get in between.
const NAMES_PER_WRITE: usize = 1_000;

/// While this stays the same, only the manager's own operations change what is to be listed.
#[derive(Default, PartialEq, Eq)]
struct Epoch {
    readings: u64,
    /// Each unit, with the generation of its attachment if it is present.
    units: Vec<(UnitId, Option<u64>)>,
}

impl Etcd {
    /// Renews the lease, and takes the seat again if it was lost. Gives it up while most units
    /// cannot be reached, for a manager that reaches them. Returns the name of such a successor.
    pub(super) async fn keep_seat(&self, units: &Units) -> String {
        let mut reached = Instant::now();
        loop {
            if units.reaches_most() || !units.has_begun() {
                reached = Instant::now();
            } else if reached.elapsed() > limits::ETCD_CUT_OFF {
                self.seat.resign().await;
            }
            match self.seat.renew().await {
                Ok(is_held) => {
                    self.note_outage(None);
                    // A write that is running finds out by itself.
                    if !is_held && let Ok(mut turn) = self.turn.try_lock() {
                        *turn = None;
                        self.work.notify_one();
                    }
                }
                Err(EtcdError::Taken(by)) => return by,
                Err(EtcdError::Refused(why)) => {
                    self.note_outage(None);
                    self.note_refusal(Some(why));
                }
                Err(EtcdError::Unreachable(why) | EtcdError::Invalid(why)) => self.note_outage(Some(why)),
            }
            sleep(limits::ETCD_RENEWAL).await;
        }
    }

    fn note_outage(&self, outage: Option<String>) {
        match (
            std::mem::replace(&mut self.known().outage, outage.clone()),
            outage,
        ) {
            (None, Some(why)) => tracing::error!(why, "etcd is unreachable: no region can be created"),
            (Some(_), None) => tracing::info!("etcd is back"),
            _ => {}
        }
    }

    fn takes_writes(&self) -> bool {
        let known = self.known();
        known.outage.is_none() && known.refusal.is_none()
    }

    /// Writes what etcd lacks. Returns the name of a manager that was elected instead of this one.
    pub(super) async fn keep_current(&self, units: &Units) -> String {
        let (mut compared, mut told) = (Epoch::default(), None);
        loop {
            if units.reaches_most() && units.has_all() && self.takes_writes() {
                match self.catch_up(units, &mut compared).await {
                    Ok(()) => told = None,
                    Err(EtcdError::Taken(by)) => return by,
                    Err(error) => {
                        if told.replace(error.clone()).is_none() {
                            tracing::warn!(?error, "etcd is not up to date yet");
                        }
                        compared = Epoch::default();
                        sleep(limits::ETCD_RENEWAL).await;
                    }
                }
            }
            drop(timeout(limits::ETCD_RENEWAL, self.work.notified()).await);
        }
    }

    async fn catch_up(&self, units: &Units, compared: &mut Epoch) -> Result<(), EtcdError> {
        // Takes the seat again, if it was lost.
        self.write(|_| Vec::new()).await?;
        let (all, readings) = (units.all(), self.known().readings);
        let attachments = all.iter().map(|unit| {
            let generation = unit.present().map(|attached| attached.manager_generation());
            (unit.id(), generation)
        });
        let epoch = Epoch {
            readings,
            units: attachments.collect(),
        };
        let mut names = std::mem::take(&mut self.known().changed);
        if epoch == *compared {
            return self.correct(units, names).await;
        }
        self.write(|known| roster_edits(known, units)).await?;
        names.extend(keys::region_names(&self.known().values).map(str::to_owned));
        names.extend(
            units
                .all_regions(usize::MAX)
                .iter()
                .map(|region| region.name.clone()),
        );
        self.correct(units, names).await?;
        self.write(|known| {
            let before = keys::listed_units(&known.values);
            let is_listed = |(unit, generation): &&(UnitId, Option<u64>)| {
                before.contains(unit) || generation.is_some() && known.readings == readings
            };
            let listed = epoch.units.iter().filter(is_listed);
            vec![keys::listed_units_edit(listed.map(|(unit, _)| *unit))]
        })
        .await?;
        *compared = epoch;
        Ok(())
    }

    /// Makes the listings of these names say what the units say.
    async fn correct(&self, units: &Units, names: BTreeSet<String>) -> Result<(), EtcdError> {
        for names in Vec::from_iter(names).chunks(NAMES_PER_WRITE) {
            self.write(|known| names.iter().map(|name| correction(known, units, name)).collect())
                .await?;
        }
        Ok(())
    }
}

/// The edits that give etcd the newest units and identities. It has older ones at a site's first
/// start with etcd, and after its keys were lost or restored.
fn roster_edits(known: &Known, units: &Units) -> Vec<Edit> {
    let roster = keys::state_of(records_of(&units.newest()));
    roster.map_or_else(
        |_| Vec::new(),
        |roster| keys::roster_edits(&known.values, &roster),
    )
}

/// The listing that a name should have. A unit stays in it while it is unreachable, because a
/// change whose outcome is unknown may have reached it. All stay while an operation has reserved
/// the name.
fn correction(known: &Known, units: &Units, name: &str) -> Edit {
    let is_unreachable = |id: &UnitId| units.unit(*id).is_some_and(|unit| unit.present().is_none());
    let mut doubtful = keys::listing(&known.values, name).ok().flatten();
    // Before the catalogs are asked, since a unit that comes back brings its catalog first.
    if let Some(listing) = doubtful.as_mut().filter(|_| !known.reserved.contains_key(name)) {
        listing.units.retain(|unit, _| is_unreachable(unit));
    }
    let doubtful = doubtful.filter(|listing| !listing.units.is_empty());
    let listing = match (units.named(name).as_ref().map(Listing::of), doubtful) {
        (Some(found), Some(mut doubtful)) => {
            doubtful.units.extend(found.units);
            let units = doubtful.units;
            Some(Listing { units, ..found })
        }
        (found, doubtful) => found.or(doubtful),
    };
    keys::listing_edit(name, listing.as_ref())
}
