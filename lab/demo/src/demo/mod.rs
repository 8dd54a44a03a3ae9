//! Kills busy primaries and shows that no acknowledged write is lost, on a fast disk and on a
//! slow one; on a mirrored region, whose hosts fail and whose units are killed; or
//! kills the hosts of an unmodified program.

mod audience;
mod client;
mod disaster;
mod gate;
mod hosts;
mod ledger;
mod load;
mod member;
mod mirrored;
mod program;
mod report;
mod slow_disk;
mod stage;
mod teller;

pub use self::audience::Audience;
pub use self::program::{ProgramDemo, perform as perform_with_program};
pub use self::slow_disk::SlowDiskOptions;
pub use self::stage::{DemoOptions, perform};

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use self::teller::Teller;
use crate::Failure;

/// Plays a demo in a temporary folder. Returns the folder if it is to be kept.
fn in_folder<T>(
    keep: bool,
    play: impl FnOnce(&Path, &Teller) -> Result<T, Failure>,
) -> Result<(T, Option<PathBuf>), Failure> {
    let folder = TempDir::with_prefix("outlive-demo-")
        .map_err(|error| Failure::file("make a folder in", &std::env::temp_dir(), &error))?;
    let teller = Teller::start();
    let played = play(folder.path(), &teller);
    teller.end();
    let kept = keep.then(|| folder.keep());
    match (played, kept) {
        (Ok(played), kept) => Ok((played, kept)),
        (Err(failure), Some(folder)) => Err(failure.and(&format!("kept in {}", folder.display()))),
        (Err(failure), None) => Err(failure),
    }
}
