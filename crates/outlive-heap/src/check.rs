//! Looks for the mistakes that a successor would otherwise be the first to meet.

use std::ops::Range;

use outlive_procfs::{MMPermissions, MMapPath, MemoryMap, MemoryMaps};
use zerocopy::FromBytes;

use crate::arena::Arena;
use crate::format::{PAGE_BYTES, WORD_BYTES};
use crate::memory::View;
use crate::{Error, Location, Result};

/// Findings of each kind that are listed. One mistake often causes thousands.
const MOST_LISTED: usize = 16;

/// Finds the changed pages that are not open, and opens them.
pub(crate) fn missed(view: &mut View, image: &[u8]) -> Result<Vec<Location>> {
    drop(view.open.find(&view.mapping, view.top)?);
    let mut missed = Vec::new();
    for start in (0..view.top).step_by(PAGE_BYTES) {
        let page = start..start + PAGE_BYTES;
        let (old, new) = (&image[page.clone()], &view.mapping.bytes()[page.clone()]);
        if !view.open.contains(start) && old != new {
            view.open.touch(page);
            if missed.len() < MOST_LISTED {
                let equal = old.iter().zip(new).take_while(|(old, new)| old == new).count();
                missed.push(locate(view, start + equal));
            }
        }
    }
    Ok(missed)
}

/// Finds the aligned words whose value is an address in another mapping.
pub(crate) fn pointers(view: &mut View) -> Result<Vec<(Location, String)>> {
    if view.shape.address != view.mapping.address() {
        return Ok(Vec::new());
    }
    let maps: MemoryMaps =
        outlive_procfs::read("self", "maps").map_err(Error::system("read /proc/self/maps"))?;
    let own = view.local.address()..view.mapping.address() + view.mapping.len();
    let others: Vec<_> = maps
        .into_iter()
        .filter_map(readable)
        .filter(|(range, _)| !own.contains(&range.start))
        .collect();
    let words = <[usize]>::ref_from_bytes(&view.mapping.bytes()[..view.top]).expect("whole pages");
    let found = words
        .iter()
        .enumerate()
        .filter(|(_, word)| **word != 0)
        .filter_map(|(index, word)| {
            let (range, name) = others.get(others.partition_point(|(range, _)| range.end <= *word))?;
            range.contains(word).then_some((index * WORD_BYTES, name))
        });
    let found: Vec<_> = found.take(MOST_LISTED).collect();
    Ok(found
        .into_iter()
        .map(|(offset, name)| (locate(view, offset), name.to_owned()))
        .collect())
}

/// The addresses and the name of a mapping that can be read.
fn readable(map: MemoryMap) -> Option<(Range<usize>, String)> {
    let name = match map.pathname {
        MMapPath::Path(path) => path.display().to_string(),
        MMapPath::Heap => "the memory of malloc".to_owned(),
        MMapPath::Stack => "[stack]".to_owned(),
        _ => "anonymous memory".to_owned(),
    };
    let range = usize::try_from(map.address.0).ok()?..usize::try_from(map.address.1).ok()?;
    map.perms.contains(MMPermissions::READ).then_some((range, name))
}

pub(crate) fn locate(view: &mut View, offset: usize) -> Location {
    Location {
        address: view.mapping.address() + offset,
        root: Arena(view).root_at(offset),
    }
}
