//! Internal to Outlive: fuzz targets for all bytes that come from outside. Tests of services use
//! `outlive-testing`.
//!
//! Each [`Target`] gives arbitrary bytes to one decoder, or to one state machine that such bytes
//! drive, through the code that the product uses. There is one list of them, [`TARGETS`]:
//! `cargo verify` replays each target's committed corpus and cheap seeded mutations of it
//! (`tests/corpus.rs`), and `cargo xtask fuzz` runs the same functions under libFuzzer
//! (`libfuzzer/`).
//!
//! Every target guarantees, for any bytes ([`harness`]):
//! - No thread panics, and no arithmetic overflows.
//! - No allocation trusts a length that was not checked. The peak while an input is handled stays
//!   below a small multiple of the input's length plus a constant of the target.
//! - Handling the input ends soon.
//!
//! Each target's file says what else the target checks.
//!
//! Not fuzzed: HTTP/2 framing, the metrics listener's HTTP and TLS beyond its first bytes, which
//! libraries decode, and the command line, which is not linked into the fuzzer. Checksums protect
//! against damage, not against forgery: a forged set may be read, but must not cause a panic.

pub mod corpus;
pub mod harness;
pub mod mutation;
pub mod target;
mod targets;

pub use target::{Seed, TARGETS, Target, target};
