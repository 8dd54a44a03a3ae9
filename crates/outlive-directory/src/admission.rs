//! Decides whether a directory may be made equal to its region. That must destroy nothing that the
//! region never had.

use std::path::PathBuf;
use std::time::Duration;

use outlive::status::{Place, RegionId};
use outlive::{Primary, Set, SetKind};

use crate::backlog::has_changes;
use crate::change::{Change, FileId, changes, note_in, note_set};
use crate::damage::Damage;
use crate::error::{RunError, broken};
use crate::files::names_in;
use crate::history::{History, Point};
use crate::marker::{self, Found, State};
use crate::replica::{FOREIGN, Inventory, Replica, Trust};
use crate::reserved::{HISTORY, is_reserved_name};
use crate::snapshot::Snapshot;
use crate::tree::Tree;

/// After a crash the marker on the disk may be older than other files, but not by this much.
const MARKER_LAGS: Duration = Duration::from_secs(60);

/// Why all files are set aside under `replace`.
const REPLACED: &str = "since --replace lets the region count";

/// The note of an owner that has found the region without changes that it had committed.
pub const LOST: &[u8] = b"\"lost\"";

/// Commits the note [`LOST`].
pub fn note_loss(primary: &Primary) -> Result<(), outlive::Error> {
    primary.append(note_set(LOST))?.wait().map(drop)
}

/// Whether a region's sets end with that note.
pub(super) fn ends_with_loss(sets: &[Set]) -> bool {
    sets.last().and_then(|set| note_in(&set.bytes)) == Some(LOST)
}

/// What a directory holds when it is opened.
pub(crate) struct Admission {
    found: Found,
    is_empty: bool,
    /// What would be refused is set aside instead.
    replace: bool,
    /// Why it may be the only copy of something, so that all its files are set aside.
    doubt: Option<&'static str>,
    own: Option<u64>,
    /// The sequence at which the marker's region ended, if a resize has replaced that region.
    replaced_at: Option<u64>,
}

impl Admission {
    /// `predecessors` reads the regions that `region` has replaced in resizes.
    ///
    /// # Errors
    /// [`RunError::NotEmpty`].
    pub(crate) fn of(
        replica: &Replica,
        region: RegionId,
        predecessors: impl FnOnce() -> outlive::Result<Vec<Place>>,
        replace: bool,
    ) -> Result<Self, RunError> {
        let failed = |error| RunError::at(replica.dir(), error);
        let mut found = marker::find(replica.root(), region).map_err(failed)?;
        let names = names_in(replica.root()).map_err(failed)?;
        let is_empty = names.iter().all(|name| is_reserved_name(name));
        let mut replaced_at = None;
        if found == Found::Foreign && !is_empty {
            for earlier in predecessors()? {
                found = marker::find(replica.root(), earlier.region).map_err(failed)?;
                if found != Found::Foreign {
                    replaced_at = Some(earlier.sequence);
                    break;
                }
            }
        }
        let own = match &found {
            Found::Stated(state) if state.was_owner => state.reached.map(|point| point.owner),
            _ => None,
        };
        if is_empty {
            // It was emptied on purpose, or has nothing to lose.
            found = Found::Plain;
        }
        if found == Found::Foreign && !replace {
            let dir = replica.dir().to_owned();
            return Err(RunError::NotEmpty { dir, region });
        }
        let doubt = (replace && !is_empty && !matches!(found, Found::Stated(_))).then_some(REPLACED);
        Ok(Self {
            found,
            is_empty,
            replace,
            doubt,
            own,
            replaced_at,
        })
    }

    fn state(&self) -> Option<&State> {
        match &self.found {
            Found::Stated(state) => Some(state),
            Found::Foreign | Found::Plain => None,
        }
    }

    /// Whether the directory may be a good copy of something: it has files, and no restore of it
    /// was interrupted.
    pub(crate) fn may_be_whole(&self) -> bool {
        !self.is_empty && !matches!(&self.found, Found::Stated(state) if state.is_partial)
    }

    /// `None` if all its files have to be read, or are set aside. The region has this history.
    pub(crate) fn trust(&self, history: &History) -> Option<Trust> {
        let state = self.state().filter(|_| self.doubt.is_none())?;
        Some(Trust::of(
            state,
            self.replaced_at.is_none() && state.origin == history.origin(),
        ))
    }

    /// How far the directory had come.
    pub(crate) fn reached(&self) -> Option<Point> {
        self.state()?.reached
    }

    /// Files that were changed after this time are to be kept.
    pub(crate) fn until_us(&self) -> u64 {
        self.state().map_or(u64::MAX, |state| state.until_us)
    }

    /// The owner that this host was, if it has not followed another one since.
    pub(crate) fn own(&self) -> Option<u64> {
        self.own
    }

    /// Whether the marker has a position to compare with the region's history.
    pub(crate) fn has_position(&self) -> bool {
        self.state()
            .is_some_and(|state| state.reached.or(state.applied).is_some())
    }

    /// Refuses a directory with committed changes that the region has lost. `history` and `end` are
    /// the region's. Commits that were only placed may be lost with the power, and then the
    /// directory may have lost some, too. Lost changes that may never have been committed are no
    /// reason to refuse, but are [set aside](Self::set_changes_aside). So is a directory that is
    /// older than the history.
    pub(crate) fn refuse_newer(
        &mut self,
        replica: &Replica,
        history: &History,
        end: u64,
        is_placed: bool,
    ) -> Result<(), RunError> {
        let Some(state) = self.state() else { return Ok(()) };
        // The sets of a resize have new sequences, which must not pass for those of lost changes.
        let replaced_at = self.replaced_at;
        let is_beyond = |point: Point| replaced_at.is_some_and(|last| point.sequence > last);
        let is_lost =
            |point: Option<Point>| point.is_some_and(|point| is_beyond(point) || !history.has(point, end));
        if is_lost(state.reached) && !(is_placed && state.has_lost_power()) {
            if !self.replace {
                let dir = replica.dir().to_owned();
                return Err(RunError::Newer { dir });
            }
            (self.found, self.own, self.doubt) = (Found::Plain, None, Some(REPLACED));
        } else if is_lost(state.applied) {
            self.doubt = Some("since the region lacks the last changes that this host had followed");
        } else if state
            .reached
            .or(state.applied)
            .is_some_and(|point| history.has_forgotten(point))
        {
            self.doubt =
                Some("since this host has missed too many takeovers to tell whether the region has them");
        }
        Ok(())
    }

    /// Whether the region, which has this history and these sets, has gone on from the directory.
    fn is_left_behind(&self, history: &History, sets: &[Set]) -> bool {
        let (Some(state), Some(last), Some(end)) = (self.state(), history.last(), sets.last()) else {
            return false;
        };
        let points = state.reached.into_iter().chain(state.applied);
        let Some(point) = points.max_by_key(|it| (it.owner, it.sequence)) else {
            return false;
        };
        let is_later = |set: &Set| set.sequence > point.sequence && has_changes(&set.bytes);
        // The last owner has every change, even if its marker lags.
        let has_more = last.owner != point.owner || !state.was_owner && sets.iter().any(is_later);
        has_more && history.has(point, end.sequence)
    }

    /// Refuses to serve from a region that is known to have lost changes.
    pub(crate) fn refuse_behind(&self, sets: &[Set]) -> Result<(), RunError> {
        match !self.replace && ends_with_loss(sets) {
            true => Err(RunError::Behind),
            false => Ok(()),
        }
    }

    /// Refuses a directory that somebody has certainly changed since it was kept. A host that is
    /// about to serve must not choose between the two.
    pub(crate) fn refuse_changed(&self, replica: &Replica, inventory: &Inventory) -> Result<(), RunError> {
        let may_be_changed = |state: &&State| !self.replace && inventory.has_changed_since(state.until_us);
        let Some(state) = self.state().filter(may_be_changed) else {
            return Ok(());
        };
        match changed_file(replica, state)? {
            Some(example) => Err(RunError::Changed {
                dir: replica.dir().to_owned(),
                example,
            }),
            None => Ok(()),
        }
    }

    /// Sets aside whatever somebody else may have changed. If the region, which has this history,
    /// has got another directory, that is everything: this may be the last copy of the old one.
    pub(crate) fn set_changes_aside(
        &self,
        replica: &Replica,
        inventory: &Inventory,
        history: &History,
        files: Option<&Tree>,
    ) -> Result<(), RunError> {
        if let Some(why) = self.doubt {
            return replica.set_aside_since(0, None, why);
        }
        if let (Some(state), Some(files)) = (self.state(), files) {
            let may_open = self.replace || !(state.was_owner && state.is_clean);
            replica.judge_folders(state.until_us, files, may_open)?;
        }
        let set_aside_since = |time_us, why| match inventory.has_changed_since(time_us) {
            true => replica.set_aside_since(time_us, files, why),
            false => Ok(()),
        };
        match self.state() {
            Some(state) if state.origin.is_some_and(|origin| history.has_given_up(origin)) => {
                replica.set_aside_since(0, None, "since another host's directory was adopted")
            }
            Some(state) if let Some(checked_us) = state.checked_us => set_aside_since(
                checked_us.min(state.until_us),
                "written by another process, or by the program while this host could not tell the two apart",
            ),
            Some(state) if state.is_clean => set_aside_since(state.until_us, FOREIGN),
            Some(state) => {
                let why =
                    "written by another process than the program, or by it just before this host failed";
                set_aside_since(state.until_us, why)?;
                replica.set_unswept_aside(state, files)
            }
            None => Ok(()),
        }
    }
}

/// The history that a tree has.
pub(crate) fn history_of(tree: &Tree) -> History {
    let value = tree
        .node(FileId::ROOT)
        .ok()
        .and_then(|root| root.attributes.get(HISTORY));
    value.map(|value| History::decode(value)).unwrap_or_default()
}

/// The history after these updates, if one of them changes it.
pub(crate) fn history_after(sets: &[Set]) -> Option<History> {
    let updates = sets.iter().rev().take_while(|set| set.kind != SetKind::Snapshot);
    let mut records = updates.filter_map(|set| changes(&set.bytes).ok());
    records.find_map(|changes| changes.flatten().filter_map(|change| history_in(&change)).last())
}

/// The history that this change sets, if it does.
pub(crate) fn history_in(change: &Change<'_>) -> Option<History> {
    match change {
        Change::Attribute {
            file: FileId::ROOT,
            name: HISTORY,
            value: Some(value),
        } => Some(History::decode(value)),
        _ => None,
    }
}

/// If this update announces an owner that goes on with the directory of the one before: the last
/// sequence that its files had.
pub fn continued_from(update: &[u8]) -> Option<u64> {
    history_in(&changes(update).ok()?.next()?.ok()?)?.continued_from()
}

/// The history at the end of these sets, which begin with a snapshot.
pub(super) fn history_with(sets: &[Set]) -> Result<History, RunError> {
    if let Some(history) = history_after(sets) {
        return Ok(history);
    }
    let Some(set) = sets.iter().rfind(|set| set.kind == SetKind::Snapshot) else {
        return Ok(History::default());
    };
    let snapshot = Snapshot::decode(&set.bytes, set.sequence).map_err(|reason| broken(set, reason))?;
    Ok(history_of(&snapshot.tree))
}

/// A file that another process has certainly changed since the directory was kept.
fn changed_file(replica: &Replica, state: &State) -> Result<Option<PathBuf>, RunError> {
    let doubt = if state.is_clean {
        Duration::ZERO
    } else {
        MARKER_LAGS
    };
    replica.changed_since(state.until_us + marker::micros(doubt))
}

/// Refuses to adopt an unchanged directory if its region has gone on without it, or if a restored
/// region has taken its place. Then the option is left over from an earlier start. A damaged region
/// may have no better source.
pub(crate) fn refuse_rollback(primary: &Primary, replica: &Replica) -> Result<(), RunError> {
    let (region, dir) = (primary.region(), replica.dir().to_owned());
    let Some(state) = marker::stated(replica.root()).map_err(|error| RunError::at(&dir, error))? else {
        return Ok(());
    };
    let sets = match primary.read_all() {
        Err(outlive::Error::Corrupt { .. } | outlive::Error::Unreadable { .. }) => return Ok(()),
        sets => sets?,
    };
    let sets: Vec<_> = sets.snapshot.into_iter().chain(sets.updates).collect();
    let held = sets.first().map(|set| Snapshot::decode(&set.bytes, set.sequence));
    let (Some(Ok(held)), Ok(history)) = (held, history_with(&sets)) else {
        return Ok(());
    };
    let refusal = match Admission::of(replica, region, || primary.predecessors(), false) {
        Ok(own) if own.is_left_behind(&history, &sets) => RunError::Rollback { dir },
        Err(RunError::NotEmpty { .. }) if history.first_region != region.to_string() => {
            RunError::Restored { dir }
        }
        Ok(_) | Err(RunError::NotEmpty { .. }) => return Ok(()),
        Err(error) => return Err(error),
    };
    let is_meant = changed_file(replica, &state)?.is_some()
        || Damage::find(&held.table, &mut primary.raw_part()?, held.tree.chunk_bytes(), 1)?.len() > 0;
    if is_meant { Ok(()) } else { Err(refusal) }
}
