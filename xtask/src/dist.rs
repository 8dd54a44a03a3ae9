//! `cargo xtask dist`: builds and tests the release packages, most of them with the scripts in
//! `packaging/`, and packages the crates as for a registry.

use std::process::Command;

use crate::compiler::Compiler;
use crate::step::{Failure, cargo, root, shown};
use crate::{book, packages, python};

/// Builds the archive, the Debian package, the image, the Python package and the crates. If `tries`
/// is set, each of the first three is started in a clean root folder, the Python package is
/// installed in a clean environment, and the packaged crates are compiled.
pub(crate) fn run(tries: bool) -> Result<(), Failure> {
    let compiler = Compiler::fetch()?;
    let made = [
        ("MANUAL", book::for_packages()?),
        ("WHEEL", python::wheel(&compiler)?),
    ];
    shown(script("dist.sh").envs(compiler.variables()).envs(made))?;
    let mut package = cargo(&["package", "--locked", "--quiet"]);
    package.args(
        packages::published()?
            .iter()
            .map(|name| format!("--package={name}")),
    );
    if !tries {
        return shown(package.arg("--no-verify"));
    }
    python::try_wheel(&root().join("target/dist"))?;
    shown(&mut script("try-dist.sh"))?;
    shown(&mut package)
}

fn script(name: &str) -> Command {
    let mut script = Command::new(root().join("packaging").join(name));
    script.current_dir(root());
    script
}
