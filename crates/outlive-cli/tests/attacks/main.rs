//! Attacks on a real server over the raw protocols. `lab/claims.md` gives the required result
//! of each attack and names the test. During most of them another tenant commits and reads, and
//! must not be affected.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
#![allow(
    clippy::cast_possible_truncation,
    reason = "sizes of these regions fit everywhere"
)]

#[path = "../support/mod.rs"]
mod support;
#[path = "../wire/mod.rs"]
mod wire;

mod bystander;
mod certificates;
mod control;
mod encrypted;
mod floods;
mod frames;
mod handshakes;
mod http2;
mod impostor;
mod lines;
mod names;
mod people;
mod proxy;
mod races;
mod ranges;
mod rights;
mod secrets;
mod space;
mod stranger;
mod tickets;
mod vitals;

use std::sync::atomic::{AtomicBool, Ordering};

use outlive::{Context, Session};
use support::World;

/// Sets the flag that ends the other threads, also if the test fails: otherwise they would keep
/// running and the failure would not be reported.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// A session for the identity in the world's context file.
fn session(world: &World) -> Session {
    Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap()
}
