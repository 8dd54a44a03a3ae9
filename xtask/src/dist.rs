//! `cargo xtask dist`: builds and tests the release packages, most of them with two scripts in
//! `packaging/`, and packages the crates as for a registry.

use std::path::Path;
use std::process::Command;

use crate::python;
use crate::step::{Failure, cargo, root, shown};

/// Builds the archive, the Debian package, the image, the Python package and the crates. If `tries`
/// is set, each of the first three is started in a clean root folder, the Python package is
/// installed in a clean environment, and the packaged crates are compiled.
pub(crate) fn run(tries: bool) -> Result<(), Failure> {
    let wheel = python::wheel()?;
    script("dist.sh", &wheel)?;
    let packages = [
        "package",
        "--workspace",
        "--exclude=outlive-python",
        "--locked",
        "--quiet",
    ];
    if !tries {
        return shown(&mut cargo(&[&packages[..], &["--no-verify"]].concat()));
    }
    python::try_wheel(&root().join("target/dist"))?;
    script("try-dist.sh", &wheel)?;
    shown(&mut cargo(&packages))
}

fn script(name: &str, wheel: &Path) -> Result<(), Failure> {
    let path = root().join("packaging").join(name);
    let command = format!("packaging/{name}");
    let mut script = Command::new(path);
    match script.env("WHEEL", wheel).current_dir(root()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::Command { command, status }),
        Err(source) => Err(Failure::Start { command, source }),
    }
}
