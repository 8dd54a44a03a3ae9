//! The C compiler with which the packages are linked.

use std::env::consts::ARCH;
use std::process::Command;

use crate::step::{Failure, captured, root};

/// The path of a C compiler that links with the oldest glibc that the packages support.
pub(crate) struct Compiler(String);

impl Compiler {
    /// That version of glibc, as wheels name it.
    pub(crate) const MANYLINUX: &str = "manylinux_2_28";

    pub(crate) fn fetch() -> Result<Self, Failure> {
        let mut script = Command::new(root().join("packaging/compiler.sh"));
        let path = captured(script.arg(root().join("target/glibc")))?;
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
