//! Internal to Outlive: the features that a build of the whole workspace has, which are listed in
//! `Cargo.toml`. Programs use `outlive`.
