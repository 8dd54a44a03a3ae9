//! Builds the workspace's test binaries, and lists their tests.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Deserialize;

use crate::packages::{self, Scope, package_name};
use crate::step::{Failure, captured};
use crate::tiers::{Tier, Tiers};

/// A built test binary.
#[derive(Debug)]
pub(super) struct Binary {
    /// Its name in nextest's filters and reports, such as `outlive-cli::suite`.
    pub(super) id: String,
    /// Its root source file, relative to the workspace.
    pub(super) source: String,
    /// The tests to run.
    pub(super) tests: Vec<String>,
    /// Those of them that have `#[ignore]`.
    pub(super) ignored: Vec<String>,
    /// Whether a plain `cargo test` runs it.
    pub(super) is_default: bool,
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
    test: bool,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

pub(super) fn build(workspace: &Path, scope: &Scope) -> Result<Vec<Binary>, Failure> {
    let mut build = scope.cargo(&["build", "--all-targets"]);
    build.arg("--message-format=json-render-diagnostics");
    let messages = captured(build.current_dir(workspace))?;
    let defaults = packages::default_members(workspace)?;
    String::from_utf8_lossy(&messages)
        .lines()
        .filter_map(|line| serde_json::from_str::<Artifact>(line).ok())
        .filter(|artifact| artifact.profile.test)
        .map(|artifact| Binary::new(workspace, artifact, &defaults))
        .collect()
}

impl Binary {
    fn new(workspace: &Path, artifact: Artifact, defaults: &[String]) -> Result<Self, Failure> {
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
            ignored: Vec::new(),
            is_default: target.test && defaults.iter().any(|name| name == package),
            executable: artifact.executable,
            package_folder: artifact.manifest_path.with_file_name(""),
        };
        (binary.tests, binary.ignored) = (binary.list(&[])?, binary.list(&["--ignored"])?);
        Ok(binary)
    }

    /// Keeps the tests of this tier. A quick one with `#[ignore]` is started by other tests or
    /// tools, and a long one has that attribute to stay out of `cargo test`.
    pub(super) fn select(&mut self, tiers: &Tiers, tier: Tier) -> Result<(), Failure> {
        let tier_of = |test: &String| tiers.of(&self.source, test);
        let is_ignored = |test: &String| self.ignored.contains(test);
        let mut long = self.tests.iter().filter(|test| tier_of(test) != Tier::Quick);
        if let Some(test) = long.find(|test| self.is_default && !is_ignored(test)) {
            let what = format!("`cargo test` would run the long test {} {test}", self.id);
            return Err(Failure::check(what, r#"give it `#[ignore = "long"]`"#));
        }
        self.tests
            .retain(|test| tier_of(test) == tier && (tier != Tier::Quick || !is_ignored(test)));
        Ok(())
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
