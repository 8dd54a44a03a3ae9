//! Mutual TLS from both sides, over loopback.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod bounds;
mod folder;
mod handshakes;
mod renewal;
mod requests;
mod revocation;
mod rotation;
mod support;
