//! Checks the libraries as a program builds them: without the features of servers and tests.

use std::collections::BTreeSet;

use crate::step::{Failure, captured, cargo, shown};

/// Before you add a dependency, check whether a client needs it. If only a server does, put it
/// behind a feature.
const MOST_CRATES: usize = 90;

/// Fails if `outlive` with its default features builds more crates than this.
pub(crate) fn weigh() -> Result<(), Failure> {
    let tree = [
        "tree",
        "--package",
        "outlive",
        "--edges",
        "normal,build",
        "--prefix",
        "none",
        "--format",
        "{p}",
        "--locked",
    ];
    let tree = String::from_utf8_lossy(&captured(&mut cargo(&tree))?).into_owned();
    let crates = crates(&tree);
    println!(
        "`outlive` builds {} crates, of at most {MOST_CRATES}",
        crates.len()
    );
    if crates.len() <= MOST_CRATES {
        return Ok(());
    }
    println!(
        "error: too many: {}",
        crates.into_iter().collect::<Vec<_>>().join(", ")
    );
    Err(Failure::Findings {
        check: "weight of the client library",
        count: 1,
    })
}

/// Fails unless the libraries compile with their own features. Every other build shares those of
/// the whole workspace.
pub(crate) fn compile() -> Result<(), Failure> {
    let libraries = [
        "outlive",
        "outlive-pair",
        "outlive-heap",
        "outlive-c",
        "outlive-python",
    ];
    let packages = libraries.map(|name| format!("--package={name}"));
    shown(cargo(&["check", "--locked", "--quiet"]).args(packages))
}

/// Each crate once, by name and version.
fn crates(tree: &str) -> BTreeSet<String> {
    let words = tree
        .lines()
        .map(|line| line.split(' ').take(2).collect::<Vec<_>>().join(" "));
    words.filter(|line| !line.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_counts_once_and_each_of_its_versions() {
        let tree = "outlive v0.1.0 (/somewhere)\nsyn v2.0.1\nsyn v3.0.0 (proc-macro)\nsyn v2.0.1 (*)\n\n";
        assert_eq!(crates(tree).len(), 3);
    }
}
