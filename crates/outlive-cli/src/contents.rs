//! What the commands say about a region that only its own program may change.

use std::time::Duration;

use outlive::layers::Content;
use outlive::status::RegionView;
use outlive::writing::RegionKind;
use outlive::{Backup, BackupOptions, Error, Session};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::views;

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
    let is_written = region.kind == RegionKind::Checkpoint && region.generation > 0;
    let (content, raw_part_bytes) = match is_written.then(|| session.backup(name)) {
        Some(Ok(mut reader)) => (reader.content()?, reader.raw_part_bytes().unwrap_or(0)),
        Some(Err(error @ (Error::Unreachable { .. } | Error::Limit { .. }))) => return Err(error.into()),
        // The open reports what else prevents a look.
        _ => (region.purpose.content, 0),
    };
    match content.filter(|held| held.excludes(Content::Checkpoints)) {
        Some(held) => Err(unconfirmed(name, held)),
        // A snapshot may refer to data beside the sets.
        None if raw_part_bytes > 0 => Err(unconfirmed(name, Content::Directory)),
        // Members may wait to write their state to a new region.
        None if has_members(session, name)? => Err(unconfirmed(name, Content::Pair)),
        None => Ok(()),
    }
}

/// The refusal of a region with this content.
pub(crate) fn unconfirmed(name: &str, held: Content) -> Failure {
    let option = if held == Content::Pair {
        "--replace-pair"
    } else {
        "--overwrite"
    };
    Failure::new(
        Exit::NotConfirmed,
        format!(
            "region {name} holds {held}, which this would destroy: nothing was changed; if it is not needed any more add {option} {name}"
        ),
    )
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

/// The largest snapshot that a region takes now, if that can be found out. The manager knows only
/// the first limit.
pub(crate) fn max_snapshot(session: &Session, region: &RegionView) -> Option<u64> {
    if region.kind != RegionKind::Checkpoint || region.generation == 0 {
        return Some(region.max_snapshot);
    }
    if region.members.iter().any(|member| !member.reachable) {
        return None;
    }
    let options = BackupOptions {
        retry_for: Some(Duration::ZERO),
        ..BackupOptions::default()
    };
    // Not every identity that sees a region may read it.
    session
        .backup_with(&region.name, &options)
        .ok()?
        .max_snapshot()
        .ok()
}

/// Whether living members of a pair with this name report to the manager.
pub(crate) fn has_members(session: &Session, name: &str) -> Result<bool, Failure> {
    let pairs = session.status()?.pairs;
    Ok(pairs
        .iter()
        .any(|pair| pair.name == name && views::members(pair).any(|member| member.state.lives())))
}
