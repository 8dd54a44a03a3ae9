//! Builds the manual and the internals as two books with mdBook, and copies both for the packages.
//!
//! The pages are written to be read in the repository. So each copy adapts the links that would
//! lead nowhere in its place.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use crate::step::{Failure, Verdict, root, shown};

/// The folder of the second book, below `docs` and below the site of the first.
pub(crate) const INTERNALS: &str = "internals";

/// Rewrites a page that lies so many folders below `docs`.
type Adapt = fn(&str, usize) -> String;

/// Writes both books to `target/book`. They lie as they do in `docs`, so their links to each other
/// work.
pub(crate) fn build() -> Result<Verdict, Failure> {
    let version = Command::new("mdbook").arg("--version").output();
    if version.is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Ok(Verdict::Skipped("mdBook is not installed".to_owned()));
    }
    let copy = copy("target/book-source", for_site)?;
    // mdBook empties the folder of a book first, so the outer one must come first.
    for (folder, title) in [("", "Outlive"), (INTERNALS, "The internals of Outlive")] {
        shown(
            Command::new("mdbook")
                .args(["build", "--dest-dir"])
                .arg(root().join("target/book").join(folder))
                .env("MDBOOK_BOOK__SRC", copy.join(folder))
                .env("MDBOOK_BOOK__TITLE", title)
                .current_dir(root()),
        )?;
    }
    Ok(Verdict::Holds)
}

/// Returns a folder with `README.md` and `docs` for readers who have no sources.
pub(crate) fn for_packages() -> Result<PathBuf, Failure> {
    let mut folder = copy("target/manual/docs", without_sources)?;
    folder.pop();
    fs::read_to_string(root().join("README.md"))
        .and_then(|page| fs::write(folder.join("README.md"), readme_without_sources(&page)))
        .map_err(|error| Failure::check("cannot copy README.md", error))?;
    Ok(folder)
}

fn copy(folder: &str, adapt: Adapt) -> Result<PathBuf, Failure> {
    let copy = root().join(folder);
    let failed = |error| Failure::check(format!("cannot copy docs to {folder}"), error);
    if copy.exists() {
        fs::remove_dir_all(&copy).map_err(failed)?;
    }
    copy_pages(&root().join("docs"), &copy, 0, adapt).map_err(failed)?;
    Ok(copy)
}

/// `depth` is the number of folders between `docs` and the files in `from`.
fn copy_pages(from: &Path, to: &Path, depth: usize, adapt: Adapt) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let (source, target) = (from.join(&name), to.join(&name));
        if source.is_dir() {
            copy_pages(&source, &target, depth + 1, adapt)?;
        } else if source.extension().is_some_and(|it| it == "md") && name != "SUMMARY.md" {
            fs::write(target, adapt(&fs::read_to_string(source)?, depth))?;
        } else {
            fs::copy(source, target)?;
        }
    }
    Ok(())
}

fn without_sources(page: &str, depth: usize) -> String {
    let to_root = "../".repeat(depth + 1);
    unlink(page, |target| target.strip_prefix(&to_root))
}

fn readme_without_sources(page: &str) -> String {
    let stays =
        |target: &str| target.starts_with("docs/") || target.starts_with('#') || target.contains("://");
    unlink(page, |target| (!stays(target)).then_some(target))
}

/// Replaces each link that leaves the manual by its text and the file's path in the repository.
/// `source` gives that path for the target of such a link.
fn unlink(page: &str, source: impl Fn(&str) -> Option<&str>) -> String {
    let mut parts = page.split("](");
    let mut adapted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (target, rest) = part.split_at(part.find(')').unwrap_or(0));
        if let (Some(path), Some(opening)) = (source(target), adapted.rfind('[')) {
            adapted.remove(opening);
            adapted += &format!(" (`{path}`{rest}");
        } else {
            adapted += &format!("]({part}");
        }
    }
    adapted
}

/// Also gives links to a `README.md` the name under which mdBook publishes that page.
fn for_site(page: &str, depth: usize) -> String {
    let page = without_sources(page, depth);
    let rename = |(index, part): (usize, &str)| match part.split_once(')') {
        Some((target, rest)) if index > 0 && !target.contains("://") => {
            format!("{}){rest}", target.replace("README.md", "index.md"))
        }
        _ => part.to_owned(),
    };
    page.split_inclusive("](").enumerate().map(rename).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_would_lead_nowhere_are_adapted() {
        assert_eq!(
            for_site(
                "See [a](../README.md#part), and [the\nrules](../../packaging/a.yml).",
                1
            ),
            "See [a](../index.md#part), and the\nrules (`packaging/a.yml`)."
        );
    }

    #[test]
    fn a_package_keeps_the_names_of_its_pages() {
        assert_eq!(
            without_sources("[a](README.md) and [b](../crates/README.md)", 0),
            "[a](README.md) and b (`crates/README.md`)"
        );
        assert_eq!(
            readme_without_sources("[a](docs/a.md) [b](#b) [c](lab/c.md)"),
            "[a](docs/a.md) [b](#b) c (`lab/c.md`)"
        );
    }

    #[test]
    fn other_links_and_code_stay() {
        let page = "[a](../start.md) [b](https://example.org/README.md) `[&](int x) {}` ](";
        assert_eq!(for_site(page, 1), page);
    }
}
