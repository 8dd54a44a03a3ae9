//! Checks that each page of the manual can be found: through the table of contents, and under the
//! paths that released programs and packages name.

use std::fs;

use crate::sources::{files_with, relative};
use crate::step::{Failure, root};

/// Paths below `docs/` that a release names in its help, its errors or its configuration files.
/// When such a page moves, a short page stays behind and points to the new place.
const RELEASED: [&str; 7] = [
    "cli.md",
    "guides/backup.md",
    "guides/kubernetes.md",
    "health.md",
    "operations.md",
    "run.md",
    "security.md",
];

/// Prints all findings, and fails if there are any.
pub(crate) fn check() -> Result<(), Failure> {
    let summary = fs::read_to_string(root().join("docs/SUMMARY.md"))
        .map_err(|error| Failure::check("cannot read docs/SUMMARY.md", error))?;
    let files: Vec<String> = files_with(&["md"])?.iter().map(|path| relative(path)).collect();
    let pages: Vec<&str> = files
        .iter()
        .filter_map(|file| file.strip_prefix("docs/"))
        .collect();
    let findings = findings(&pages, &summary);
    for finding in &findings {
        println!("error: {finding}");
    }
    println!("{} pages, {} finding(s)", pages.len(), findings.len());
    Failure::if_findings("pages of the manual", findings.len())
}

fn findings(pages: &[&str], summary: &str) -> Vec<String> {
    let missing = RELEASED
        .iter()
        .filter(|page| !pages.contains(page))
        .map(|page| format!("docs/{page} is missing, but a release names it"));
    let unlisted = pages
        .iter()
        .filter(|page| **page != "SUMMARY.md" && !RELEASED.contains(page))
        .filter(|page| !summary.contains(&format!("]({page})")))
        .map(|page| format!("docs/SUMMARY.md does not list {page}"));
    missing.chain(unlisted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_path_must_stay() {
        assert!(findings(&RELEASED, "").is_empty());
        assert_eq!(
            findings(&RELEASED[1..], ""),
            ["docs/cli.md is missing, but a release names it"]
        );
    }

    #[test]
    fn a_new_page_must_be_in_the_table_of_contents() {
        let pages = [&RELEASED[..], &["new.md"]].concat();
        assert!(findings(&pages, "- [New](new.md)").is_empty());
        assert_eq!(
            findings(&pages, "- [New](guides/new.md)"),
            ["docs/SUMMARY.md does not list new.md"]
        );
    }
}
