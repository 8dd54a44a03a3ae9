//! Checkpoints for a program that must survive its own crash, on one host and without a server to
//! set up.
//!
//! [`open`] starts a unit and its manager in a *helper*: a separate process that keeps running when
//! the program dies. It ends after a minute without a program that uses it. The next start of the
//! program, or another program that opens the same folder, finds everything that was committed. To
//! survive the loss of its host as well, a program uses an `outlive serve` on another host instead.
//!
//! ```no_run
//! use outlive_embedded::{Options, open};
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     outlive_embedded::init(); // first: the helper is this program, too
//!     let store = open("/var/lib/shop", &Options::default())?;
//!     let resumed = store.resume("orders")?;
//!     for set in &resumed.unread {
//!         println!("{} bytes of before", set.bytes.len());
//!     }
//!     resumed.primary.append(b"order 17")?.wait()?;
//!     Ok(())
//! }
//! ```
//!
//! [`Embedded::session`] is an ordinary [`Session`](outlive::Session): everything that works with a
//! server works with it, process pairs included.
//!
//! [`Serving`] is what runs inside the helper. Programs can use it to run unit and manager in their
//! own process.

mod folder;
mod helper;
mod program;
mod serving;

pub use helper::init;
pub use program::{Embedded, EmbeddedError, Options, open};
pub use serving::{ServeError, Serving};

/// Tests the example in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
