//! The directory in etcd, which also elects the manager.
//!
//! Only the active manager writes, so it keeps all keys in memory and reads etcd only when it takes
//! the seat. Invariants:
//! - A change of units or identities is in etcd before any unit has it.
//! - A region is listed with a unit before that unit gets it. The unit leaves the listing only when
//!   its own catalog has shown that it does not hold the region. So a manager knows which names are
//!   free without having reached every unit.
//! - Everything can be written again from the units' catalogs, which happens when keys are missing
//!   or older than those.

mod cluster;
mod connection;
mod expiry;
mod keys;
mod links;
mod options;
mod roll;
mod seat;
mod standby;
mod sync;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use outlive_layout::UnitId;
use outlive_layout::catalog::{Catalog as State, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::{ErrorCode, EtcdStatus};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::async_trait;

use self::cluster::{Cluster, EtcdError, Values};
use self::keys::Edit;
use self::roll::Roll;
use self::seat::{Seat, Turn};
use crate::catalog::Catalog;
use crate::directory::election::Election;
use crate::limits;
use crate::locks::lock;
use crate::site::store::{DirectoryChange, DirectoryStore, Listed, Listing, Whereabouts};
use crate::site::units::Units;

pub use self::options::{EtcdOptions, EtcdTls};

/// Edits of one transaction. etcd takes 128 operations by default.
const EDITS_PER_TRANSACTION: usize = 100;

/// The directory of the manager that etcd has elected.
pub(crate) struct Etcd {
    seat: Seat,
    endpoints: Vec<String>,
    tls: Option<EtcdTls>,
    /// Held during a write. `None` after one whose outcome is unknown: etcd must be read again.
    turn: tokio::sync::Mutex<Option<Turn>>,
    known: Mutex<Known>,
    /// The units and identities in [`Known::values`].
    roster: Arc<Catalog>,
    /// Notified when there may be something to write.
    work: Notify,
}

#[derive(Default)]
struct Known {
    /// What etcd has.
    values: Values,
    /// How often all of it was read.
    readings: u64,
    /// Names that running operations have reserved, each with how many.
    reserved: HashMap<String, usize>,
    /// Names whose listings may be out of date. Bounded by [`limits::REGIONS`].
    changed: BTreeSet<String>,
    /// Why etcd cannot be reached, while it cannot.
    outage: Option<String>,
    /// Why etcd refuses writes, while it does.
    refusal: Option<String>,
    /// The members that did not answer the latest probe. `None` before the first.
    silent: Option<Vec<String>>,
    /// What the others said about the members.
    roll: Roll,
    /// The pairs of members that do not reach each other.
    unlinked: Vec<String>,
}

impl Etcd {
    /// Takes the seat, and reads the directory.
    pub(super) async fn open(
        options: &EtcdOptions,
        name: &str,
        rights: watch::Sender<u64>,
    ) -> Result<Self, ControlError> {
        let etcd = Self {
            seat: Seat::new(Cluster::new(options)?, name),
            endpoints: options.endpoints.clone(),
            tls: options.tls.clone(),
            turn: tokio::sync::Mutex::default(),
            known: Mutex::default(),
            roster: Arc::new(Catalog::new(rights)),
            work: Notify::new(),
        };
        // Reading all keys may take longer than a lease lasts.
        let read = tokio::select! {
            read = etcd.write(|_| Vec::new()) => read,
            never = etcd.seat.keep_extending() => match never {},
        };
        if let Err(error) = read {
            etcd.seat.resign().await;
            return Err(error.into());
        }
        Ok(etcd)
    }

    /// As [`write`](Self::write), for a caller that waits: within a bounded time, and not at all
    /// while etcd is known to be unreachable or to refuse writes.
    async fn write_now(&self, edits: impl Fn(&Known) -> Vec<Edit>) -> Result<(), ControlError> {
        let away = self.known().outage.clone();
        if let Some(why) = away {
            return Err(EtcdError::Unreachable(why).into());
        }
        let refusal = self.known().refusal.clone();
        if let Some(why) = refusal {
            return Err(EtcdError::Refused(why).into());
        }
        let in_doubt = |why: &str| format!("{why}; whether the change was made is unknown: look again");
        let written = tokio::time::timeout(limits::ETCD_CHANGE, self.write(edits)).await;
        match written.unwrap_or_else(|_elapsed| Err(EtcdError::Unreachable("no answer".to_owned()))) {
            Err(EtcdError::Unreachable(why)) => Err(EtcdError::Unreachable(in_doubt(&why)).into()),
            Err(EtcdError::Refused(why)) => {
                let error = EtcdError::Refused(in_doubt(&why));
                self.note_refusal(Some(why));
                Err(error.into())
            }
            written => Ok(written?),
        }
    }

    /// Makes those of the edits that change something. If the outcome is unknown, reads etcd and
    /// asks for the edits once more.
    async fn write(&self, edits: impl Fn(&Known) -> Vec<Edit>) -> Result<(), EtcdError> {
        let mut turn = self.turn.lock().await;
        // Taken out, so that it stays `None` if this future is dropped.
        let written = match turn.take() {
            Some(current) => self.write_in(current, &edits).await.ok(),
            None => None,
        };
        *turn = Some(match written {
            Some(next) => next,
            None => self.write_in(self.read().await?, &edits).await?,
        });
        Ok(())
    }

    async fn write_in(
        &self,
        mut turn: Turn,
        edits: &impl Fn(&Known) -> Vec<Edit>,
    ) -> Result<Turn, EtcdError> {
        let edits = {
            let known = self.known();
            let mut edits = edits(&known);
            edits.retain(|(key, value)| known.values.get(key) != value.as_ref());
            edits
        };
        for some in edits.chunks(EDITS_PER_TRANSACTION) {
            turn = self.seat.write(turn, some).await?;
            let values = &mut self.known().values;
            for (key, value) in some.iter().cloned() {
                match value {
                    Some(value) => values.insert(key, value),
                    None => values.remove(&key),
                };
            }
        }
        if edits.iter().any(keys::is_of_roster) {
            let roster = keys::roster(&self.known().values)?;
            self.install(roster);
        }
        Ok(turn)
    }

    /// Claims the seat, and reads all keys.
    async fn read(&self) -> Result<Turn, EtcdError> {
        let turn = self.seat.claim().await?;
        let values = self.seat.cluster.all().await?;
        self.install(keys::roster(&values)?);
        let mut known = self.known();
        known.values = values;
        known.readings += 1;
        self.work.notify_one();
        Ok(turn)
    }

    fn install(&self, roster: State) {
        self.roster.replace(1, roster, u64::MAX);
    }

    /// Keeps asking each member, because other calls succeed until a majority is lost.
    async fn keep_probing(&self) -> ! {
        let mut links_due = Instant::now();
        loop {
            let silent = self.seat.cluster.silent_members(keys::SEAT).await;
            let has_changed = self.known().silent.as_ref() != Some(&silent);
            if has_changed || Instant::now() >= links_due {
                let answering = self.endpoints.iter().filter(|url| !silent.contains(url));
                let unlinked = links::broken(answering, self.tls.as_ref()).await;
                self.known().unlinked = unlinked;
                links_due = Instant::now() + limits::ETCD_LINKS;
            }
            let roll = self.seat.cluster.roll(&silent).await;
            {
                let mut known = self.known();
                (known.silent, known.roll) = (Some(silent), roll);
            }
            tokio::time::sleep(limits::ETCD_RENEWAL).await;
        }
    }

    /// Has the status announce the end of this manager's certificate for etcd, and of etcd's own.
    async fn watch_certificates(&self, units: &Units) -> ! {
        let Some(tls) = &self.tls else {
            std::future::pending::<!>().await
        };
        let obstacle = "it is etcd's, and read only at the start: restart with a new one";
        units
            .certificates
            .set_for_etcd("--etcd-certificate", tls.validity(), obstacle);
        loop {
            for url in &self.endpoints {
                let found = tokio::time::timeout(limits::ETCD_CHANGE, expiry::of_member(url, tls)).await;
                let (name, obstacle) = (format!("certificate from etcd at {url}"), "it is etcd's own");
                units
                    .certificates
                    .set_for_etcd(&name, found.ok().flatten(), obstacle);
            }
            tokio::time::sleep(limits::ETCD_CERTIFICATES).await;
        }
    }

    /// Keeps asking whether etcd takes writes, because reads and renewals succeed during an alarm.
    async fn keep_trying_writes(&self) -> ! {
        loop {
            match self.seat.cluster.try_writing(keys::SEAT).await {
                Ok(()) => self.note_refusal(None),
                Err(EtcdError::Refused(why)) => self.note_refusal(Some(why)),
                // The renewals report an outage.
                Err(_) => {}
            }
            tokio::time::sleep(limits::ETCD_WRITE_PROBE).await;
        }
    }

    fn note_refusal(&self, refusal: Option<String>) {
        let before = std::mem::replace(&mut self.known().refusal, refusal.clone());
        match (before, refusal) {
            (None, Some(why)) => tracing::error!(why, "no region can be created"),
            (Some(_), None) => tracing::info!("etcd takes writes again"),
            _ => {}
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }
}

#[async_trait]
impl DirectoryStore for Etcd {
    async fn change(&self, change: &DirectoryChange<'_>) -> Result<(), ControlError> {
        let roster = keys::state_of(records_of(&change.before).chain(change.records.clone()));
        let roster = roster.map_err(|error| ControlError::new(ErrorCode::Limit, error.to_string()))?;
        self.write_now(|known| keys::roster_edits(&known.values, &roster))
            .await?;
        if let Err(error) = change.commit_on_units().await {
            tracing::debug!(%error, "the units get a change of the directory later");
        }
        Ok(())
    }

    async fn reserve(&self, name: &str, listing: &Listing) -> Result<(), ControlError> {
        *self.known().reserved.entry(name.to_owned()).or_default() += 1;
        // Another cluster would not know that the name is taken.
        if let Some(why) = self.known().roll.mixture() {
            return Err(EtcdError::Refused(why).into());
        }
        self.write_now(|known| {
            // The operation may fail, so the units that were listed stay.
            let before = keys::listing(&known.values, name).ok().flatten();
            let mut units = before.map(|before| before.units).unwrap_or_default();
            units.extend(&listing.units);
            let both = Listing {
                units,
                ..listing.clone()
            };
            vec![keys::listing_edit(name, Some(&both))]
        })
        .await
    }

    fn changed(&self, name: &str, how: Listed) {
        let mut known = self.known();
        if how == Listed::Released
            && let Some(count) = known.reserved.remove(name)
            && count > 1
        {
            known.reserved.insert(name.to_owned(), count - 1);
        }
        known.changed.insert(name.to_owned());
        if known.changed.len() > limits::REGIONS {
            // Has all listings compared, as after a reading.
            known.changed.clear();
            known.readings += 1;
        }
        self.work.notify_one();
    }

    fn whereabouts(&self, name: &str, unit: UnitId) -> Whereabouts {
        let values = &self.known().values;
        match keys::listing(values, name) {
            Ok(Some(listing)) if listing.units.contains_key(&unit) => Whereabouts::Listed(listing.access),
            Ok(_) if keys::listed_units(values).contains(&unit) => Whereabouts::Absent,
            Ok(_) | Err(_) => Whereabouts::Unknown,
        }
    }

    fn copy(&self) -> Option<Arc<Catalog>> {
        Some(Arc::clone(&self.roster))
    }

    fn status(&self) -> Option<EtcdStatus> {
        let known = self.known();
        let away = known.outage.as_ref().or(known.refusal.as_ref()).cloned();
        let silent = known.silent.as_ref().unwrap_or(&self.endpoints);
        let unnamed = known.roll.unnamed();
        Some(EtcdStatus {
            endpoints: [&self.endpoints[..], &unnamed].concat(),
            away: away.or_else(|| known.roll.mixture()).unwrap_or_default(),
            silent: [&silent[..], &unnamed].concat(),
            unlinked: known.unlinked.clone(),
            has_unnamed: Some(!unnamed.is_empty()),
        })
    }
}

#[async_trait]
impl Election for Etcd {
    async fn keep(&self, units: &Units) {
        let elected = tokio::select! {
            elected = self.keep_seat(units) => elected,
            elected = self.keep_current(units) => elected,
            never = self.keep_probing() => match never {},
            never = self.watch_certificates(units) => match never {},
            never = self.keep_trying_writes() => match never {},
        };
        let why = ControlError::from(EtcdError::Taken(elected));
        tracing::error!(%why, "another manager has superseded this one");
        units.end(&why);
        units.superseded.send_replace(Some(why));
    }

    async fn resign(&self) {
        self.seat.retire().await;
    }
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Etcd").field(&self.endpoints).finish()
    }
}

/// The records that make the units and identities of a catalog.
fn records_of(catalog: &Catalog) -> impl Iterator<Item = Record> + use<> {
    let (directory, identities) = catalog.roster();
    let directory = directory.map(|directory| Record::DirectorySet { directory });
    let identities = identities.into_iter();
    let identities = identities.map(|identity| Record::IdentitySet { identity });
    identities.chain(directory)
}
