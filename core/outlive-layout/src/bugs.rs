//! Deliberate bugs, to prove that the simulation detects them.
//!
//! They exist only in builds with the feature `deliberate-bugs` and with debug assertions. The
//! feature alone is not enough, because Cargo gives it to every crate that shares a build with the
//! tests, also to the command in a plain `cargo build --release`. In every other build [`is_made`]
//! is a constant `false`, and the compiler removes the code that it guards. For the full list see
//! the simulation's `world/bugs.rs`.

use std::sync::OnceLock;

const ARE_BUILT_IN: bool = cfg!(all(feature = "deliberate-bugs", debug_assertions));

static MADE: OnceLock<String> = OnceLock::new();

/// Whether the bug with this name is switched on.
#[inline(always)]
pub fn is_made(name: &str) -> bool {
    ARE_BUILT_IN && MADE.get().is_some_and(|made| made == name)
}

/// Switches on the bug with this name for the rest of the process. Only the first call has an
/// effect.
///
/// # Panics
///
/// Panics in a build without debug assertions.
#[cfg(feature = "deliberate-bugs")]
pub fn make(name: &str) {
    if !ARE_BUILT_IN {
        panic!("a release build has no deliberate bugs: use `--profile campaign`");
    }
    MADE.get_or_init(|| name.to_owned());
}
