//! Looks for the mistakes that a successor would otherwise be the first to meet.

use std::fs;
use std::ops::Range;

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
    let maps = fs::read("/proc/self/maps").map_err(Error::system("read /proc/self/maps"))?;
    let maps = String::from_utf8_lossy(&maps);
    let own = view.local.address()..view.mapping.address() + view.mapping.len();
    let others: Vec<_> = maps
        .lines()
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
            range.contains(word).then_some((index * WORD_BYTES, *name))
        });
    let found: Vec<_> = found.take(MOST_LISTED).collect();
    Ok(found
        .into_iter()
        .map(|(offset, name)| (locate(view, offset), name.to_owned()))
        .collect())
}

/// Parses a line of proc_pid_maps(5).
fn readable(line: &str) -> Option<(Range<usize>, &str)> {
    let mut fields = line.splitn(6, ' ');
    let (start, end) = fields.next()?.split_once('-')?;
    let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
    fields.next().filter(|access| access.starts_with('r'))?;
    let name = match fields.nth(3).unwrap_or_default().trim() {
        "" => "anonymous memory",
        "[heap]" => "the memory of malloc",
        name => name,
    };
    Some((range, name))
}

pub(crate) fn locate(view: &mut View, offset: usize) -> Location {
    Location {
        address: view.mapping.address() + offset,
        root: Arena(view).root_at(offset),
    }
}
