//! Internal to Outlive: the audit log. Programs use `outlive`.
//!
//! The log says which identity did what, and what was refused, as JSON lines.
//!
//! Manager and unit each write one. A line is one [`Entry`] with its time. It names the identity,
//! source, region, range and missing right where they apply. It never holds a key, a ticket's
//! secret or payload.
//!
//! Invariants:
//! - A line is written whole or not at all. Lines have the order of the calls.
//! - Refusals are rate-limited per source. The next line of a source says how many were suppressed.
//! - The log is bounded: a full file is rotated, and only the newest files are kept. Each line and
//!   each table in memory is bounded, too.
//!
//! Recording never fails the caller. Lines that cannot be written are counted ([`Audit::lost`]),
//! and reported in the program's log and in the next line that can be written. Each line is one
//! write without a flush, so it survives a crash of the process but not a power loss.
//!
//! An [administrative](Act::is_administrative) act needs more. It [begins](Audit::begin_act) only
//! if its line has room, and is confirmed only when that line is [flushed](PendingAct::flush). The
//! file keeps a reserve for these lines, so that an administrator can still act on a full disk.

mod bounded;
mod entry;
mod file;
mod line;
mod log;

pub use bounded::RefusalBounds;
pub use entry::{Act, Entry, Outcome};
pub use log::{Audit, AuditOptions, PendingAct};
