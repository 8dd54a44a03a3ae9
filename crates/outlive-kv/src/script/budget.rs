//! The bounds on one run of a script.

use std::cell::{Cell, OnceCell};
use std::time::{Duration, Instant};

use mlua::{Error, Lua, Result};

use crate::error::CommandError;
use crate::memory::Share;

/// Deepest nesting of a reply, a document or a pattern. These are processed recursively. Lua has
/// the same bound for its own recursion.
pub(super) const MAX_DEPTH: usize = 200;
/// The work that is counted for a value, beside the bytes of its string.
pub(super) const VALUE_WORK: usize = 64;
/// Lua's error when its allocator refuses.
pub(super) const NO_MEMORY: &str = "not enough memory";
/// The work between two checks. A unit is about one byte that is read or allocated.
const CHECK_WORK: usize = 16 << 10;
/// A script gets this much however short the member is of memory, so that workers can drain it.
const LEAST_MEMORY_BYTES: usize = 2 << 20;

/// What one run may use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// All other clients wait for this long. Redis calls a script busy after the same time. Each
    /// MiB of writes earns it again: such a script gets on with its work, and its writes are
    /// bounded.
    pub time: Duration,
    /// Includes garbage that Lua has not collected yet.
    pub memory_bytes: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            time: Duration::from_secs(5),
            memory_bytes: 128 << 20,
        }
    }
}

/// What is left of the bounds. Once it has stopped the script, every check fails, so the script
/// cannot catch the error and continue.
pub(super) struct Budget {
    bounds: Bounds,
    began: Instant,
    /// The time that the script may take, with what it has written so far.
    time: Cell<Duration>,
    /// The size that Lua's heap may reach.
    pub heap_bytes: usize,
    /// The member has less memory for it than its bound.
    is_short: bool,
    unchecked_work: Cell<usize>,
    stopped: OnceCell<CommandError>,
}

impl Budget {
    /// Begins a run with this share of the member's memory.
    pub(super) fn begin(lua: &Lua, bounds: Bounds, share: &Share) -> Self {
        let memory_bytes = share.bytes().max(LEAST_MEMORY_BYTES).min(bounds.memory_bytes);
        Self {
            bounds,
            began: Instant::now(),
            time: Cell::new(bounds.time),
            heap_bytes: lua.used_memory() + memory_bytes,
            is_short: memory_bytes < bounds.memory_bytes,
            unchecked_work: Cell::new(0),
            stopped: OnceCell::new(),
        }
    }

    /// Fails if the script has been stopped, or its time is over.
    pub(super) fn check(&self) -> Result<()> {
        if self.stopped.get().is_none() && self.began.elapsed() < self.time.get() {
            return Ok(());
        }
        Err(self.exceeded(&format!("ran for more than {:?}", self.time.get())))
    }

    /// Notes the size of all writes of the script's request so far.
    pub(super) fn has_written(&self, bytes: usize) {
        let times = u32::try_from(1 + (bytes >> 20)).unwrap_or(u32::MAX);
        self.time.set(self.bounds.time.saturating_mul(times));
    }

    /// Counts work in Rust, where neither Lua's hook nor its allocator enforces the bounds.
    pub(super) fn spend(&self, lua: &Lua, work: usize) -> Result<()> {
        let unchecked = self.unchecked_work.take().saturating_add(work);
        if unchecked < CHECK_WORK {
            self.unchecked_work.set(unchecked);
            return Ok(());
        }
        self.reserve(lua, 0)
    }

    /// Fails unless the script may still allocate this many bytes.
    pub(super) fn reserve(&self, lua: &Lua, bytes: usize) -> Result<()> {
        match lua.used_memory().saturating_add(bytes) > self.heap_bytes {
            true => Err(self.out_of_memory()),
            false => self.check(),
        }
    }

    pub(super) fn out_of_memory(&self) -> Error {
        if self.is_short {
            return self.stop(CommandError::NoMemory);
        }
        self.exceeded(&format!(
            "needed more than {} bytes of memory",
            self.bounds.memory_bytes
        ))
    }

    /// Stops the script because of what it did.
    pub(super) fn exceeded(&self, did: &str) -> Error {
        self.stop(CommandError::formatted(format!(
            "ERR the script {did}; it was stopped and changed nothing"
        )))
    }

    /// Stops the script. The first reason stays.
    pub(super) fn stop(&self, reason: CommandError) -> Error {
        Error::external(self.stopped.get_or_init(|| reason).clone())
    }

    /// The reply for a run that has ended with this error of Lua.
    pub(super) fn reason_for(&self, message: &str) -> CommandError {
        match message {
            NO_MEMORY => self.out_of_memory(),
            _ => self.exceeded(&format!("failed ({message})")),
        };
        self.stopped.get().expect("it has just been stopped").clone()
    }
}
