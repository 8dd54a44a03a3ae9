//! Selects the packages that a check covers, in such a way that all checks share one build.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use crate::step::{Failure, captured, cargo, root};

/// With this package, any others get the features that they have in the whole workspace.
pub(crate) const FEATURES: &str = "outlive-features";

/// The packages that a check covers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Workspace,
    Only(BTreeSet<String>),
}

/// A member of the workspace, as `cargo metadata` describes it.
#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    /// The registries to which it may go, if not to all.
    publish: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    workspace_default_members: Vec<String>,
}

impl Scope {
    /// The packages that contain these files, which are relative to the workspace. `None` if there
    /// are none.
    pub(crate) fn of(files: &[PathBuf]) -> Result<Option<Self>, Failure> {
        if files.iter().any(|file| file == Path::new("Cargo.toml")) {
            return Ok(Some(Self::Workspace));
        }
        let packages = members()?;
        let owner = |file: &PathBuf| {
            let file = root().join(file);
            let mut manifests = file.ancestors().map(|folder| folder.join("Cargo.toml"));
            manifests.find_map(|manifest| packages.iter().find(|it| it.manifest_path == manifest))
        };
        let names: BTreeSet<_> = files.iter().filter_map(owner).map(|it| it.name.clone()).collect();
        Ok((!names.is_empty()).then_some(Self::Only(names)))
    }

    pub(crate) fn covers(&self, package: &str) -> bool {
        match self {
            Self::Workspace => true,
            Self::Only(names) => names.contains(package),
        }
    }

    /// A cargo command for these packages.
    pub(crate) fn cargo(&self, arguments: &[&str]) -> Command {
        let mut command = cargo(arguments);
        match self {
            Self::Workspace => command.arg("--workspace"),
            Self::Only(names) => {
                let names = names.iter().map(String::as_str).chain([FEATURES]);
                command.args(names.map(|name| format!("--package={name}")))
            }
        };
        command.arg("--locked");
        command
    }
}

/// The files in `checkout` that differ from `revision`, with new and deleted ones.
pub(crate) fn changed_files(checkout: &Path, revision: &str) -> Result<Vec<PathBuf>, Failure> {
    let git = |arguments: &[&str]| captured(Command::new("git").args(arguments).current_dir(checkout));
    let listed = [
        git(&["diff", "-z", "--name-only", "--no-renames", revision, "--"])?,
        git(&["ls-files", "-z", "--others", "--exclude-standard"])?,
    ];
    let listed = String::from_utf8_lossy(&listed.concat()).into_owned();
    Ok(listed.split_terminator('\0').map(PathBuf::from).collect())
}

/// Fails if `cargo test`, the tests of one crate, or the demo would compile a dependency with other
/// features than the whole workspace does.
pub(crate) fn check_features() -> Result<(), Failure> {
    let (wanted, mut found) = (features(Scope::Workspace.cargo(&["tree"]))?, BTreeSet::new());
    found.extend(features(Scope::Workspace.cargo(&["tree", "--edges=no-dev"]))?);
    found.extend(features(cargo(&["tree", "--locked"]))?);
    found.extend(features(cargo(&["tree", "--locked", "--edges=no-dev"]))?);
    for Package {
        name, manifest_path, ..
    } in members()?
    {
        if fs::read_to_string(&manifest_path).is_ok_and(|manifest| manifest.contains(FEATURES)) {
            found.extend(features(cargo(&["tree", "--locked", "--package", &name]))?);
        }
    }
    let others: Vec<_> = found.difference(&wanted).collect();
    for other in &others {
        println!("error: the workspace has more features than {other}: add them in lab/features");
    }
    Failure::if_findings("features", others.len())
}

/// Each package that this `cargo tree` lists, with its features.
fn features(mut tree: Command) -> Result<BTreeSet<String>, Failure> {
    let tree = captured(tree.args(["--prefix=none", "--format={p} [{f}]"]))?;
    let tree = String::from_utf8_lossy(&tree);
    Ok(tree
        .lines()
        .map(|it| it.trim_end_matches(" (*)").to_owned())
        .collect())
}

/// The names of the members that are meant for a registry.
pub(crate) fn published() -> Result<Vec<String>, Failure> {
    let published = members()?.into_iter().filter(|it| it.publish.is_none());
    Ok(published.map(|it| it.name).collect())
}

/// The names of the members that a plain `cargo test` covers.
pub(crate) fn default_members(workspace: &Path) -> Result<Vec<String>, Failure> {
    let ids = metadata(workspace)?.workspace_default_members;
    Ok(ids.iter().map(|id| package_name(id).to_owned()).collect())
}

/// An id ends in `#NAME@VERSION`, or in `/NAME#VERSION` if the folder has the package's name.
pub(crate) fn package_name(id: &str) -> &str {
    id.rsplit(['/', '#', '@']).nth(1).unwrap_or(id)
}

fn members() -> Result<Vec<Package>, Failure> {
    Ok(metadata(root())?.packages)
}

fn metadata(workspace: &Path) -> Result<Metadata, Failure> {
    let output = captured(cargo(&["metadata", "--format-version=1", "--no-deps"]).current_dir(workspace))?;
    serde_json::from_slice(&output).map_err(|error| Failure::check("cannot read `cargo metadata`", error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_belongs_to_the_innermost_package() {
        let of = |files: &[&str]| Scope::of(&Vec::from_iter(files.iter().map(PathBuf::from))).unwrap();
        let only = |names: &[&str]| Some(Scope::Only(names.iter().map(ToString::to_string).collect()));
        assert_eq!(of(&["README.md", "docs/start.md"]), None);
        assert_eq!(
            of(&["crates/outlive-pair/src/gone.rs", "python/outlive/torch.py"]),
            only(&["outlive-pair", "outlive-python"])
        );
        assert!(!of(&["xtask/codegen/src/main.rs"]).unwrap().covers("xtask"));
        assert_eq!(of(&["Cargo.toml"]), Some(Scope::Workspace));
    }

    #[test]
    fn edited_moved_and_new_files_have_changed() {
        if Command::new("git").arg("--version").output().is_err() {
            return eprintln!("SKIPPED: it needs git");
        }
        let folder = tempfile::tempdir().unwrap();
        let script = "git init -q && echo ignored > .gitignore && echo a | tee edited moved same && git add . \
            && git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -qm first \
            && echo b | tee edited ignored 'new ü' && git mv moved there";
        captured(Command::new("sh").args(["-c", script]).current_dir(&folder)).unwrap();
        let changed = changed_files(folder.path(), "HEAD").unwrap();
        assert_eq!(changed, ["edited", "moved", "there", "new ü"].map(PathBuf::from));
    }
}
