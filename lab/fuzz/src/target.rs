//! The type of a target, and the list of all targets.

use crate::targets;

/// One way by which bytes from outside enter.
pub struct Target {
    /// Its name, which is also the name of its corpus folder.
    pub name: &'static str,
    /// What decodes or handles the bytes.
    pub about: &'static str,
    /// Handles one input. Panics if a guarantee is broken.
    pub run: fn(&[u8]),
    /// Inputs that reach deep into the code, built with the current encoders. A campaign begins
    /// with them, and a replay runs them in addition to the corpus.
    pub seeds: fn() -> Vec<Seed>,
    /// Bytes that one run may allocate for any input: test setup, buffers of fixed size, and limits
    /// of the product.
    pub allowance_bytes: usize,
}

/// A named initial input.
pub type Seed = (&'static str, Vec<u8>);

/// Bytes that may be allocated for each byte of input, in addition to the target's allowance. A
/// decoded value is larger than its encoding: one byte of a list becomes an entry of several words,
/// and a growing vector exists twice while it is moved.
pub const ALLOCATION_FACTOR: usize = 256;

impl Target {
    /// Most bytes that a run with an input of this length may allocate.
    pub fn bound_bytes(&self, input: usize) -> usize {
        self.allowance_bytes
            .saturating_add(input.saturating_mul(ALLOCATION_FACTOR))
    }
}

/// All targets.
pub const TARGETS: &[Target] = &[
    targets::operations::TARGET,
    targets::answers::TARGET,
    targets::greetings::TARGET,
    targets::connection::TARGET,
    targets::initiator::TARGET,
    targets::offers::TARGET,
    targets::metadata::TARGET,
    targets::view::TARGET,
    targets::annex::TARGET,
    targets::manifest::TARGET,
    targets::heap::TARGET,
    targets::local_offer::TARGET,
    targets::positions::TARGET,
    targets::region_bytes::TARGET,
    targets::region_damage::TARGET,
    targets::catalog::TARGET,
    targets::medium::TARGET,
    targets::control::TARGET,
    targets::admin::TARGET,
    targets::batches::TARGET,
    targets::replica::TARGET,
    targets::resp_requests::TARGET,
    targets::resp_replies::TARGET,
    targets::kv_commands::TARGET,
    targets::kv_link::TARGET,
    targets::kv_snapshot::TARGET,
    targets::certificates::TARGET,
    targets::settings::TARGET,
    targets::audit::TARGET,
    targets::backup::TARGET,
];

/// The target with this name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}
