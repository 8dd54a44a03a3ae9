//! Watches the successors of an owner that has handed its heap over, and takes it back if they end.
//!
//! The former owner's program may be in the middle of a request, so no commit of another process
//! can be applied to its memory. It can come back only while the heap's bytes are unchanged.

use std::thread;
use std::time::{Duration, Instant};

use outlive::layers::Relation;
use outlive::reading::SnapshotInfo;
use outlive::status::{MemberState, RegionView};
use outlive::{Backup, Fresh};

use crate::Result;
use crate::format::{GRAIN_BYTES, HEADER_BYTES, Header, Kind};
use crate::member::{Board, Order};
use crate::recorder::Recorder;

/// How long the region is left to the standbys.
const SUCCESSOR_WITHIN: Duration = Duration::from_secs(5);
/// A successor that has lived for so long keeps the heap.
const SUCCESSOR_SETTLES: Duration = Duration::from_millis(2500);
/// Bounds the wait for a migration that hangs.
const LONGEST_WATCH: Duration = Duration::from_secs(600);
const LOOKS_EVERY: Duration = Duration::from_millis(20);

/// Returns when the closed `recorder` has its region again, when no standby has taken it, or when
/// a successor keeps it.
pub(crate) fn watch(recorder: &mut Recorder, board: &Board) -> Result<()> {
    let (rescue, began) = (recorder.rescue.clone(), Instant::now());
    let describe = || rescue.session.describe(&rescue.name);
    let (mut generation, mut since) = (recorder.primary.generation(), began);
    while describe()?.generation == generation {
        if began.elapsed() >= SUCCESSOR_WITHIN {
            return Ok(());
        }
        thread::sleep(LOOKS_EVERY);
    }
    drop(board.post(MemberState::Starting, 0));
    let mut trail = Trail::new(recorder)?;
    while trail.is_unchanged(recorder)?
        && board.order() != Some(Order::Stop)
        && began.elapsed() < LONGEST_WATCH
    {
        let region = describe()?;
        if region.generation != generation || trail.is_converting(generation) {
            (generation, since) = (region.generation, Instant::now());
        }
        if !region.owner_alive {
            match trail.take_back(recorder, &region) {
                // Another standby may have been faster, and may fail as well.
                Err(error) if error.is_transient() => {}
                outcome => return outcome,
            }
        }
        if since.elapsed() >= SUCCESSOR_SETTLES {
            break;
        }
        thread::sleep(LOOKS_EVERY);
    }
    Ok(())
}

/// What the successors have written.
struct Trail {
    backup: Backup,
    /// The former owner's image, with the number of its last stored commit.
    own: Header,
    /// The highest commit that was read.
    commit: u64,
    /// The highest commit whose snapshot was announced or found.
    announced: u64,
    /// The generation that has written the last announcement.
    announcer: u64,
    /// Sequence of the last snapshot that was compared.
    compared: u64,
    /// A successor has raised the size, which only a snapshot can lower again.
    has_grown: bool,
}

impl Trail {
    fn new(recorder: &Recorder) -> Result<Self> {
        let backup = recorder.rescue.session.backup(&recorder.rescue.name)?;
        let mut own = recorder.image().header;
        own.commit = own.commit.wrapping_sub(recorder.is_staged.into());
        Ok(Self {
            backup,
            own,
            commit: own.commit,
            announced: 0,
            announcer: 0,
            compared: 0,
            has_grown: false,
        })
    }

    /// A migration announces the next commit when it begins, and the one after that when it ends.
    fn is_converting(&self, generation: u64) -> bool {
        (self.announcer, self.announced) == (generation, self.commit.wrapping_add(1))
    }

    fn take_back(&mut self, recorder: &mut Recorder, region: &RegionView) -> Result<()> {
        let mut primary = recorder
            .rescue
            .session
            .primary_since(region, &recorder.rescue.open)?;
        // Only behind the fence is the trail complete.
        let is_kept = primary.found(&recorder.primary.lineage()) == Relation::Contained;
        if is_kept && self.is_unchanged(recorder).unwrap_or(false) {
            let owes_snapshot = self.has_grown || self.announced > self.own.commit;
            recorder.resume(primary, self.commit, owes_snapshot);
        } else {
            // The heap has lost its owner, and `status` must say so.
            primary.stay_open();
        }
        Ok(())
    }

    /// Reads on, and returns whether the heap is still as in the recorder's image.
    fn is_unchanged(&mut self, recorder: &Recorder) -> Result<bool> {
        let mut fresh = Fresh::default();
        fresh.more = true;
        while fresh.more {
            if self.backup.advance(&mut fresh)?.is_some() {
                self.backup.rewind()?;
                fresh.more = true;
            }
            for set in &fresh.sets {
                match Header::decode(&set.bytes) {
                    Ok((_, header, _)) if header.commit <= self.own.commit => {}
                    Ok((Kind::Announcement, header, _)) => {
                        (self.announced, self.announcer) = (header.commit, set.generation);
                    }
                    Ok((Kind::Changes, header, [])) => {
                        self.commit = self.commit.max(header.commit);
                        self.has_grown |= header.shape.size > self.own.shape.size;
                    }
                    _ => return Ok(false),
                }
            }
        }
        match self.backup.newest_snapshot()? {
            Some(newest) => Ok(newest.sequence == self.compared || self.changes_nothing(&newest, recorder)?),
            None => Ok(false),
        }
    }

    fn changes_nothing(&mut self, snapshot: &SnapshotInfo, recorder: &Recorder) -> Result<bool> {
        let mut bytes = vec![0; 16 * GRAIN_BYTES];
        self.backup
            .read_range(snapshot.sequence, 0, &mut bytes[..HEADER_BYTES])?;
        let Ok((_, header, _)) = Header::decode(&bytes) else {
            return Ok(false);
        };
        if header.commit > self.own.commit {
            if (header.shape.layout, header.top) != (self.own.shape.layout, self.own.top) {
                return Ok(false);
            }
            let mut offset = HEADER_BYTES as u64;
            for own in recorder.image().bytes()[..header.top].chunks(bytes.len()) {
                self.backup
                    .read_range(snapshot.sequence, offset, &mut bytes[..own.len()])?;
                if !bytes.starts_with(own) {
                    return Ok(false);
                }
                offset += own.len() as u64;
            }
            self.commit = self.commit.max(header.commit);
            self.announced = self.announced.max(header.commit);
        }
        self.compared = snapshot.sequence;
        Ok(true)
    }
}
