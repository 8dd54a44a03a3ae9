//! Follows a heap until its owner fails, and takes it over.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive::layers::{Content, Declaration, Duty};
use outlive::reading::Follow;
use outlive::status::MemberState;
use outlive::{BackupOptions, Certificate, Session, TakeoverOptions};

use crate::arena::{Arena, EDITION, used_in};
use crate::finder::Method;
use crate::follower::Follower;
use crate::member::{Board, Order, Seat};
use crate::recorder::Recorder;
use crate::rescue::Rescue;
use crate::{Error, Finder, Heap, Options, Result, region};

/// Updates that are read together. They are all that a standby holds beside the image.
const BATCH_BYTES: u64 = 1 << 20;
/// Pause between two reads while many commits arrive. It doubles while there are few.
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
/// The longest such pause, and that after a failure. The owner's death ends a pause immediately.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// How often a standby compares its types with those of roots that the owner may have added.
const CHECKS_TYPES_EVERY: Duration = Duration::from_secs(1);
/// How long a takeover waits for the manager's word on damage. The owner asks again later.
const ASKS_AT_TAKEOVER: Duration = Duration::from_millis(100);
/// How long a standby leaves a region that has gone back to the former owner, which may have more.
const OWNER_COMES_FIRST: Duration = Duration::from_secs(2);

/// A heap that this process does not own yet. It follows the owner only during a call.
pub struct Standby {
    follower: Follower,
    takeover: TakeoverOptions,
    /// A generation that had no living owner when the heap was opened. A backup would give that
    /// owner some seconds to connect.
    vacant: Option<u64>,
    types_checked: Option<Instant>,
    /// An outage is logged once.
    is_failing: bool,
    /// Since when the region has needed another owner.
    suspected: Option<Instant>,
    /// A wait for the end of a pause is logged once.
    is_held_back: bool,
    /// A pause holds back only a process that has met an owner, so a service can start again.
    has_met_owner: bool,
    board: Arc<Board>,
    /// `None` once this process has become the owner.
    seat: Option<Arc<Seat>>,
}

impl Heap {
    /// Opens the heap in the region `name`, and loads its newest snapshot. Its owner does not
    /// notice that.
    ///
    /// # Errors
    /// [`Error::NotAHeap`], [`Error::Layout`], [`Error::Unusable`]; [`Error::System`] if the heap's
    /// address is taken; the errors of creating and reading a region.
    pub fn open(session: &Session, name: &str, options: &Options) -> Result<Standby> {
        Standby::open(session, name, options)
    }
}

impl Standby {
    fn open(session: &Session, name: &str, options: &Options) -> Result<Self> {
        let duty = if options.owner.is_empty() {
            Duty::Job
        } else {
            Duty::Service
        };
        let session = &session.declaring(Declaration::of(Content::Heap).duty(duty));
        let method = Method::choose(options.finder)?;
        let region = region::provide(session, name, options.shape()?.size, options.copies)?;
        region::check_may_own(session, &region)?;
        // The standbys of a site that is too old could not follow this owner.
        session.format_level()?;
        let mut takeover = TakeoverOptions::owner(label(&options.owner, method.finder()));
        takeover.open.level = options.level;
        takeover.open.retry_for = options.retry_for;
        let following = BackupOptions {
            follow: Follow::Updates,
            suspect_after: options.suspect_after,
            stand_by: Some(takeover.open.clone()),
            batch_bytes: BATCH_BYTES,
            ..BackupOptions::default()
        };
        let mut backup = match session.backup_with(name, &following) {
            Err(outlive::Error::OtherContent { region, .. }) => return Err(Error::NotAHeap { region }),
            opened => opened?,
        };
        if backup.raw_part_bytes()? > 0 {
            return Err(Error::NotAHeap { region: region.name });
        }
        let rescue = Rescue {
            session: session.clone(),
            name: name.to_owned(),
            open: takeover.open.clone(),
        };
        let mut follower = Follower::new(backup, rescue, options, method);
        if follower.step()? {
            follower.check_types()?;
        }
        let mut standby = Self {
            follower,
            takeover,
            vacant: (!region.owner_alive).then_some(region.generation),
            types_checked: None,
            is_failing: false,
            suspected: None,
            is_held_back: false,
            has_met_owner: region.owner_alive && !region.owner_awaited,
            board: Arc::new(Board::new(LONGEST_PAUSE)),
            seat: None,
        };
        standby.post();
        let board = Arc::clone(&standby.board);
        let is_service = !options.owner.is_empty() || region.purpose.members > 1;
        standby.seat = Some(Seat::take(board, &standby.follower.rescue, is_service)?.into());
        Ok(standby)
    }

    /// Follows the owner until it fails or closes the heap, and takes over. Waits through outages.
    ///
    /// # Errors
    /// As for [`Heap::open`], except the [transient](Error::is_transient) ones; [`Error::Stopped`].
    pub fn own(mut self) -> Result<Heap> {
        self.own_within(Duration::MAX)
    }

    /// Like [`own`](Self::own), but begins no further step after `timeout`. A step may load a
    /// snapshot, or retry for as long as the session does.
    ///
    /// # Errors
    /// After the timeout, [`outlive::Error::Owned`] or another [transient](Error::is_transient)
    /// error. Call again to go on.
    pub fn own_within(&mut self, timeout: Duration) -> Result<Heap> {
        if self.seat.is_none() {
            return Err(outlive::Error::Closed.into());
        }
        let began = Instant::now();
        loop {
            if self.board.order() == Some(Order::Stop) {
                let region = self.follower.rescue.name.clone();
                return Err(Error::Stopped { region });
            }
            let left = timeout.saturating_sub(began.elapsed());
            let error = match self.turn(left) {
                Ok(Some(heap)) => return Ok(heap),
                Ok(None) | Err(Error::Region(outlive::Error::LostRace { .. })) => None,
                // This standby may have the only copy of the newest state. It can read again once
                // the manager has sent it a ticket, or once it has set that state aside.
                Err(
                    error @ Error::Region(outlive::Error::Older { .. } | outlive::Error::WentBack { .. }),
                ) => Some(error),
                Err(error) if error.is_transient() => Some(error),
                Err(error) => {
                    self.board.post(MemberState::Starting, 0).standing.why = error.to_string();
                    return Err(error);
                }
            };
            let was_failing = std::mem::replace(&mut self.is_failing, error.is_some());
            if let Some(error) = &error {
                if !was_failing {
                    tracing::warn!(heap = self.follower.rescue.name, %error, "this standby tries again");
                }
                std::thread::sleep(left.min(LONGEST_PAUSE));
            }
            if began.elapsed() >= timeout {
                return Err(error.filter(Error::is_transient).unwrap_or_else(|| self.owned()));
            }
        }
    }

    /// Whether the owner has this host's name and this process's number. Only another thread could
    /// end the wait for it then.
    pub fn follows_own_process(&self) -> bool {
        let region = self.follower.backup.region();
        region.owner_alive && region.owner.trim_end_matches(')').ends_with(&this_process())
    }

    /// Reads once, waits for at most `left`, and takes over if the owner has failed.
    fn turn(&mut self, left: Duration) -> Result<Option<Heap>> {
        let is_at_end = self.follower.step()?;
        if is_at_end
            && self
                .types_checked
                .is_none_or(|at| at.elapsed() >= CHECKS_TYPES_EVERY)
        {
            self.follower.check_types()?;
            self.types_checked = Some(Instant::now());
        }
        self.post();
        let wait = if is_at_end {
            left.min(self.follower.backup.next_pause(SHORTEST_PAUSE))
        } else {
            Duration::ZERO
        };
        // The owner may have changed the layout number, so read everything before the fence.
        let mut failed = self.failed_generation(wait)?;
        while let Some(generation) = failed {
            if !self.may_take_over() {
                std::thread::sleep(wait);
                return Ok(None);
            }
            if self.follower.step()? && self.follower.covers_newest_snapshot()? {
                if self
                    .follower
                    .ahead_since
                    .is_some_and(|since| since.elapsed() < OWNER_COMES_FIRST)
                {
                    std::thread::sleep(left.min(LONGEST_PAUSE));
                    return Ok(None);
                }
                self.follower.check_types()?;
                return self.take_over(generation).map(Some);
            }
            failed = self.failed_generation(Duration::ZERO)?;
        }
        self.suspected = None;
        Ok(None)
    }

    fn may_take_over(&mut self) -> bool {
        let (membership, heap) = (&self.board.membership, &self.follower.rescue.name);
        let suspected_for = self.suspected.get_or_insert_with(Instant::now).elapsed();
        let may = membership.may_take_over(suspected_for) || !self.has_met_owner && membership.is_paused();
        let was_held_back = std::mem::replace(&mut self.is_held_back, !may && membership.is_paused());
        if self.is_held_back && !was_held_back {
            tracing::warn!("heap {heap} needs an owner, and is paused until `outlive resume {heap}`");
        }
        may
    }

    /// Says that this process has just read the region.
    fn post(&mut self) {
        self.board.membership.has_followed();
        if let Some(image) = self.follower.image() {
            self.board.post_size(image.header.shape.size);
            self.board.post_used(used_in(image.bytes()));
        }
        let region = self.follower.backup.region();
        self.has_met_owner |= region.owner_alive && !region.owner_awaited;
        let state = match self.vacant {
            Some(_) => MemberState::Starting,
            None => MemberState::Backup,
        };
        self.board.post(state, region.generation).standing.sequence = self.follower.backup.sequence();
    }

    /// Waits for at most `wait` until the region needs another owner.
    fn failed_generation(&mut self, wait: Duration) -> Result<Option<u64>> {
        let backup = &mut self.follower.backup;
        if backup.has_lost_name() {
            let region = format!(
                "{} (it was deleted, renamed or replaced)",
                self.follower.rescue.name
            );
            return Err(outlive::Error::NoSuchRegion { region }.into());
        }
        let region = backup.region();
        self.vacant
            .take_if(|vacant| region.owner_alive || *vacant != region.generation);
        match self.vacant {
            // An older medium may be from before the first owner, and a backup would wait for one.
            None if region.generation == 0 => Ok(Some(0)),
            None => Ok(backup.await_failed_generation(wait)?),
            vacant => Ok(vacant),
        }
    }

    fn take_over(&mut self, generation: u64) -> Result<Heap> {
        let follower = &mut self.follower;
        let is_successor = self.vacant.is_none();
        // The region may have an owner that no manager could report.
        self.vacant.take_if(|vacant| *vacant > 0);
        let taken = follower.backup.takeover_from(generation, &self.takeover)?;
        follower.note_loss(taken.diverged);
        follower.apply(&taken.unread)?;
        // These sets may include a whole snapshot.
        drop(taken.unread);
        if !follower.is_current() {
            // Only now can the former owner no longer seal the snapshot that it has announced.
            while !follower.step()? {
                taken.primary.confirm()?.wait()?;
            }
        }
        let owes_snapshot = !follower.is_current();
        // The backup has given its connection to the primary, and needs a manager for another one.
        let newest = taken.primary.newest_snapshot_sequence();
        let differs = follower.differs_from_region(newest) || taken.certificate.ahead.is_some();
        // Commits behind damage that this standby has passed would be lost with it.
        let mut differs = differs || is_successor && taken.primary.asks_for_loss(ASKS_AT_TAKEOVER);
        let setback = follower.doubt();
        let (image, mut view) = follower.take_memory()?.hand_over()?;
        let stored = image.header;
        match region::make_room(&taken.primary, &follower.backup.region(), view.shape.size)
            .map_err(Error::from)
        {
            // The wish for more room must not leave the heap without an owner.
            Err(error)
                if stored.commit > 0
                    && taken.primary.ended().is_none()
                    && (is_successor || error.is_transient()) =>
            {
                tracing::warn!(heap = follower.rescue.name, %error, "the heap keeps its size until its next owner can grow it");
                view.shape.size = stored.shape.size;
                // Growth is refused like this if what it would move does not verify.
                differs |= matches!(error, Error::Region(outlive::Error::Invalid { .. }));
            }
            grown => grown?,
        }
        let must_save = stored.commit == 0 || differs;
        let mut recorder = Recorder::new(
            taken.primary,
            image,
            owes_snapshot || must_save,
            follower.rescue.clone(),
        );
        let doubt = doubt(&follower.rescue.name, &taken.certificate).or(setback);
        doubt.iter().for_each(|doubt| tracing::warn!("{doubt}"));
        if stored.commit == 0 {
            Arena(&mut view).write(EDITION, 1)?;
        }
        if must_save || stored.shape != view.shape {
            recorder
                .commit(&mut view)
                .inspect_err(|_| recorder.primary.fail())?
                .wait()?;
        }
        if is_successor {
            self.board.membership.has_taken_over((&taken.certificate).into());
        }
        let seat = self.seat.clone().ok_or(outlive::Error::Closed)?;
        let mut heap = Heap::new(view, recorder, seat, &follower.options)?;
        (heap.doubt, self.seat) = (doubt, None);
        Ok(heap)
    }

    fn owned(&self) -> Error {
        let outlive::status::RegionView {
            name: region,
            owner,
            generation,
            ..
        } = self.follower.backup.region();
        outlive::Error::Owned {
            region,
            owner,
            generation,
        }
        .into()
    }
}

impl Drop for Standby {
    /// If the owner has closed the heap, this process is not missed either.
    fn drop(&mut self) {
        if self.seat.is_some() && self.board.order().is_none() {
            let region = self.follower.backup.region();
            self.board.notes().may_finish = !region.owner_alive && region.lost_owner().is_none();
        }
    }
}

/// Why acknowledged commits may be missing after this takeover.
fn doubt(name: &str, certificate: &Certificate) -> Option<String> {
    if let Some(ahead) = certificate.ahead {
        return Some(format!(
            "heap {name} continues from set {}, which this standby had read, because its region ends at set {}, as on \
             an older medium: any later commits of the former owner are lost",
            ahead.read_sequence, ahead.unit_sequence
        ));
    }
    // A killed owner leaves at most one torn set.
    (certificate.torn_sets > 1).then(|| {
        format!(
            "heap {name} continues without its last {} commits, since the first of them does not verify: unless \
             the unit has lost power, it was damaged, and they may have been acknowledged",
            certificate.torn_sets
        )
    })
}

/// What `outlive status` shows as the owner. Rival standbys must differ in it, also as threads or
/// in containers. A label that ends with a process number is not a service's.
fn label(owner: &str, finder: Finder) -> String {
    let tag = RandomState::new().hash_one(()) >> 40;
    let details = format!("heap by {finder}, {tag:06x}, {}", this_process());
    match owner {
        "" => details,
        _ => format!("{owner} ({details})"),
    }
}

fn this_process() -> String {
    let system = rustix::system::uname();
    let host = system.nodename().to_bytes().escape_ascii();
    format!("{host} process {}", std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_standbys_of_one_process_have_different_labels() {
        assert_ne!(label("", Finder::Touch), label("", Finder::Touch));
    }
}
