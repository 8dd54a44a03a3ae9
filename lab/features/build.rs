//! Cargo warns of a dependency that no code names.

use either as _;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
}
