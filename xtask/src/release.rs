//! Checks that a release build has no deliberate bugs, even if Cargo has selected their feature.
//!
//! A plain `cargo build --release` does select it, since the default members share their features
//! with the tests. The switch is one file without dependencies, so the check compiles only that.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use crate::step::{Failure, captured, root};

const SWITCH: &str = "core/outlive-layout/src/bugs.rs";
const PROBE: &str = r#"
mod bugs;

fn main() {
    std::panic::set_hook(Box::new(|_| {}));
    let _ = std::panic::catch_unwind(|| bugs::make("probe"));
    print!("{}", bugs::is_made("probe"));
}
"#;

/// Fails unless a bug can be switched on with debug assertions, and only with them.
pub(crate) fn check() -> Result<(), Failure> {
    let failed = |error| Failure::check("cannot write the probe for deliberate bugs", error);
    let folder = tempfile::tempdir().map_err(failed)?;
    fs::copy(root().join(SWITCH), folder.path().join("bugs.rs")).map_err(failed)?;
    fs::write(folder.path().join("probe.rs"), PROBE).map_err(failed)?;
    let mut wrong = 0;
    for has_assertions in [true, false] {
        let is_made = can_make_a_bug(folder.path(), has_assertions)?;
        if is_made != has_assertions {
            println!("error: {SWITCH}: with debug-assertions={has_assertions}, `is_made` is {is_made}");
            wrong += 1;
        }
    }
    Failure::if_findings("deliberate bugs in a release", wrong)
}

fn can_make_a_bug(folder: &Path, has_assertions: bool) -> Result<bool, Failure> {
    captured(
        Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
            .args(["--edition=2024", r#"--cfg=feature="deliberate-bugs""#, "probe.rs"])
            .arg(format!("-Cdebug-assertions={has_assertions}"))
            .current_dir(folder),
    )?;
    Ok(captured(&mut Command::new(folder.join("probe")))? == b"true")
}
