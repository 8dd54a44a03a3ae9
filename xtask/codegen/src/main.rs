//! Generates `src/generated` of `outlive-proto` from the definitions in `proto/`. The generated
//! code is checked in, so that building a client needs no protobuf compiler. A test compares it
//! with the definitions.
//!
//! This is a separate program because `outlive-proto` does not compile while its generated code is
//! incomplete.

use std::error::Error;
use std::path::{Path, PathBuf};

const DEFINITIONS: [&str; 8] = [
    "outlive/v1/archives.proto",
    "outlive/v1/common.proto",
    "outlive/v1/console.proto",
    "outlive/v1/manager.proto",
    "outlive/v1/mirrors.proto",
    "outlive/v1/pairs.proto",
    "outlive/v1/site.proto",
    "outlive/v1/unit.proto",
];
/// Messages whose `Debug` is written by hand in `src/secrets.rs`, to omit the secret.
const WITH_SECRETS: [&str; 8] = [
    ".outlive.v1.ClientAccess",
    ".outlive.v1.ConsoleLinkResponse",
    ".outlive.v1.InviteResponse",
    ".outlive.v1.RedeemResponse",
    ".outlive.v1.WitnessTrust",
    ".outlive.v1.Opened",
    ".outlive.v1.AdmitRequest",
    ".outlive.v1.AttachRequest",
];
const GENERATED: &str = "outlive.v1.rs";

fn main() -> Result<(), Box<dyn Error>> {
    let kept = kept();
    std::fs::write(&kept, generate()?)?;
    println!("wrote {}", kept.display());
    Ok(())
}

/// Generates the code without any system package.
fn generate() -> Result<String, Box<dyn Error>> {
    let descriptors = protox::compile(DEFINITIONS, [proto().join("proto")])?;
    let folder = tempfile::tempdir()?;
    tonic_prost_build::configure()
        .skip_debug(WITH_SECRETS)
        .server_mod_attribute(".", "#[cfg(feature = \"server\")]")
        .emit_rerun_if_changed(false)
        .out_dir(folder.path())
        .compile_fds(descriptors)?;
    Ok(std::fs::read_to_string(folder.path().join(GENERATED))?)
}

fn kept() -> PathBuf {
    proto().join("src/generated").join(GENERATED)
}

fn proto() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../core/outlive-proto")
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_is_checked_in_is_what_the_definitions_say() {
        let kept = std::fs::read_to_string(super::kept()).unwrap();
        let made = super::generate().unwrap();
        assert!(
            kept == made,
            "run `cargo run -p outlive-codegen`, and commit what it writes"
        );
    }
}
