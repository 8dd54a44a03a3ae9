//! Detects that the medium's file was deleted or replaced, even while no client commits.

use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use outlive_media::FileWatch;

use crate::core::Core;

/// How long a deleted file may go unnoticed. Each check takes two system calls.
const PERIOD: Duration = Duration::from_secs(1);

/// Watches the file of a unit's medium as long as the unit lives. A commit after the file was
/// deleted fails by itself.
pub(crate) fn begin(core: &Arc<Core>) {
    let Some(watch) = core.volume.medium().file_watch() else {
        return;
    };
    let core = Arc::downgrade(core);
    let thread = thread::Builder::new().name("outlive-file".to_owned());
    if let Err(error) = thread.spawn(move || look_after(&watch, &core)) {
        tracing::warn!(%error, "nobody looks after the medium's file");
    }
}

/// Holds only a weak reference between checks, so that the medium can be opened again as soon as
/// the unit has ended.
fn look_after(watch: &FileWatch, core: &Weak<Core>) {
    while core.strong_count() > 0 {
        if let Err(gone) = watch.check() {
            if let Some(core) = core.upgrade()
                && let Err(error) = core.volume.medium().poison(gone)
            {
                core.media_error(&error);
            }
            return;
        }
        thread::sleep(PERIOD);
    }
}
