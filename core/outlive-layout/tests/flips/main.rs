//! Damages a small region in every way: flips each bit, loses or replaces words, lines and sectors,
//! and makes lines unreadable. All damage must be found and named, or the tests say why it is
//! harmless. The data served is always a state that once existed, byte for byte.
//!
//! Limits of the format, which these tests accept:
//! - A device may lose a whole write and return the older, valid bytes. The floor record reveals
//!   this for the newest snapshot. Nothing reveals it for the last set if the primary died before
//!   its next heartbeat.
//! - A 32-bit checksum misses heavy damage once in 4 thousand million cases.
//! - A damaged set ends the walk through the journal. The sets behind it are not verified until a
//!   snapshot covers it.
//! - A complete journal proves that an unreadable seal hides no newer snapshot. This is wrong if
//!   the floor record is older than that snapshot, and the power failed during the first set
//!   written over the space that the snapshot had freed, and no header is left there.
//! - Unreadable blocks in free space are rewritten only by a takeover that finds the journal's end
//!   unreadable. Otherwise, on a file, a write to part of such a block fails and ends the primary,
//!   and its successor needs consent. The same holds for the end of a snapshot's payload.
//! - On memory, a write to part of an unreadable line might succeed and leave the line unreadable.
//!   A scrub finds the committed set in it, the commit does not.
//! - If the device damages a snapshot's payload, and the power fails after the seal was published
//!   and before it is withdrawn, the seal stays without a valid payload. A takeover then needs
//!   consent although nothing is lost. A manager cannot consent, and does not start on such a
//!   catalog.

mod bits;
mod bursts;
mod damaged;
mod judge;
mod model;
#[path = "../region/mod.rs"]
mod region;
mod teeth;
mod unreadable;
