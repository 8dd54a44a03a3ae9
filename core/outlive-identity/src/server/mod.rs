//! The server side: mutual TLS 1.3, a client certificate in every handshake, and limits on all
//! resources that an unauthenticated client can hold.

mod accept;
mod connection;
mod listen;
mod open;
mod rejected;
mod source;
mod tls;
mod unfinished;
mod verifier;

pub use connection::Connection;
pub use listen::{Incoming, ListenEvent, ListenOptions, listen};
pub use rejected::Rejected;
pub(crate) use tls::Files;
pub use tls::ServerTls;
