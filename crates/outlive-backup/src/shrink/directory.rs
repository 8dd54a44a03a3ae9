//! Shrinks the region of a directory. Its snapshot may still have files that the journal deletes,
//! and chunks anywhere in the region, so the new region gets a [`Compaction`] of the two.

use outlive::{Backup, Primary, Reshape, SetKind};
use outlive_directory::{Compaction, Packer, RAW_FORMAT, SnapshotParser, has_changes};

use super::too_small;
use crate::format::layer::STRIPE_BYTES;
use crate::places::{Chunk, Places};
use crate::scratch::{failed, scratch_file};
use crate::source::{Begin, Chunks, Kept};
use crate::{Error, Result};

pub(super) fn shrink(
    source: &mut Backup,
    primary: &mut Primary,
    size: u64,
    changes: &Reshape,
    go_on: &dyn Fn() -> Result<()>,
) -> Result<()> {
    outlive::register_raw_format(RAW_FORMAT);
    let name = primary.name().to_owned();
    let (_, _, mut look) = source.read_directly(Begin { is_early: false })?;
    let newest = look.kept.pop().ok_or_else(|| Error::Empty(name.clone()))?;
    let mut places = Places::new()?;
    each_piece(source, &newest, |piece| places.feed(piece, |_| Ok(())))?;
    places.finish()?;
    let (mut compaction, mut parser) = (
        Compaction::new(places.chunk_bytes as u64),
        SnapshotParser::default(),
    );
    each_piece(source, &newest, |piece| {
        Ok(parser.feed(piece, |part| compaction.add_part(&part))?)
    })?;
    let (mut end, mut note) = (newest.mark().sequence, None);
    source.walk_journal(|set| {
        (end, note) = (set.sequence, None);
        match set.kind {
            SetKind::Clear => return Err(Error::Empty(name.clone())),
            _ if has_changes(&set.bytes) => compaction.add_update(&set.bytes)?,
            _ => note = Some(set),
        }
        Ok(())
    })?;
    if size < compaction.least_size() {
        return Err(too_small(&name, compaction.least_size(), "for its files"));
    }
    let spec = compaction.region(size);
    let wanted = Reshape {
        size: Some(size),
        slots: Some(spec.slots),
        max_snapshot: Some(spec.max_snapshot),
        ..*changes
    };
    primary.rebuild(&wanted, spec.raw_part, go_on, |to, _| {
        let saving = to.begin_save()?;
        let mut packer = scratch_file()
            .and_then(|file| compaction.pack(saving, file))
            .map_err(failed)?;
        copy_chunks(source, &places, &mut packer, go_on)?;
        source.walk_journal(|set| match has_changes(&set.bytes) {
            true => packer.add_update(&set.bytes).map_err(failed),
            false => Ok(()),
        })?;
        packer.finish().map_err(failed)?;
        // It tells the next owner how the last one has ended, or that changes were lost.
        if let Some(note) = note {
            to.append_dated(note.bytes, note.unix_ms)?.wait()?;
        }
        Ok(end)
    })
}

fn each_piece(source: &mut Backup, kept: &Kept, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    (0..kept.stripes()).try_for_each(|stripe| {
        match kept.read(source, stripe * STRIPE_BYTES, STRIPE_BYTES)? {
            Some(piece) => visit(&piece),
            None => Err(Error::Outpaced(source.region().name)),
        }
    })
}

fn copy_chunks(
    source: &mut Backup,
    places: &Places,
    packer: &mut Packer,
    go_on: &dyn Fn() -> Result<()>,
) -> Result<()> {
    let mut stored = Chunks::open(source)?;
    for stripe in 0..places.stripes() {
        let mut needed = places.chunks(stripe)?;
        needed.retain(|chunk| packer.needs(chunk.file, chunk.index));
        if needed.is_empty() {
            continue;
        }
        go_on()?;
        let sums = needed.iter().map(|chunk| (chunk.block, chunk.sum)).collect();
        let (_, bytes) = stored.read(places, stripe, &sums)?;
        if !stored.is_whole {
            return Err(Error::SourceDamaged(source.region().name));
        }
        let mut rest = &bytes[..];
        for run in needed.chunk_by(|a: &Chunk, b| (a.file, a.index + 1) == (b.file, b.index)) {
            let (now, later) = rest.split_at(run.len() * places.chunk_bytes);
            packer
                .add_chunks(run[0].file, run[0].index, now)
                .map_err(failed)?;
            rest = later;
        }
    }
    Ok(())
}
