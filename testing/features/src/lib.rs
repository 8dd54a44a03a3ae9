//! Turns on the features that a build of the whole workspace has. See this crate's `Cargo.toml`.
