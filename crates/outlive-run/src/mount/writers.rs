//! Finds out whether only processes outside the program write through the mount. The program is
//! then most likely a client, such as `docker run`, whose server the supervisor cannot stop.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use outlive_directory::{lock, processes};

/// Threads outside the program that are watched at a time.
const MOST_OTHERS: usize = 64;
/// A thread counts once it has written at so many looks in a row. A tool that copies a file in
/// does not.
const LOOKS: u32 = 2;

/// Tells whether a thread is the program's. `None`: that cannot be known.
type IsPrograms = dyn Fn(u32) -> Option<bool> + Send + Sync;

pub(crate) struct Writers {
    is_programs: Box<IsPrograms>,
    /// From then on a write costs nothing here.
    has_program_written: AtomicBool,
    has_program_read: AtomicBool,
    /// The last thread outside the program that has read. Its next read costs nothing here.
    other_reader: AtomicU32,
    others: Mutex<BTreeMap<u32, Other>>,
}

#[derive(Clone, Copy, Default)]
struct Other {
    /// Since the last look.
    has_written: bool,
    /// The last looks at which it had written, or had a file open for that.
    looks: u32,
}

impl Writers {
    pub(crate) fn new(is_programs: impl Fn(u32) -> Option<bool> + Send + Sync + 'static) -> Self {
        Self {
            is_programs: Box::new(is_programs),
            has_program_written: false.into(),
            has_program_read: false.into(),
            other_reader: 0.into(),
            others: Mutex::default(),
        }
    }

    pub(super) fn is_programs(&self, thread: u32) -> bool {
        (self.is_programs)(thread) == Some(true)
    }

    /// Notes that this thread creates or writes a file. Zero is the kernel, which may write for the
    /// program.
    pub(super) fn note(&self, thread: u32) {
        if self.has_program_written.load(Ordering::Relaxed) {
            return;
        }
        let is_known = lock(&self.others).contains_key(&thread);
        if !is_known && (thread == 0 || (self.is_programs)(thread) != Some(false)) {
            return self.has_program_written.store(true, Ordering::Relaxed);
        }
        // The supervisor itself records the moves of volumes.
        if !is_known && Path::new(&format!("/proc/self/task/{thread}")).exists() {
            return;
        }
        let mut others = lock(&self.others);
        if is_known || others.len() < MOST_OTHERS {
            others.entry(thread).or_default().has_written = true;
        }
    }

    /// Notes that this thread reads a file.
    pub(super) fn note_read(&self, thread: u32) {
        let is_known = self.has_program_written.load(Ordering::Relaxed) || self.has_program_read();
        if !is_known && thread != 0 && self.other_reader.swap(thread, Ordering::Relaxed) != thread {
            let is_programs = (self.is_programs)(thread) != Some(false);
            self.has_program_read.fetch_or(is_programs, Ordering::Relaxed);
        }
    }

    pub(crate) fn has_program_read(&self) -> bool {
        self.has_program_read.load(Ordering::Relaxed)
    }

    /// Finds a living thread that keeps writing to the mount on `device`, unless the program has
    /// ever done so, and names its process. Call it now and then, on a thread that may hang.
    pub(crate) fn look(&self, device: u64) -> Option<(u32, String)> {
        if self.has_program_written.load(Ordering::Relaxed) {
            return None;
        }
        let threads = Vec::from_iter(lock(&self.others).keys().copied());
        let mut found = None;
        for thread in threads {
            let Some(process) = processes::describe(thread) else {
                lock(&self.others).remove(&thread);
                continue;
            };
            let has_file = processes::written_files(thread).any(|file| file.device == device);
            let mut others = lock(&self.others);
            let other = others.entry(thread).or_default();
            let is_active = std::mem::take(&mut other.has_written) || has_file;
            other.looks = if is_active {
                other.looks.saturating_add(1)
            } else {
                0
            };
            found = found.or((other.looks >= LOOKS).then_some((thread, process)));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_supervisor_is_no_other_writer() {
        for (thread, counts) in [
            (std::process::id(), false),
            (std::os::unix::process::parent_id(), true),
        ] {
            let writers = Writers::new(|_| Some(false));
            let found = (0..LOOKS).map(|_| {
                writers.note(thread);
                writers.look(0)
            });
            assert_eq!(found.flatten().count() > 0, counts);
        }
    }
}
