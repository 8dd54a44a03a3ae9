//! The handshake that admits a connection: messages, both sides, and the limits on unfinished
//! handshakes.

pub(super) mod initiator;
pub mod messages;
pub(super) mod pending;
pub(super) mod target;
pub(super) mod unfinished;

/// Why a target refuses a handshake whose time is up. It has no code of its own, because released
/// initiators would not know one.
const TOO_SLOW: &str = "the handshake took too long";
