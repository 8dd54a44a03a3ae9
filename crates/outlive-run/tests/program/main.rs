//! Programs in their namespaces, with a supervisor that tests can kill, and the relay.
//!
//! Programs need `/dev/fuse` and namespaces. Where the machine lacks them, a test says SKIPPED.

mod ends;
mod enters;
mod relay;
mod starts;
mod support;
