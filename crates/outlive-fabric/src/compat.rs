//! Paths that exist only for programs that were written for earlier releases.

/// The messages of the handshake, under their earlier path.
#[deprecated(note = "they are in `handshake::messages`")]
pub mod hello {
    pub use crate::tcp::handshake::messages::*;
}
