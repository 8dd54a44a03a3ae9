//! At the end of a run with several units: each mirror has everything, without the other one, and
//! all are equal in every byte that a reader can reach.

use std::collections::BTreeMap;
use std::time::Duration;

use outlive::status::{CopyState, RegionMember};
use outlive::{Error, OpenOptions, Session};
use outlive_layout::control::ControlBlock;
use outlive_layout::seal::SealState;
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::view::{View, mirrored_ranges};
use outlive_layout::{ExtentMap, RegionId, Seal, SetHeader};

use super::judge::violation;
use super::ledger::{Ledger, state_of};
use super::unit::UnitHost;
use super::writer::PLAIN;
use crate::machine;

/// Time for the mirrors to become equal, and for a region to be found again.
const WHOLE_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Whether a unit is down, and the newest view of each region names another mirror as in sync.
pub(super) fn can_do_without(units: &[UnitHost], number: usize) -> bool {
    let Some(lost) = units[number].id_while_down() else {
        return false;
    };
    let mut views: Vec<_> = units.iter().flat_map(UnitHost::views).collect();
    views.sort_by_key(|(_, view)| view.order());
    let newest: BTreeMap<_, View> = views.into_iter().collect();
    let has_other = |view: &View| {
        view.members
            .iter()
            .any(|member| member.in_sync && member.unit != lost)
    };
    newest.values().all(has_other)
}

/// Waits until both mirrors of the plain region are in sync, and another unit has taken the
/// place of one that has lost its medium. Then reads it with each unit down.
pub(super) fn compare(units: &mut [UnitHost], ledger: &Ledger, session: &Session) {
    let deadline = machine::now() + WHOLE_WITHIN;
    let is_complete = || {
        let region = session.describe(PLAIN);
        let is_whole = |member: &RegionMember| member.reachable && member.state == Some(CopyState::InSync);
        region.is_ok_and(|region| region.members.iter().all(is_whole))
    };
    // Only an owner can have a member replaced.
    let until_whole = || {
        let options = OpenOptions {
            take_over: true,
            ..OpenOptions::default()
        };
        let primary = session.primary(PLAIN, &options)?;
        while !(primary.copies() == 2 && is_complete()) && machine::now() < deadline {
            std::thread::sleep(LOOK_EVERY);
        }
        primary.close()
    };
    while let Err(error) = until_whole() {
        machine::trace(|| format!("the copies cannot be brought together yet: {error}"));
        if machine::now() > deadline {
            violation(
                "copies-differ",
                format!("they are not in sync in the end: {error}"),
            );
        }
    }
    let mut copies: Vec<Vec<u8>> = Vec::new();
    for (down, unit) in units.iter_mut().enumerate() {
        unit.kill(None);
        let read = || {
            let sets = session.backup(PLAIN)?.read_all()?;
            Ok::<_, Error>((sets, mirrored_bytes(session)?))
        };
        let deadline = machine::now() + WHOLE_WITHIN;
        let found = loop {
            match read() {
                Ok((sets, bytes)) => {
                    copies.push(bytes);
                    break state_of(&sets);
                }
                Err(error) if machine::now() > deadline => {
                    violation("copy-not-served", format!("without unit {down}: {error}"));
                }
                Err(_) => std::thread::sleep(LOOK_EVERY),
            }
        };
        ledger.final_state(&found);
        unit.start();
    }
    let differ = |pair: &[Vec<u8>]| pair[0].iter().zip(&pair[1]).position(|(one, other)| one != other);
    if let Some(at) = copies.windows(2).find_map(differ) {
        violation("copies-differ", format!("in byte {at} of what they share"));
    }
}

/// What one mirror of the plain region holds, without the views, which are each unit's own.
fn mirrored_bytes(session: &Session) -> Result<Vec<u8>, Error> {
    let mut region = session.raw_reader(PLAIN)?;
    let mut bytes = vec![0; index(region.size())];
    for range in mirrored_ranges(region.size()) {
        region.read(range.start, &mut bytes[index(range.start)..index(range.end)])?;
    }
    Ok(in_use(RegionId(session.describe(PLAIN)?.id.0), &bytes))
}

/// The same with zeroes outside the head, the sealed snapshots, and the sets that lead from the
/// journal's beginning or from a snapshot to the newest snapshot and beyond. A resync leaves the
/// rest as it is, and nothing reads it.
fn in_use(region: RegionId, bytes: &[u8]) -> Vec<u8> {
    let Some(ControlBlock { geometry, .. }) = ControlBlock::decode(region, bytes.len() as u64, bytes) else {
        return bytes.to_vec();
    };
    let map = ExtentMap::decode(region, bytes.len() as u64, bytes);
    let by_address = map
        .ranges(0..bytes.len() as u64)
        .map(|range| &bytes[index(range.start)..index(range.end)]);
    let bytes = by_address.collect::<Vec<_>>().concat();
    let (mut used, mut starts) = (vec![(0, geometry.head_len())], vec![0]);
    for slot in 0..geometry.slots {
        let block = &bytes[index(geometry.seal_offset(slot))..];
        if let SealState::Sealed(seal) = Seal::decode(region, &geometry, slot, block) {
            used.push((geometry.slot_offset(slot), seal.length));
            starts.push(seal.journal_start);
        }
    }
    let header = |logical| {
        SetHeader::decode_at(region, logical, &bytes[index(geometry.journal_offset(logical))..]).ok()
    };
    let next =
        |set: &SetHeader| header(set.logical + set.stride).filter(|next| next.generation >= set.generation);
    for start in &starts {
        let sets: Vec<_> = std::iter::successors(header(*start), next).collect();
        if sets
            .last()
            .is_some_and(|last| starts.iter().all(|start| last.logical + last.stride >= *start))
        {
            used.extend(sets.iter().map(|set| {
                (
                    geometry.journal_offset(set.logical),
                    SET_HEADER_BYTES as u64 + set.length,
                )
            }));
        }
    }
    let mut kept = vec![0; bytes.len()];
    for (offset, len) in used {
        kept[index(offset)..][..index(len)].copy_from_slice(&bytes[index(offset)..][..index(len)]);
    }
    kept
}

fn index(offset: u64) -> usize {
    usize::try_from(offset).expect("the region is small")
}
