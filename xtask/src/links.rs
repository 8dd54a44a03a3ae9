//! Checks that relative links in Markdown documents lead to existing files and headings.

use std::fs;
use std::path::Path;

use crate::sources::{files_with, relative};
use crate::step::Failure;

/// Prints all broken links, and fails if there are any.
pub(crate) fn check() -> Result<(), Failure> {
    let mut broken = 0;
    let mut checked = 0;
    for path in files_with(&["md"])? {
        let name = relative(&path);
        let text = fs::read_to_string(&path)
            .map_err(|error| Failure::check(format!("cannot read {name}"), error))?;
        for (line, target) in targets(&text) {
            checked += 1;
            if !exists(&path, &target) {
                println!("error: {name}:{line}: the link to {target} leads nowhere");
                broken += 1;
            }
        }
    }
    println!("{checked} relative links, {broken} broken");
    Failure::if_findings("links in documents", broken)
}

/// Whether the target of a link in `page` exists.
fn exists(page: &Path, target: &str) -> bool {
    let (file, fragment) = target.split_once('#').unwrap_or((target, ""));
    let path = match file {
        "" => page.to_owned(),
        file => page.with_file_name(file),
    };
    if fragment.is_empty() || path.extension().is_none_or(|it| it != "md") {
        return path.exists();
    }
    fs::read_to_string(path).is_ok_and(|text| anchors(&text).any(|anchor| anchor == fragment))
}

/// The anchors that GitHub and mdBook derive from the headings.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = prose(text).filter(|(_, line)| line.starts_with('#'));
    headings.map(|(_, line)| {
        let mut anchor = line
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        anchor.retain(|it| it.is_alphanumeric() || "-_".contains(it));
        anchor
    })
}

/// The lines outside code blocks, each with its index.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    text.lines().enumerate().filter(move |(_, line)| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

/// The relative link targets, each with its line number.
fn targets(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (index, line) in prose(text) {
        for part in line.split("](").skip(1) {
            let Some((target, _)) = part.split_once(')') else {
                continue;
            };
            let elsewhere = target.is_empty() || target.contains("://") || target.starts_with("mailto:");
            if !elsewhere {
                found.push((index + 1, target.to_owned()));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_targets_are_found_and_others_left_alone() {
        let text = "see [a](docs/a.md#part) and [b](https://example.org/b) and [c](#here)\n```\n[d](nowhere)\n```\n[e](e.md)";
        assert_eq!(
            targets(text),
            [(1, "docs/a.md#part"), (1, "#here"), (5, "e.md")].map(|(line, it)| (line, it.to_owned()))
        );
    }

    #[test]
    fn a_fragment_must_name_a_heading() {
        let folder = tempfile::tempdir().unwrap();
        let page = folder.path().join("a.md");
        fs::write(&page, "## What `ok` means\n```\n# comment\n```\n").unwrap();
        for target in ["a.md", "a.md#what-ok-means", "#what-ok-means"] {
            assert!(exists(&page, target), "{target}");
        }
        for target in ["b.md", "a.md#what", "#comment"] {
            assert!(!exists(&page, target), "{target}");
        }
    }
}
