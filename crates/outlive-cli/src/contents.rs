//! Finds out whether a region holds something that only its own program may change.
//!
//! The manager knows the members of pairs that report to it. Everything else only the region's own
//! bytes show.

use std::time::Duration;

use outlive::{Backup, BackupOptions, Error, RawRegion, RegionKind, RegionView, Session};
use outlive_layout::group::MANIFEST_MAGIC;
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::{Geometry, ReadError, Reader, RegionId, Seal, SetHeader, SetKind, Source};
use outlive_pair::recognise::{SNAPSHOT_HEAD_BYTES, is_pair_beginning, is_pair_snapshot};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::views;

/// The first update is within this many bytes of the journal's start, after the marks of earlier
/// primaries. A pair's first update is short.
const JOURNAL_HEAD_BYTES: u64 = 64 << 10;

/// What a region holds, if not plain sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Special {
    Pair,
    /// Its files are in the raw part, so its sets are no copy of them.
    Directory,
    /// A manifest, or a shard that one refers to.
    Group,
    Heap,
}

/// Refuses to change such a region, unless `overwrite` names it.
pub(crate) fn refuse(session: &Session, region: &RegionView, overwrite: Option<&str>) -> Result<(), Failure> {
    let name = &region.name;
    match overwrite {
        Some(named) if named == name => return Ok(()),
        Some(named) => {
            return Err(Failure::usage(format!(
                "--replace-pair names {named} (so does --overwrite), but the region is {name}: nothing was changed"
            )));
        }
        None => {}
    }
    let (what, option) = match special(session, region)? {
        Some(Special::Directory) => ("the files of a directory", "--overwrite"),
        Some(Special::Group) => ("a group's checkpoints", "--overwrite"),
        Some(Special::Heap) => ("a program's heap", "--overwrite"),
        None if is_shard(session, name)? => ("a shard of a group's checkpoints", "--overwrite"),
        None if !has_members(session, name)? => return Ok(()),
        None | Some(Special::Pair) => ("the state of a process pair", "--replace-pair"),
    };
    Err(Failure::new(
        Exit::NotConfirmed,
        format!(
            "region {name} holds {what}, which this would destroy: nothing was changed; if it is not needed any more add {option} {name}"
        ),
    ))
}

/// Refuses a region whose sets would look like a copy of it, and are none.
pub(crate) fn refuse_directory(backup: &mut Backup) -> Result<(), Failure> {
    if backup.raw_part_bytes()? == 0 {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "region {name} holds the files of a directory, and they are not among its sets: use `outlive backup` and `outlive restore --into`, or `outlive run --name {name} --enter -- tar c .`",
        name = backup.region().name
    )))
}

/// A region, with the largest snapshot that it takes now. The manager knows only the first one.
pub(crate) fn described(session: &Session, name: &str) -> Result<RegionView, Failure> {
    let mut region = session.describe(name)?;
    let may_have_grown = region.kind == RegionKind::Checkpoint && region.generation > 0;
    let is_in_reach = region.members.iter().all(|member| member.reachable);
    if may_have_grown && is_in_reach {
        let options = BackupOptions {
            retry_for: Some(Duration::ZERO),
            ..BackupOptions::default()
        };
        let read = session
            .backup_with(name, &options)
            .and_then(|mut backup| backup.max_snapshot());
        // Not every identity that sees a region may read it.
        region.max_snapshot = read.unwrap_or(region.max_snapshot);
    }
    Ok(region)
}

/// Whether the name is that of a group and a rank.
fn is_shard(session: &Session, name: &str) -> Result<bool, Failure> {
    let group = name
        .rsplit_once('.')
        .filter(|(_, rank)| rank.parse::<u32>().is_ok());
    match group.map(|(group, _)| session.describe(group)) {
        Some(Ok(group)) => Ok(special(session, &group)? == Some(Special::Group)),
        _ => Ok(false),
    }
}

/// Whether living members of a pair with this name report to the manager.
pub(crate) fn has_members(session: &Session, name: &str) -> Result<bool, Failure> {
    let pairs = session.status()?.pairs;
    Ok(pairs
        .iter()
        .any(|pair| pair.name == name && views::members(pair).any(|member| member.state.lives())))
}

/// What a region holds. Reads only a few KiB, whatever its size.
pub(crate) fn special(session: &Session, region: &RegionView) -> Result<Option<Special>, Failure> {
    if region.kind != RegionKind::Checkpoint || region.generation == 0 {
        return Ok(None);
    }
    let mut source = match session.raw_reader(&region.name) {
        // A client that may not read the region may not write it either. It gets that error when it
        // opens the region for writing.
        Err(Error::NoAccess { .. }) => return Ok(None),
        reader => Region(reader?),
    };
    match recognise(&mut source, RegionId(region.id.0), region.size) {
        Ok(special) => Ok(special),
        Err(ReadError::Source { source, .. }) if !matches!(source, Error::Unreadable { .. }) => {
            Err(source.into())
        }
        // The command itself must handle damage.
        Err(_) => Ok(None),
    }
}

fn recognise<S: Source>(
    source: &mut S,
    id: RegionId,
    size: u64,
) -> Result<Option<Special>, ReadError<S::Error>> {
    let mut reader = Reader::open(source, id, size)?;
    let head = reader.head(source)?;
    let geometry = &head.control.geometry;
    let snapshot = head.newest_snapshot();
    let is_pair = match snapshot {
        _ if geometry.has_raw_part => return Ok(Some(Special::Directory)),
        Some(seal) if seal.length > 0 => {
            let len = seal.length.min(SNAPSHOT_HEAD_BYTES as u64);
            let bytes = read(source, geometry.slot_offset(seal.slot), len)?;
            if bytes.starts_with(&MANIFEST_MAGIC) {
                return Ok(Some(Special::Group));
            }
            if bytes.starts_with(&outlive_heap::format::MAGIC) {
                return Ok(Some(Special::Heap));
            }
            is_pair_snapshot(&bytes, seal.length)
        }
        // The copy of a pair without a snapshot begins with an empty snapshot.
        _ => first_update(source, id, geometry, snapshot)?,
    };
    Ok(is_pair.then_some(Special::Pair))
}

/// Whether the journal begins with a pair's first update.
fn first_update<S: Source>(
    source: &mut S,
    id: RegionId,
    geometry: &Geometry,
    snapshot: Option<&Seal>,
) -> Result<bool, ReadError<S::Error>> {
    let start = snapshot.map_or(0, |seal| seal.journal_start);
    let len = geometry.ring_room(start).min(JOURNAL_HEAD_BYTES);
    let journal = read(source, geometry.journal_offset(start), len)?;
    Ok(first_payload(id, start, &journal).is_some_and(is_pair_beginning))
}

/// The payload of the first update, if `journal` contains all of it. `start` is the logical offset
/// of `journal`.
fn first_payload(id: RegionId, start: u64, journal: &[u8]) -> Option<&[u8]> {
    let mut at = 0;
    loop {
        let set = journal.get(at..)?;
        let header = SetHeader::decode_at(id, start + at as u64, set).ok()?;
        if header.kind == SetKind::Update {
            let length = usize::try_from(header.length).ok()?;
            return set.get(SET_HEADER_BYTES..)?.get(..length);
        }
        at = at.checked_add(usize::try_from(header.stride).ok()?)?;
    }
}

fn read<S: Source>(source: &mut S, offset: u64, len: u64) -> Result<Vec<u8>, ReadError<S::Error>> {
    let mut bytes = vec![0; usize::try_from(len).expect("some KiB")];
    match source.read_at(offset, &mut bytes) {
        Ok(()) => Ok(bytes),
        Err(source) => Err(ReadError::Source { offset, len, source }),
    }
}

/// Lets the layout's reader access a region's bytes.
struct Region(RawRegion);

impl Source for Region {
    type Error = Error;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), Error> {
        self.0.read(offset, into)
    }

    fn is_unreadable(error: &Error) -> bool {
        matches!(error, Error::Unreadable { .. })
    }
}
