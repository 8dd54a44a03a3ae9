//! `cargo xtask dist`: builds and tests the release packages, most of them with the scripts in
//! `packaging/`, and packages the crates as for a registry.

use std::env::consts::ARCH;
use std::process::Command;

use crate::step::{Failure, captured, cargo, root, shown};
use crate::{packages, python};

/// The path of a C compiler that links with the oldest glibc that the packages support.
pub(crate) struct Compiler(String);

impl Compiler {
    /// That version of glibc, as wheels name it.
    pub(crate) const MANYLINUX: &str = "manylinux_2_28";

    fn fetch() -> Result<Self, Failure> {
        let path = captured(script("compiler.sh").arg("target/glibc"))?;
        Ok(Self(String::from_utf8_lossy(&path).trim().to_owned()))
    }

    pub(crate) fn target() -> String {
        format!("{ARCH}-unknown-linux-gnu")
    }

    /// The variables with which Cargo uses it for that target.
    pub(crate) fn variables(&self) -> [(String, &str); 2] {
        let target = Self::target().replace('-', "_");
        let linker = format!("CARGO_TARGET_{}_LINKER", target.to_uppercase());
        [(format!("CC_{target}"), &self.0), (linker, &self.0)]
    }
}

/// Builds the archive, the Debian package, the image, the Python package and the crates. If `tries`
/// is set, each of the first three is started in a clean root folder, the Python package is
/// installed in a clean environment, and the packaged crates are compiled.
pub(crate) fn run(tries: bool) -> Result<(), Failure> {
    let compiler = Compiler::fetch()?;
    let wheel = python::wheel(&compiler)?;
    shown(script("dist.sh").envs(compiler.variables()).env("WHEEL", wheel))?;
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
