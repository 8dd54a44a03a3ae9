//! Replaces a region with a smaller one that holds the same state; see [`Primary::reshape`].

mod directory;
mod fit;

use outlive::layers::Content;
use outlive::reading::SnapshotInfo;
use outlive::{Primary, Reshape, Session};

pub use self::fit::Fit;
use crate::{Error, Result};

/// Shrinks the region of `primary` to `size`, and makes the other `changes` with it. Returns the
/// earlier snapshots of a pair that were left out. `go_on` is called between the steps.
///
/// # Errors
/// [`Error::Refused`], also if the size is too small; [`Error::SourceDamaged`]; [`Error::Region`];
/// those of `go_on`. The region is then unchanged.
pub fn shrink(
    session: &Session,
    primary: &mut Primary,
    size: u64,
    changes: &Reshape,
    go_on: &dyn Fn() -> Result<()>,
) -> Result<Vec<SnapshotInfo>> {
    let mut source = session.backup(primary.name())?;
    let content = source.content()?;
    match content {
        Some(Content::Pair | Content::Directory) => {}
        // A heap's region follows from the heap's size, and a manifest names sets by sequence.
        Some(held @ (Content::Heap | Content::Group | Content::Other(_))) => {
            return Err(Error::Refused(format!(
                "region {} holds {held}, and cannot shrink: its program chooses its size",
                primary.name()
            )));
        }
        _ if primary.raw_part_bytes() > 0 => {
            return Err(Error::Refused(format!(
                "region {} has a raw part that holds no directory, so it can only grow",
                primary.name()
            )));
        }
        _ => {}
    }
    if primary.raw_part_bytes() > 0 {
        return directory::shrink(&mut source, primary, size, changes, go_on).map(|()| Vec::new());
    }
    let fit = Fit::of(&mut source, size, changes)?;
    let wanted = Reshape {
        size: Some(size),
        max_snapshot: Some(fit.max_snapshot),
        ..*changes
    };
    primary.reshape_without(&wanted, &fit.left_out, go_on)?;
    Ok(fit.left_out)
}

fn too_small(name: &str, least_bytes: u64, why: &str) -> Error {
    let least = match least_bytes {
        ..0x10_0000 => format!("{}KiB", least_bytes.div_ceil(1 << 10)),
        _ => format!("{}MiB", least_bytes.div_ceil(1 << 20)),
    };
    Error::Refused(format!(
        "that size is too small, so nothing was changed: region {name} needs at least --size {least} {why}"
    ))
}
