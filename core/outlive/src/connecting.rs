//! How a [`Session`](crate::Session) reaches its site.
//!
//! A [`Context`](crate::Context) names the managers and holds the [`Credentials`].
//! [`SessionOptions`] say how long a call retries and whether data travels by RDMA. A [`Transport`]
//! replaces the network altogether, as a simulation does.

pub use outlive_fabric::tcp::Rdma;
pub use outlive_identity::Credentials;

pub use crate::session::SessionOptions;
pub use crate::transport::{Connecting, ControlStream, Transport};
