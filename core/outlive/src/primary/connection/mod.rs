//! The owner's connection to its unit: the operations in flight, the thread that drives them, and
//! the only reconnect. Resizing and pins are here because each needs a new connection.

pub(super) mod channel;
mod contact;
pub(super) mod driver;
pub(super) mod pause;
mod pins;
pub(super) mod reconnect;
pub(super) mod resize;
