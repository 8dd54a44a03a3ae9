//! The client side: presents a certificate, verifies the server's, and reports which side refused
//! the other.

mod connect;
mod connector;
mod error;
#[cfg(feature = "server")]
mod server;
mod stream;
mod tls;

pub use connect::connect_tcp;
pub use connector::{Connector, connector};
pub use error::ConnectError;
pub use stream::ClientStream;
pub use tls::{ClientTls, Source};
