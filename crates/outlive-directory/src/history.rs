//! The directory's last owners. It tells a host whether the region has what that host has.
//!
//! They are the epochs of the directory's lineage. Unlike those of the region, they are stored with
//! the files, and the markers of earlier releases name them.

use std::collections::BTreeMap;
use std::time::Duration;

use outlive::Level;
use outlive::layers::{Epoch, Lineage, Relation};
use serde::{Deserialize, Serialize};

use crate::surroundings::{Surroundings, Workdir};

/// Owners that are remembered. A host that is further behind sets its files aside.
pub(super) const OWNERS: usize = 32;

/// What the root's attribute holds, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// Where each owner began, the oldest first.
    owners: Vec<Point>,
    /// The first owner, once it is no longer among those.
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<u64>,
    /// The origins of the directories that this one has replaced after a stored backup had got all
    /// their commits, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    backed_up: Vec<u64>,
    /// The id of the region into which the first owner saved its directory. A restore or a copy
    /// takes it along. Release 0.1.0 has none.
    pub(crate) first_region: String,
    /// The name of the program that the last one ran.
    pub program: String,
    /// Whether its options were those of a service. Release 0.1.0 does not say.
    pub is_service: Option<bool>,
    /// Its options that all hosts need alike, by their names. Earlier releases have none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// What the last one's unit, container or project ran, in its supervisor's own terms.
    #[serde(skip_serializing_if = "serde_json::Value::is_null")]
    pub service: serde_json::Value,
    /// Which executables it ran, and as which user, in the same terms.
    #[serde(skip_serializing_if = "serde_json::Value::is_null")]
    pub software: serde_json::Value,
    /// The last generation in which the program served after it had failed as on other hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovered_in: Option<u64>,
    /// The size to which the last one let the region grow, if it had a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_size: Option<u64>,
    /// The TCP ports at which the program was seen to listen.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// Read it with [`surroundings`](Self::surroundings()).
    #[serde(flatten)]
    pub(super) surroundings: Surroundings,
    /// For how long its program went on without word from the unit.
    pub(crate) lease_ms: u64,
    /// Its generation. Earlier releases have none, and no lease.
    pub generation: u64,
    /// The longest lease of an earlier owner whose end the last one has not awaited yet.
    pub(crate) owed_ms: u64,
    /// See [`lost_pages`](super::lost_pages).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lost_pages: Option<String>,
}

/// A moment in a directory's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    /// Names an owner: the time at which it began in microseconds, raised above its predecessor's.
    pub(crate) owner: u64,
    pub(crate) sequence: u64,
}

/// Adds the level of the commits to [settings](History::settings).
pub fn note_level(settings: &mut BTreeMap<String, String>, level: Level) {
    let level = match level {
        Level::Placed => "placed",
        Level::Persistent => "persistent",
    };
    settings.insert("the level of commits".to_owned(), level.to_owned());
}

impl History {
    /// Empty if the bytes are none.
    pub fn decode(bytes: &[u8]) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Those of the last owner's program. Releases without a history used the caller's folder.
    pub fn surroundings(&self) -> Surroundings {
        let mut surroundings = self.surroundings.clone();
        if self.owners.is_empty() {
            surroundings.workdir = Workdir::Caller;
        }
        surroundings
    }

    /// For how long the last owner's program went on without word from the unit.
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.lease_ms)
    }

    /// The longest lease of an earlier owner that may not have ended.
    pub fn owed(&self) -> Duration {
        Duration::from_millis(self.owed_ms)
    }

    /// Where the last owner began.
    pub(crate) fn last(&self) -> Option<Point> {
        self.owners.last().copied()
    }

    /// The sequence after which the last owner began, unless it has brought its own directory.
    pub(crate) fn continued_from(&self) -> Option<u64> {
        self.owners.get(1..)?.last().map(|last| last.sequence)
    }

    /// The first owner. It tells directories of one region apart, so it must not change: the
    /// region's snapshot may be older than every other owner that is remembered.
    pub fn origin(&self) -> Option<u64> {
        self.origin.or(self.owners.first().map(|first| first.owner))
    }

    /// Adds an owner that begins at this time, after this sequence.
    pub(crate) fn begin(&mut self, now_us: u64, sequence: u64) -> Point {
        let owner = now_us.max(self.last().map_or(0, |last| last.owner + 1));
        if self.owners.len() >= OWNERS {
            self.origin = self.origin();
        }
        self.owners.push(Point { owner, sequence });
        self.owners.drain(..self.owners.len().saturating_sub(OWNERS));
        Point { owner, sequence }
    }

    /// What has become of the files at `point` in this history, which ends at the sequence `end`.
    pub(crate) fn relate(&self, point: Point, end: u64) -> Relation {
        let epoch = |began: &Point, last| {
            let mut epoch = Epoch::new(began.owner, began.owner, began.sequence);
            epoch.last = last;
            epoch
        };
        let ends = self.owners.iter().skip(1).map(|next| next.sequence).chain([end]);
        let epochs = self
            .owners
            .iter()
            .zip(ends)
            .map(|(began, last)| epoch(began, last));
        // A marker names only the last owner. Those that began before it count as its past.
        let past = epochs.clone().filter(|epoch| epoch.generation < point.owner);
        let held = Lineage::ending_with(past.chain([epoch(&point, point.sequence)]));
        match self.owners.is_empty() {
            true => Lineage::default().relate(&held),
            false => Lineage::ending_with(epochs).relate(&held),
        }
    }

    /// Whether this history, which has come to the sequence `end`, includes or has left behind a
    /// point.
    pub(crate) fn has(&self, point: Point, end: u64) -> bool {
        !self.relate(point, end).is_missing()
    }

    /// Whether a point is too old to tell if this history has led through it.
    pub(crate) fn has_forgotten(&self, point: Point) -> bool {
        self.owners.len() >= OWNERS && point.owner < self.owners[0].owner
    }

    /// Whether this history began with a directory that has replaced the one which had this owner.
    pub(crate) fn has_replaced(&self, owner: u64) -> bool {
        let is_complete = (1..OWNERS).contains(&self.owners.len());
        is_complete && self.owners.iter().all(|began| began.owner != owner)
    }

    /// The same, and the hosts may have the last copies of that directory.
    pub(crate) fn has_given_up(&self, origin: u64) -> bool {
        self.has_replaced(origin) && !self.backed_up.contains(&origin)
    }

    /// The history of earlier files that replace this one's, and that the same program is to use.
    /// Their first owner begins at this time, after this sequence, in this generation.
    pub(crate) fn rewound(mut self, now_us: u64, sequence: u64, generation: u64) -> Self {
        self.backed_up.extend(self.origin());
        self.backed_up
            .drain(..self.backed_up.len().saturating_sub(OWNERS));
        let first = self.begin(now_us, sequence);
        Self {
            owners: vec![first],
            origin: None,
            generation,
            lease_ms: 0,
            owed_ms: self.owed_ms.max(self.lease_ms),
            lost_pages: None,
            ..self
        }
    }

    /// Whether this history goes on from `earlier`. Not if another directory has replaced that one.
    pub(crate) fn follows(&self, earlier: &Self) -> bool {
        earlier.last().is_none_or(|last| self.owners.contains(&last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_snapshot_of_the_same_directory_has_not_replaced_it() {
        let mut snapshot = History::default();
        snapshot.begin(1000, 0);
        let mut history = snapshot.clone();
        for _ in 0..3 * OWNERS {
            history.begin(2000, 100);
            history = History::decode(&history.encode());
            assert!(!snapshot.has_replaced(history.origin().expect("it has owners")));
        }
    }

    #[test]
    fn a_point_is_lost_if_its_owner_is_unknown_or_was_succeeded_before_it() {
        let mut older = History::default();
        let first = older.begin(1000, 0);
        let at = |began: Point, sequence| Point { sequence, ..began };
        let mut lost = older.clone();
        let second = lost.begin(2000, 200);
        assert!(older.has(at(first, 100), 100) && !older.has(at(first, 101), 100));
        older.begin(3000, 100);
        assert!(older.has(at(first, 100), 900) && !older.has(at(first, 150), 900));
        assert!(!older.has(at(second, 300), 900) && !History::default().has(first, 900));
        assert!(!older.follows(&lost) && lost.follows(&lost));
        let mut adopted = History::default();
        adopted.begin(4000, 900);
        let origin = lost.origin().expect("it had owners");
        assert!(adopted.has_replaced(origin) && !older.has_replaced(origin));
        // A clock that is behind does not matter, and neither does a long absence.
        (0..OWNERS).for_each(|_| _ = lost.begin(5, 400));
        assert!(History::decode(&lost.encode()).has(at(second, 300), 400));
    }
}
