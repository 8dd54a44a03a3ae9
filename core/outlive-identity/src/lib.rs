//! Internal to Outlive: names, certificates, authorities and mutual TLS. Programs use `outlive`.
//!
//! An identity is the common name of a certificate that a trusted authority signed. Both sides of a
//! control connection present a certificate, over TLS 1.3 only. This crate does not decide what an
//! identity is allowed to do.
//!
//! [`Authority`] signs certificates. [`Folder`] keeps a server's certificates on disk. [`listen`]
//! accepts clients and reports each one's identity ([`Caller`]). [`connector`] is the client side.
//! Invariants:
//!
//! - [`listen`] returns a connection only after its certificate was verified and names exactly one
//!   [`Name`]. The connection ends when that certificate expires or is no longer trusted.
//! - The resources of unauthenticated clients are bounded, and a client that exhausts them cannot
//!   lock others out.
//! - Replaced files take effect with the next handshake. If they cannot be used, the previous ones
//!   stay in effect.
//! - A renewal keeps the key, and a client's serial number: it never undoes a revocation.
//! - Private keys are wiped when dropped and never printed. A key file that other users can read is
//!   refused.
//!
//! Without the feature `server` the crate has only the client side, and no code that signs
//! certificates.
//!
//! It fails with [`IdentityError`] (files, certificates) and [`ConnectError`] (connections).
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//!
//! use outlive_identity::{Authority, ClientTls, DEFAULT_VALIDITY, ListenOptions, ServerTls, Source};
//! use outlive_identity::{connector, listen};
//! use tokio::io::AsyncWriteExt;
//! use tokio_stream::StreamExt;
//!
//! let authority = Authority::generate()?;
//! let shown = authority.issue_server(&"system/server".parse()?, &["127.0.0.1".into()], DEFAULT_VALIDITY)?;
//! let tls = ServerTls::new(authority.certificate_pem(), &shown)?;
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! let mut incoming = listen(listener, tls, ListenOptions::default(), |_| {})?;
//! let address = incoming.local_addr().to_string();
//! let server = tokio::spawn(async move {
//!     let mut connection = incoming.next().await.expect("one comes").expect("let in");
//!     connection.write_all(b"hello").await.expect("taken");
//!     connection.caller().name.to_string()
//! });
//!
//! let alice = authority.issue_client(&"alice".parse()?, DEFAULT_VALIDITY)?;
//! let inline = |text: &str| Source::Inline(text.to_owned().into());
//! let tls = ClientTls::new(
//!     inline(authority.certificate_pem()),
//!     inline(&alice.certificate_pem),
//!     inline(&alice.key_pem),
//! );
//! connector(tls, address, Duration::from_secs(10)).connect().await?;
//! assert_eq!(server.await?, "alice");
//! # Ok(())
//! # }
//! ```

mod authorities;
#[cfg(feature = "server")]
mod authority;
#[cfg(feature = "server")]
mod certificate;
mod client;
mod credentials;
mod der;
pub mod durable;
mod error;
mod file;
pub mod fixed_end;
#[cfg(feature = "server")]
mod folder;
mod group;
mod name;
mod outline;
mod pem;
#[cfg(feature = "server")]
mod predecessors;
mod request;
#[cfg(feature = "server")]
mod revocation;
#[cfg(feature = "server")]
mod server;
mod tls;
#[cfg(feature = "server")]
mod token;
mod validity;

#[cfg(feature = "server")]
pub use authorities::{authority_marks, marks_differ};
pub use authorities::{follow_authorities, lags_behind, misses_rotation, with_predecessors};
#[cfg(feature = "server")]
pub use authority::{Authority, Issued};
#[cfg(feature = "server")]
pub use certificate::Certificate;
#[doc(hidden)]
pub use client::connect_tcp;
pub use client::{ClientStream, ClientTls, ConnectError, Connector, Source, connector};
pub use credentials::Credentials;
pub use error::IdentityError;
#[cfg(feature = "server")]
pub use folder::{FileValidity, Folder, Party};
#[doc(hidden)]
pub use group::{exposed_mode, is_read_only};
pub use name::{Caller, INVITATION, MAX_NAME_BYTES, Name, NameError, Serial};
#[cfg(feature = "server")]
pub use predecessors::Predecessors;
pub use request::SigningRequest;
#[cfg(feature = "server")]
pub use server::{Connection, Incoming, ListenEvent, ListenOptions, Rejected, ServerTls, listen};
#[cfg(feature = "server")]
pub use token::{Invited, TOKEN_PREFIX, Token, fingerprint};
pub use validity::{DEFAULT_VALIDITY, NOTICE, Validity, date};
