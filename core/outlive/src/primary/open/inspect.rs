//! What a region holds, as its owner reads it.

use outlive_layout::{
    ExtentMap, Finding, ReadError, Reader, Recovery, RecoveryOptions, SlotCheck, Start, bugs,
};

use crate::link::{Link, LinkError};
use crate::mirror::{Trigger, may_be_damage, seek_mirrors};
use crate::status::RegionId;
use crate::{Result, Session};

/// Most surveys of the mirrors in one recovery: of the journal's end, and then of everything.
const SURVEYS: usize = 2;

/// A recovery, the sequences of the pinned snapshots, and the extent map.
type Found = (Recovery, Vec<u64>, ExtentMap);

/// The end of a region's journal, and its newest intact snapshot.
pub(in crate::primary) struct LastSet {
    pub(in crate::primary) head: u64,
    pub(in crate::primary) sequence: u64,
    pub(in crate::primary) snapshot: u64,
    /// The sequence of the region's geometry, which each resize raises.
    pub(in crate::primary) geometry: u64,
    /// The sequences of the pinned snapshots.
    pub(in crate::primary) pinned: Vec<u64>,
    /// What the device could not read, if anything.
    pub(in crate::primary) unreadable: Option<String>,
}

/// Finds how much of a region is intact, after its unit came back in another incarnation.
pub(in crate::primary) fn last_whole_set(link: &mut Link, name: &str, id: RegionId) -> Result<LastSet> {
    // Accept damage, so that it does not hide how far the journal reaches. The caller judges what
    // is missing.
    let (recovery, pinned, _) = read(link, None, None, Start::Everything, false, true)?;
    tracing::debug!(region = name, %id, sequence = recovery.last_sequence, "read the region again");
    let whole = recovery
        .point
        .slots
        .iter()
        .filter(|slot| slot.check == SlotCheck::Verified);
    let snapshot = whole
        .filter_map(|slot| slot.seal.as_ref())
        .map(|seal| seal.sequence);
    Ok(LastSet {
        head: recovery.point.head,
        sequence: recovery.last_sequence,
        snapshot: snapshot.max().unwrap_or(0),
        geometry: recovery.point.geometry.sequence,
        pinned,
        unreadable: recovery
            .findings
            .iter()
            .find(|finding| finding.is_unreadable())
            .map(ToString::to_string),
    })
}

/// Reads the region from `start` on, with `reader` if there is one. Without it, a caller that does
/// not need the state gets neither a snapshot's payload nor updates, which are only verified.
/// What is damaged is read from another mirror, and repaired before the owner's first write. Damage
/// of all mirrors is an error unless `accept_loss` is set. With a `session`, the manager is asked
/// for mirrors that are not connected.
pub(in crate::primary) fn read(
    link: &mut Link,
    session: Option<&Session>,
    mut reader: Option<&mut Reader>,
    start: Start<'_>,
    needs_state: bool,
    accept_loss: bool,
) -> Result<Found> {
    let (id, len) = (link.layout_id(), link.len());
    let options = RecoveryOptions {
        accept_loss,
        ..RecoveryOptions::default()
    };
    let recover_with = |reader: &mut Reader, link: &mut Link| {
        let recovery = reader.recover(link, start, &options)?;
        Ok((recovery, reader.pinned().to_vec(), reader.map().clone()))
    };
    let mut recover = |link: &mut Link| match &mut reader {
        Some(reader) => recover_with(reader, link),
        None => Reader::open(link, id, len).and_then(|reader| {
            let mut reader = if needs_state {
                reader
            } else {
                reader.without_payloads()
            };
            recover_with(&mut reader, link)
        }),
    };
    let mut read = recover(link);
    if let Ok((recovery, _, map)) = &read {
        link.read_ends_of_peers(&recovery.point, map);
    }
    // A set that only another mirror has intact may be followed by damage.
    for _ in 0..SURVEYS {
        let Some(trigger) = trigger(link, &read).filter(|_| !bugs::is_made("reader-stays-on-damage")) else {
            break;
        };
        let is_last = trigger == Trigger::Damage;
        // Clients wait for a takeover, and a primary that dies with a mirror often leaves a torn
        // set.
        let is_worth_waiting =
            is_last || !needs_state && read.as_ref().is_ok_and(|(read, ..)| read.torn_sets > 0);
        if let Some(session) = session.filter(|_| is_worth_waiting) {
            seek_mirrors(session, link);
        }
        let patches = link.survey(trigger).map_err(|error| link.error(error))?;
        if patches.is_empty() {
            break;
        }
        link.patches = patches;
        read = recover(link);
        if is_last {
            break;
        }
    }
    link.patches = Default::default();
    read.map_err(|error| link.read_error(error))
}

/// Why the other mirrors must be surveyed before a recovery counts.
fn trigger(link: &Link, read: &std::result::Result<Found, ReadError<LinkError>>) -> Option<Trigger> {
    let is_damage =
        |finding: &Finding| finding.is_corruption() || matches!(finding, Finding::SealBroken { .. });
    match read {
        Ok((recovery, ..)) if recovery.findings.iter().any(is_damage) => Some(Trigger::Damage),
        // The last set may have been acknowledged, although no floor says so yet. Damaged, it
        // looks torn, or like no set at all.
        Ok((recovery, _, map)) => {
            let goes_on =
                link.mirrors
                    .as_ref()?
                    .checks
                    .peer_may_go_on(link.layout_id(), &recovery.point, map);
            (goes_on || recovery.torn_sets > 0).then(|| Trigger::End(recovery.cursor.clone()))
        }
        Err(error) => may_be_damage(error).then_some(Trigger::Damage),
    }
}
