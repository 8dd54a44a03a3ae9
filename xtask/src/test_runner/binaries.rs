//! Builds the workspace's test binaries, and lists their tests.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Deserialize;

use crate::packages::Scope;
use crate::step::{Failure, captured};

/// A built test binary.
#[derive(Debug)]
pub(super) struct Binary {
    /// Its name in nextest's filters and reports, such as `outlive-cli::suite`.
    pub(super) id: String,
    /// Its root source file, relative to the workspace.
    pub(super) source: String,
    /// The tests to run. Those with `#[ignore]` are started by other tests or tools.
    pub(super) tests: Vec<String>,
    executable: PathBuf,
    package_folder: PathBuf,
}

/// Cargo's message about an executable that it has built.
#[derive(Deserialize)]
struct Artifact {
    package_id: String,
    manifest_path: PathBuf,
    target: Target,
    profile: Profile,
    executable: PathBuf,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
    src_path: PathBuf,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

pub(super) fn build(workspace: &Path, scope: &Scope) -> Result<Vec<Binary>, Failure> {
    let mut build = scope.cargo(&["build", "--lib", "--examples", "--tests"]);
    build.arg("--message-format=json-render-diagnostics");
    let messages = captured(build.current_dir(workspace))?;
    String::from_utf8_lossy(&messages)
        .lines()
        .filter_map(|line| serde_json::from_str::<Artifact>(line).ok())
        .filter(|artifact| artifact.profile.test)
        .map(|artifact| Binary::new(workspace, artifact))
        .collect()
}

impl Binary {
    fn new(workspace: &Path, artifact: Artifact) -> Result<Self, Failure> {
        let (package, target) = (package_name(&artifact.package_id), artifact.target);
        let source = target.src_path.strip_prefix(workspace);
        let source = source.map_err(|error| Failure::check("a test is outside the workspace", error))?;
        let mut binary = Self {
            id: match target.kind.first().map(String::as_str) {
                Some("test") => format!("{package}::{}", target.name),
                Some(kind @ ("bin" | "example")) => format!("{package}::{kind}/{}", target.name),
                _ => package.to_owned(),
            },
            source: source.to_string_lossy().into_owned(),
            tests: Vec::new(),
            executable: artifact.executable,
            package_folder: artifact.manifest_path.with_file_name(""),
        };
        let ignored = binary.list(&["--ignored"])?;
        binary.tests = binary.list(&[])?;
        binary.tests.retain(|test| !ignored.contains(test));
        Ok(binary)
    }

    /// Starts the binary in its package's folder, as `cargo test` does.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        command.current_dir(&self.package_folder).stdin(Stdio::null());
        command.env("CARGO_MANIFEST_DIR", &self.package_folder);
        command
    }

    fn list(&self, options: &[&str]) -> Result<Vec<String>, Failure> {
        let list = captured(self.command().args(["--list", "--format=terse"]).args(options))?;
        let list = String::from_utf8_lossy(&list);
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(str::to_owned).collect())
    }
}

/// An id ends in `#NAME@VERSION`, or in `/NAME#VERSION` if the folder has the package's name.
pub(super) fn package_name(id: &str) -> &str {
    id.rsplit(['/', '#', '@']).nth(1).unwrap_or(id)
}
