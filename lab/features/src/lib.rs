//! Internal to Outlive: the features that a build of the whole workspace has, which are listed in
//! `Cargo.toml`. Programs use `outlive`.

// Cargo warns of a dependency that no code names.
use fuser as _;
use {
    mlua as _, object_store as _, outlive_loops as _, outlive_pair as _, outlive_server as _, proptest as _,
    redis as _, tracing_subscriber as _,
};
